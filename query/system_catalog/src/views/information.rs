//! `information_schema`: tables, views, sequences, columns, constraints, schemata.
//!
//! A row declares neither `x_catalog` beside `x_schema`, nor the columns that are always NULL.

pub(crate) mod columns;
pub(crate) mod domains;
pub(crate) mod routines;
pub(crate) mod types;
pub(crate) mod usage;
pub(crate) mod user_routines;

use hypertide_meta::{
    Image,
    catalog::{CheckTiming, Relation, Table},
};
use hypertide_proto::schema::{CheckConstraint, Column, Key};
use hypertide_sql::pg_types::{
    catalog::INTERVAL_FULL_PRECISION,
    pg_type::{MODIFIER_HEADER, PgType},
};

use crate::{
    indexes::constraint_keys,
    pg_catalog::{
        database::{schema_names, schema_owner},
        definitions::DefinitionSource,
        oid,
    },
    row_source::SystemTableContext,
    system_tables::{SYSTEM_TABLES, SystemTable},
    typed_row::{signed, typed_row},
};

typed_row! {
    /// Row of `information_schema.schemata`.
    pub(crate) struct SchemaRow {
        catalog_name: Text,
        schema_name: Text,
        schema_owner: Text,
    }
}

pub(crate) fn schemata(image: &Image) -> Vec<SchemaRow> {
    schema_names(image)
        .into_iter()
        .map(|name| SchemaRow {
            catalog_name: image.catalog.database_name().into(),
            schema_name: name.into(),
            schema_owner: schema_owner(image, name),
        })
        .collect()
}

typed_row! {
    /// Row of `information_schema.tables`.
    pub(crate) struct TableInformationRow {
        table_schema: Text,
        table_name: Text,
        table_type: Text,
        is_insertable_into: Text,
        is_typed: Text = "NO".into(),
    }
}

pub(crate) fn tables(context: &SystemTableContext<'_>) -> Vec<TableInformationRow> {
    let mut rows = Vec::new();
    for relation in tables_and_views(context) {
        let is_table = matches!(relation, Relation::Table(_));
        rows.push(TableInformationRow {
            table_schema: relation.schema().into(),
            table_name: relation.name().into(),
            table_type: match is_table {
                _ if context.snapshot.defining().catalog.is_temporary(relation.id()) => {
                    "LOCAL TEMPORARY"
                }
                true => "BASE TABLE",
                false => "VIEW",
            }
            .into(),
            is_insertable_into: yes_or_no(is_table),
        });
    }
    rows.extend(standard_tables().map(|table| TableInformationRow {
        table_schema: table.schema.into(),
        table_name: table.name.into(),
        table_type: if table.is_view() { "VIEW" } else { "BASE TABLE" }.into(),
        is_insertable_into: yes_or_no(false),
    }));
    rows
}

typed_row! {
    /// Row of `information_schema.views`.
    pub(crate) struct ViewInformationRow {
        table_schema: Text,
        table_name: Text,
        view_definition: Definition,
        check_option: Text = "NONE".into(),
        is_updatable: Text = "NO".into(),
        is_insertable_into: Text = "NO".into(),
        is_trigger_updatable: Text = "NO".into(),
        is_trigger_deletable: Text = "NO".into(),
        is_trigger_insertable_into: Text = "NO".into(),
    }
}

pub(crate) fn views(image: &Image) -> Vec<ViewInformationRow> {
    let mut rows = Vec::new();
    for view in image.catalog.views() {
        rows.push(ViewInformationRow {
            table_schema: view.header.schema.clone(),
            table_name: view.header.name.clone(),
            view_definition: DefinitionSource::View(oid::of_relation(view.id)),
        });
    }
    rows
}

typed_row! {
    /// Row of `information_schema.sequences`, which has none of an identity column.
    pub(crate) struct SequenceInformationRow {
        sequence_schema: Text,
        sequence_name: Text,
        data_type: Text,
        numeric_precision: Option<Int4>,
        numeric_precision_radix: Int4 = 2,
        numeric_scale: Option<Int4>,
        start_value: Text,
        minimum_value: Text,
        maximum_value: Text,
        increment: Text,
        cycle_option: Text,
    }
}

pub(crate) fn sequences(image: &Image) -> Vec<SequenceInformationRow> {
    let mut rows = Vec::new();
    for sequence in
        image.catalog.sequences().filter(|sequence| !image.catalog.is_identity_sequence(sequence))
    {
        let options = &sequence.options;
        let [_, precision, scale, _] = sizes(PgType::of_column(options.data_type));
        rows.push(SequenceInformationRow {
            sequence_schema: sequence.header.schema.clone(),
            sequence_name: sequence.header.name.clone(),
            data_type: options.data_type.to_string(),
            numeric_precision: precision,
            numeric_scale: scale,
            start_value: options.start.to_string(),
            minimum_value: options.min.to_string(),
            maximum_value: options.max.to_string(),
            increment: options.increment.to_string(),
            cycle_option: yes_or_no(options.cycle),
        });
    }
    rows
}

typed_row! {
    /// Row of `information_schema.table_constraints`.
    pub(crate) struct TableConstraintRow {
        constraint_schema: Text,
        constraint_name: Text,
        table_schema: Text,
        table_name: Text,
        constraint_type: Text,
        is_deferrable: Text,
        initially_deferred: Text,
        enforced: Text = "YES".into(),
        nulls_distinct: Option<Text>,
    }
}

pub(crate) fn table_constraints(image: &Image) -> Vec<TableConstraintRow> {
    let mut rows = Vec::new();
    let required: Vec<_> = required_columns(image).collect();
    let keys = keys(image)
        .map(|(table, key)| (table, &key.name, if key.primary { "PRIMARY KEY" } else { "UNIQUE" }));
    let checks = checks(image).map(|(table, check)| (table, &check.name, "CHECK"));
    let checks = checks.chain(required.iter().map(|(table, name, _)| (*table, name, "CHECK")));
    let immediate = keys.chain(checks).map(|constraint| (constraint, CheckTiming::NotDeferrable));
    let foreign = image
        .catalog
        .foreign_keys()
        .map(|link| ((link.child, &link.key.name, "FOREIGN KEY"), link.key.timing));
    for ((table, name, kind), timing) in immediate.chain(foreign) {
        rows.push(TableConstraintRow {
            constraint_schema: table.schema.clone(),
            constraint_name: name.clone(),
            table_schema: table.schema.clone(),
            table_name: table.name.clone(),
            constraint_type: kind.into(),
            is_deferrable: yes_or_no(timing != CheckTiming::NotDeferrable),
            initially_deferred: yes_or_no(timing == CheckTiming::InitiallyDeferred),
            nulls_distinct: (kind == "UNIQUE").then(|| "YES".into()),
        });
    }
    rows
}

typed_row! {
    /// Row of `information_schema.key_column_usage`.
    pub(crate) struct KeyColumnRow {
        constraint_schema: Text,
        constraint_name: Text,
        table_schema: Text,
        table_name: Text,
        column_name: Text,
        ordinal_position: Int4,
        position_in_unique_constraint: Option<Int4>,
    }
}

pub(crate) fn key_column_usage(image: &Image) -> Vec<KeyColumnRow> {
    let row = |table: &Table, name: &str, at: usize, column: &Column| KeyColumnRow {
        constraint_schema: table.schema.clone(),
        constraint_name: name.into(),
        table_schema: table.schema.clone(),
        table_name: table.name.clone(),
        column_name: column.name.clone(),
        ordinal_position: signed(at + 1),
        position_in_unique_constraint: None,
    };
    let mut rows = Vec::new();
    for (table, key) in keys(image) {
        let positions = table.columns.key_positions(key);
        let columns = positions.iter().filter_map(|at| table.columns.columns.get(*at));
        rows.extend(columns.enumerate().map(|(at, column)| row(table, &key.name, at, column)));
    }
    for link in image.catalog.foreign_keys() {
        for (at, (column, pair)) in
            link.child_columns().into_iter().zip(&link.key.columns).enumerate()
        {
            let position = link.unique_key().columns.iter().position(|name| *name == pair.parent);
            rows.push(KeyColumnRow {
                position_in_unique_constraint: position.map(|at| signed(at + 1)),
                ..row(link.child, &link.key.name, at, column)
            });
        }
    }
    rows
}

typed_row! {
    /// Row of `information_schema.referential_constraints`.
    pub(crate) struct ReferentialConstraintRow {
        constraint_schema: Text,
        constraint_name: Text,
        unique_constraint_schema: Text,
        unique_constraint_name: Text,
        match_option: Text,
        update_rule: Text,
        delete_rule: Text,
    }
}

pub(crate) fn referential_constraints(image: &Image) -> Vec<ReferentialConstraintRow> {
    let rows = image.catalog.foreign_keys().map(|link| ReferentialConstraintRow {
        constraint_schema: link.child.schema.clone(),
        constraint_name: link.key.name.clone(),
        unique_constraint_schema: link.parent.schema.clone(),
        unique_constraint_name: link.unique_key().name.clone(),
        match_option: if link.key.matches_full { "FULL" } else { "NONE" }.into(),
        update_rule: link.key.on_update.to_string(),
        delete_rule: link.key.on_delete.to_string(),
    });
    rows.collect()
}

typed_row! {
    /// Row of `information_schema.constraint_column_usage`. A foreign key uses the columns that it references.
    pub(crate) struct ConstraintColumnRow {
        table_schema: Text,
        table_name: Text,
        column_name: Text,
        constraint_schema: Text,
        constraint_name: Text,
    }
}

pub(crate) fn constraint_column_usage(image: &Image) -> Vec<ConstraintColumnRow> {
    let mut rows = Vec::new();
    let mut add = |owner: &Table, name: &str, table: &Table, is_used: &dyn Fn(&str) -> bool| {
        let columns = table.columns.columns.iter().filter(|column| is_used(column.stored_name()));
        rows.extend(columns.map(|column| ConstraintColumnRow {
            table_schema: table.schema.clone(),
            table_name: table.name.clone(),
            column_name: column.name.clone(),
            constraint_schema: owner.schema.clone(),
            constraint_name: name.into(),
        }));
    };
    for (table, check) in checks(image) {
        add(table, &check.name, table, &|stored| check.condition.reads(stored));
    }
    for (table, key) in keys(image) {
        add(table, &key.name, table, &|stored| key.columns.iter().any(|name| name == stored));
    }
    for link in image.catalog.foreign_keys() {
        add(link.child, &link.key.name, link.parent, &|stored| {
            link.key.columns.iter().any(|pair| pair.parent == stored)
        });
    }
    rows
}

typed_row! {
    /// Row of `information_schema.check_constraints`.
    pub(crate) struct CheckConstraintRow {
        constraint_schema: Text,
        constraint_name: Text,
        check_clause: Definition,
    }
}

pub(crate) fn check_constraints(image: &Image) -> Vec<CheckConstraintRow> {
    let row = |schema: &str, name: &str, check_clause| CheckConstraintRow {
        constraint_schema: schema.into(),
        constraint_name: name.into(),
        check_clause,
    };
    let of_tables = oid::checks(image)
        .map(|(oid, table, check)| row(&table.schema, &check.name, DefinitionSource::Check(oid)));
    let of_domains = oid::domain_checks(image).map(|(oid, own, check)| {
        row(&own.header.schema, &check.name, DefinitionSource::Check(oid))
    });
    let required = required_columns(image).map(|(table, name, column)| {
        row(&table.schema, &name, DefinitionSource::Plain(format!("{} IS NOT NULL", column.name)))
    });
    of_tables.chain(of_domains).chain(required).collect()
}

/// Returns the columns that are NOT NULL, each with its table and the name that PostgreSQL makes up for the constraint.
fn required_columns(image: &Image) -> impl Iterator<Item = (&Table, String, &Column)> {
    image.catalog.tables().filter(|table| table.materialized.is_none()).flat_map(|table| {
        let start = format!("{}_{}", oid::of_schema(&table.schema), oid::of_table(table));
        let columns = (1_u32..).zip(&table.columns.columns).filter(|(_, own)| !own.nullable);
        columns.map(move |(number, own)| (table, format!("{start}_{number}_not_null"), own))
    })
}

/// Returns the relations of the SQL standard, which has no materialized views.
fn tables_and_views<'a>(context: &'a SystemTableContext<'_>) -> impl Iterator<Item = Relation<'a>> {
    context.snapshot.defining().catalog.relations().filter(|relation| {
        context.rights.knows_of(*relation)
            && !matches!(
                relation,
                Relation::Sequence(_) | Relation::Table(Table { materialized: Some(_), .. })
            )
    })
}

/// Returns the system tables of PostgreSQL. Tools would take the others, such as `hypertide.nodes`, for a user's.
fn standard_tables() -> impl Iterator<Item = &'static SystemTable> {
    SYSTEM_TABLES.iter().filter(|table| table.layout.is_some())
}

pub(super) fn yes_or_no(is_true: bool) -> String {
    if is_true { "YES" } else { "NO" }.into()
}

fn checks(image: &Image) -> impl Iterator<Item = (&Table, &CheckConstraint)> {
    image
        .catalog
        .tables()
        .flat_map(|table| table.columns.checks.iter().map(move |check| (table, check)))
}

fn keys(image: &Image) -> impl Iterator<Item = (&Table, &Key)> {
    image
        .catalog
        .tables()
        .flat_map(|table| constraint_keys(&image.catalog, table).map(move |(_, key)| (table, key)))
}

/// Returns length, precision, scale and fractional digits of seconds.
fn sizes(column: PgType) -> [Option<i64>; 4] {
    let modifier = (column.modifier >= 0).then(|| i64::from(column.modifier));
    match PgType::of(column.oid) {
        PgType::INT2 => [None, Some(16), Some(0), None],
        PgType::INT4 => [None, Some(32), Some(0), None],
        PgType::INT8 => [None, Some(64), Some(0), None],
        PgType::FLOAT4 => [None, Some(24), None, None],
        PgType::FLOAT8 => [None, Some(53), None, None],
        PgType::NUMERIC => {
            let (precision, scale) = column.precision_and_scale().unzip();
            [None, precision.map(i64::from), scale.map(i64::from), None]
        }
        PgType::VARCHAR | PgType::BPCHAR => {
            [modifier.map(|modifier| modifier - i64::from(MODIFIER_HEADER)), None, None, None]
        }
        PgType::BIT | PgType::VARBIT => [modifier, None, None, None],
        PgType::DATE => [None, None, None, Some(0)],
        PgType::INTERVAL => {
            [None, None, None, Some((column.modifier & INTERVAL_FULL_PRECISION).min(6).into())]
        }
        PgType::TIME | PgType::TIMETZ | PgType::TIMESTAMP | PgType::TIMESTAMPTZ => {
            [None, None, None, modifier.or(Some(6))]
        }
        _ => [None; 4],
    }
}
