//! Relations in `pg_catalog`, with their constraints.

use hypertide_meta::{
    Image,
    catalog::{
        CheckTiming, ReferentialAction, Relation, ReplicaIdentity, Table, TableLink, UserType,
    },
};
use hypertide_proto::schema::{Column, Key};
use hypertide_runtime::access::SUPERUSER;
use hypertide_sql::pg_types::pg_type::PgType;

use super::{
    data::equality_operator, definitions::DefinitionSource, oid, roles, row_types::RowType,
};
use crate::{
    columns::ColumnDescription,
    indexes::{RelationIndex, constraint_keys},
    row_expression,
    row_source::SystemTableContext,
    table_ddl::storage_clauses::option_array,
    typed_row::{signed, typed_row},
    user_types::composite_types,
    views::statistics::relations::estimate_size,
};

typed_row! {
    /// Row of `pg_class`.
    pub(crate) struct ClassRow {
        oid: Oid,
        relname: Name,
        relnamespace: Oid,
        reltype: Oid,
        reloftype: Oid = 0,
        relowner: Oid,
        relam: Oid,
        relfilenode: Oid,
        reltablespace: Oid = 0,
        relpages: Int4,
        reltuples: Float4,
        relallvisible: Int4 = 0,
        reltoastrelid: Oid = 0,
        relhasindex: Bool,
        relisshared: Bool,
        relpersistence: Char,
        relkind: Char,
        relnatts: Int2,
        relchecks: Int2,
        relhasrules: Bool,
        relhastriggers: Bool,
        relhassubclass: Bool = false,
        relrowsecurity: Bool,
        relforcerowsecurity: Bool,
        relispopulated: Bool,
        relreplident: Char,
        relispartition: Bool = false,
        relacl: Option<AclArray>,
        reloptions: Option<TextArray>,
        relpartbound: Option<NodeTree> = None,
        relrewrite: Oid = 0,
        relfrozenxid: Xid = 0,
        relminmxid: Xid = 0,
    }
}

pub(crate) fn classes(context: &SystemTableContext<'_>) -> Vec<ClassRow> {
    let image: &Image = context.snapshot.defining();
    let relations = image.catalog.relations().map(|relation| relation_class(context, relation));
    let indexes = RelationIndex::all(&image.catalog).map(|index| ClassRow {
        oid: oid::of_index(&index),
        relname: index.name().into(),
        reltype: 0,
        relnamespace: oid::of_schema(index.relation.schema()),
        relowner: roles::of_owner(image, index.relation.owner()),
        relacl: None,
        relam: oid::of_index_method(&index.definition.method),
        relfilenode: oid::of_index(&index),
        relhasindex: false,
        relpersistence: persistence(image, index.relation),
        relkind: 'i',
        reloptions: option_array(&index.parameters()),
        relpages: 0,
        reltuples: 0.0,
        relisshared: false,
        relhasrules: false,
        relreplident: 'n',
        relnatts: signed(index.column_positions().len()),
        relchecks: 0,
        relhastriggers: false,
        relrowsecurity: false,
        relforcerowsecurity: false,
        relispopulated: true,
    });
    let views = oid::system_tables().map(|(oid, view)| ClassRow {
        oid,
        relname: view.name.into(),
        reltype: 0,
        relnamespace: oid::of_schema(view.schema),
        relowner: oid::ROLE,
        relacl: None,
        relam: if view.is_view() { 0 } else { oid::HEAP },
        relfilenode: 0,
        relhasindex: false,
        relpersistence: 'p',
        reloptions: None,
        relkind: if view.is_view() { 'v' } else { 'r' },
        relpages: 0,
        reltuples: -1.0,
        relisshared: view.layout.is_some_and(|layout| layout.is_shared),
        relhasrules: view.is_view(),
        relreplident: 'n',
        relnatts: signed(view.columns().len()),
        relchecks: 0,
        relhastriggers: false,
        relrowsecurity: false,
        relforcerowsecurity: false,
        relispopulated: true,
    });
    let types = composite_types(&image.catalog).map(|own| composite_class(image, own));
    relations.chain(indexes).chain(views).chain(types).collect()
}

fn composite_class(image: &Image, own: &UserType) -> ClassRow {
    ClassRow {
        oid: oid::of_relation(own.id),
        relname: own.header.name.clone(),
        reltype: own.oid(false).into(),
        relnamespace: oid::of_schema(&own.header.schema),
        relowner: roles::of_owner(image, &own.header.owner),
        relacl: None,
        relam: 0,
        relfilenode: 0,
        relhasindex: false,
        relpersistence: 'p',
        reloptions: None,
        relkind: 'c',
        relpages: 0,
        reltuples: -1.0,
        relisshared: false,
        relhasrules: false,
        relreplident: 'n',
        relnatts: signed(own.attributes().len()),
        relchecks: 0,
        relhastriggers: false,
        relrowsecurity: false,
        relforcerowsecurity: false,
        relispopulated: true,
    }
}

fn relation_class(context: &SystemTableContext<'_>, relation: Relation<'_>) -> ClassRow {
    let image: &Image = context.snapshot.defining();
    let (relpages, reltuples) = estimate_size(context, relation);
    let hints = image.catalog.storage_hints(relation.id());
    let (relkind, table) = match relation {
        Relation::Table(table) if table.materialized.is_some() => ('m', Some(&table.columns)),
        Relation::Table(table) => ('r', Some(&table.columns)),
        Relation::View(_) => ('v', None),
        Relation::Sequence(_) => ('S', None),
    };
    let oid = oid::of_relation(relation.id());
    ClassRow {
        oid,
        relname: relation.name().into(),
        reltype: RowType::of(relation).map_or(0, RowType::oid),
        relnamespace: oid::of_schema(relation.schema()),
        relowner: roles::of_owner(image, relation.owner()),
        relacl: roles::access_lists::of_relation(image, relation.id()),
        relam: table.map_or(0, |_| oid::HEAP),
        relfilenode: table.map_or(0, |_| oid),
        relhasindex: has_indexes(image, relation),
        relpersistence: persistence(image, relation),
        relkind,
        relpages,
        reltuples,
        relisshared: false,
        relhasrules: relation.as_view().is_some(),
        relreplident: table.map_or('n', |_| match hints.replica_identity {
            ReplicaIdentity::PrimaryKey => 'd',
            ReplicaIdentity::Nothing => 'n',
            ReplicaIdentity::Full => 'f',
            ReplicaIdentity::Index(_) => 'i',
        }),
        reloptions: match relation.as_view().filter(|view| !view.query.options.is_empty()) {
            Some(view) => {
                Some(view.query.options.iter().map(|own| format!("{}=true", own.name())).collect())
            }
            None => option_array(&hints.parameters),
        },
        relrowsecurity: matches!(relation, Relation::Table(own) if own.security.is_enabled),
        relforcerowsecurity: matches!(relation, Relation::Table(own) if own.security.is_forced),
        relhastriggers: image.catalog.table(relation.id()).is_some_and(has_triggers),
        relispopulated: !image.catalog.table(relation.id()).is_some_and(Table::is_unpopulated),
        relnatts: signed(ColumnDescription::all(relation).len()),
        relchecks: table.map_or(0, |table| signed(table.checks.len())),
    }
}

/// Returns true if the table has triggers, or would have those of a foreign key in PostgreSQL. Only then does psql look for either.
fn has_triggers(table: &Table) -> bool {
    !table.triggers.is_empty() || table.is_referenced() || !table.foreign_keys.is_empty()
}

fn persistence(image: &Image, relation: Relation<'_>) -> char {
    if image.catalog.is_temporary(relation.id()) {
        't'
    } else if image.catalog.storage_hints(relation.id()).is_unlogged {
        'u'
    } else {
        'p'
    }
}

fn has_indexes(image: &Image, relation: Relation<'_>) -> bool {
    RelationIndex::all_of(&image.catalog, relation).next().is_some()
}

/// Returns the key of every constraint with its table and its position there.
fn keys(image: &Image) -> impl Iterator<Item = (&Table, usize, &Key)> {
    image.catalog.tables().flat_map(|table| {
        let keys = constraint_keys(&image.catalog, table);
        keys.map(move |(at, key)| (table, at, key))
    })
}

/// Returns the numbers of a key's columns in its table, from 1.
fn numbers_of_columns(table: &Table, key: &Key) -> Vec<i64> {
    let positions = table.columns.key_positions(key).into_iter();
    positions.map(|at| signed(at + 1)).collect()
}

typed_row! {
    /// Row of `pg_constraint`.
    pub(crate) struct ConstraintRow {
        oid: Oid,
        conname: Name,
        connamespace: Oid,
        contype: Char,
        condeferrable: Bool,
        condeferred: Bool,
        convalidated: Bool,
        conrelid: Oid,
        contypid: Oid,
        conindid: Oid,
        conparentid: Oid = 0,
        confrelid: Oid,
        confupdtype: Char,
        confdeltype: Char,
        confmatchtype: Char,
        conislocal: Bool = true,
        conkey: Option<Int2Array>,
        confkey: Option<Int2Array>,
        conbin: Option<NodeTree>,
        coninhcount: Int4 = 0,
        connoinherit: Bool,
        conpfeqop: Option<OidArray>,
        conppeqop: Option<OidArray>,
        conffeqop: Option<OidArray>,
        confdelsetcols: Option<Int2Array>,
        conexclop: Option<OidArray> = None,
    }
}

pub(crate) fn constraints(image: &Image) -> Vec<ConstraintRow> {
    let keys = keys(image).map(|(table, at, key)| ConstraintRow {
        conindid: oid::of_key(table, at),
        conkey: Some(numbers_of_columns(table, key)),
        ..bare_constraint(
            oid::of_key(table, at),
            table,
            &key.name,
            if key.primary { 'p' } else { 'u' },
        )
    });
    let checks = oid::checks(image).map(|(oid, table, check)| {
        let columns = (1_i64..)
            .zip(&table.columns.columns)
            .filter(|(_, column)| check.condition.reads(column.stored_name()));
        ConstraintRow {
            conkey: Some(columns.map(|(number, _)| number).collect()),
            convalidated: !check.is_unvalidated,
            conbin: Some(row_expression::current_text(&table.columns, &check.condition)),
            ..bare_constraint(oid, table, &check.name, 'c')
        }
    });
    let foreign_keys =
        oid::foreign_keys(image).map(|(oid, link)| foreign_constraint(image, oid, link));
    let of_domains = oid::domain_checks(image).map(|(oid, own, check)| ConstraintRow {
        contypid: own.oid(false).into(),
        convalidated: !check.is_unvalidated,
        conbin: Some(check.condition.clone()),
        ..named_constraint(oid, &own.header.schema, &check.name, 'c')
    });
    keys.chain(checks).chain(foreign_keys).chain(of_domains).collect()
}

fn bare_constraint(oid: i64, table: &Table, name: &str, contype: char) -> ConstraintRow {
    ConstraintRow {
        conrelid: oid::of_table(table),
        ..named_constraint(oid, &table.schema, name, contype)
    }
}

fn named_constraint(oid: i64, schema: &str, name: &str, contype: char) -> ConstraintRow {
    ConstraintRow {
        oid,
        conname: name.into(),
        connamespace: oid::of_schema(schema),
        contype,
        condeferrable: false,
        condeferred: false,
        convalidated: true,
        conrelid: 0,
        contypid: 0,
        conindid: 0,
        confrelid: 0,
        confupdtype: ' ',
        confdeltype: ' ',
        confmatchtype: ' ',
        conkey: None,
        confkey: None,
        conbin: None,
        connoinherit: contype != 'c',
        conpfeqop: None,
        conppeqop: None,
        conffeqop: None,
        confdelsetcols: None,
    }
}

fn referenced_index(image: &Image, link: TableLink<'_>) -> i64 {
    let mut indexes = RelationIndex::all_of(&image.catalog, Relation::Table(link.parent));
    let index = indexes.find(|index| index.name() == link.unique_key().name);
    oid::of_index(&index.expect("each unique key has an index"))
}

fn foreign_constraint(image: &Image, oid: i64, link: TableLink<'_>) -> ConstraintRow {
    let TableLink { child, key, parent } = link;
    let numbers = |table: &Table, columns: Vec<&Column>| -> Vec<i64> {
        let positions = columns.iter().map(|column| table.columns.position(&column.name));
        positions.map(|at| signed(at.expect("it is a column of the table") + 1)).collect()
    };
    let operators = |left: Vec<&Column>, right: Vec<&Column>| {
        let type_of = |column: &Column| PgType::of_column(column.column_type);
        Some(
            left.into_iter()
                .zip(right)
                .map(|(left, right)| equality_operator(type_of(left), type_of(right)))
                .collect(),
        )
    };
    let letter = |action| match action {
        ReferentialAction::NoAction => 'a',
        ReferentialAction::Restrict => 'r',
        ReferentialAction::Cascade => 'c',
        ReferentialAction::SetNull => 'n',
        ReferentialAction::SetDefault => 'd',
    };
    ConstraintRow {
        condeferrable: key.timing != CheckTiming::NotDeferrable,
        condeferred: key.timing == CheckTiming::InitiallyDeferred,
        convalidated: key.is_validated,
        conindid: referenced_index(image, link),
        confrelid: oid::of_table(parent),
        confupdtype: letter(key.on_update),
        confdeltype: letter(key.on_delete),
        confmatchtype: if key.matches_full { 'f' } else { 's' },
        conkey: Some(numbers(child, link.child_columns())),
        confkey: Some(numbers(parent, link.parent_columns())),
        conpfeqop: operators(link.parent_columns(), link.child_columns()),
        conppeqop: operators(link.parent_columns(), link.parent_columns()),
        conffeqop: operators(link.child_columns(), link.child_columns()),
        confdelsetcols: Some(numbers(child, link.set_on_delete())).filter(|set| !set.is_empty()),
        ..bare_constraint(oid, child, &key.name, 'f')
    }
}

typed_row! {
    /// Row of `pg_tables`.
    pub(crate) struct TableListRow {
        schemaname: Name,
        tablename: Name,
        tableowner: Name,
        tablespace: Option<Name> = None,
        hasindexes: Bool,
        hasrules: Bool = false,
        hastriggers: Bool,
        rowsecurity: Bool,
    }
}

pub(crate) fn table_list(image: &Image) -> Vec<TableListRow> {
    let rows = image.catalog.tables().filter(|table| table.materialized.is_none()).map(|table| {
        TableListRow {
            schemaname: table.schema.clone(),
            tablename: table.name.clone(),
            tableowner: table.owner.clone(),
            hasindexes: has_indexes(image, Relation::Table(table)),
            hastriggers: has_triggers(table),
            rowsecurity: table.security.is_enabled,
        }
    });
    let system =
        oid::system_tables().filter(|(_, table)| !table.is_view()).map(|(_, table)| TableListRow {
            schemaname: table.schema.into(),
            tablename: table.name.into(),
            tableowner: SUPERUSER.into(),
            hasindexes: false,
            rowsecurity: false,
            hastriggers: false,
        });
    rows.chain(system).collect()
}

typed_row! {
    /// Row of `pg_views`.
    pub(crate) struct ViewListRow {
        schemaname: Name,
        viewname: Name,
        viewowner: Name,
        definition: Definition,
    }
}

pub(crate) fn view_list(image: &Image) -> Vec<ViewListRow> {
    let system =
        oid::system_tables().filter(|(_, view)| view.is_view()).map(|(oid, view)| ViewListRow {
            schemaname: view.schema.into(),
            viewname: view.name.into(),
            viewowner: SUPERUSER.into(),
            definition: DefinitionSource::View(oid),
        });
    let defined = image.catalog.views().map(|view| ViewListRow {
        schemaname: view.header.schema.clone(),
        viewname: view.header.name.clone(),
        viewowner: view.header.owner.clone(),
        definition: DefinitionSource::View(oid::of_relation(view.id)),
    });
    system.chain(defined).collect()
}

typed_row! {
    /// Row of `pg_matviews`. As in TimescaleDB, continuous aggregates are in `pg_views` instead.
    pub(crate) struct MaterializedListRow {
        schemaname: Name,
        matviewname: Name,
        matviewowner: Name,
        tablespace: Option<Name> = None,
        hasindexes: Bool,
        ispopulated: Bool,
        definition: Definition,
    }
}

pub(crate) fn materialized_list(image: &Image) -> Vec<MaterializedListRow> {
    let rows = image.catalog.tables().filter_map(|table| {
        let view = Relation::Table(table).as_view()?;
        Some(MaterializedListRow {
            schemaname: table.schema.clone(),
            matviewname: table.name.clone(),
            matviewowner: table.owner.clone(),
            hasindexes: has_indexes(image, view.relation),
            ispopulated: !table.is_unpopulated(),
            definition: DefinitionSource::View(oid::of_table(table)),
        })
    });
    rows.collect()
}
