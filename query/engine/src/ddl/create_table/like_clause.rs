//! The LIKE clause of CREATE TABLE. It copies no foreign key, and nothing that makes a table a hypertable.

use std::collections::BTreeSet;

use hypertide_meta::catalog::{
    ColumnHints, Command, IndexChange, ObjectChange, Relation, RelationChange, Table, TableChange,
    choose_name,
};
use hypertide_proto::schema::{CheckConstraint, Column, Generated, Key, RowExpression};
use hypertide_runtime::{Error, access::Right};
use hypertide_sql::parser::{one_statement, unsupported_statement};
use hypertide_system_catalog::{
    columns::ColumnDescription,
    indexes::{IndexOrigin, RelationIndex},
};
use sqlparser::ast::{ColumnDef, ColumnOption, Ident, ObjectName, Statement as Ast};

use crate::{
    Session,
    ddl::{
        column_definition::NewColumn, objects, objects::create_index, propose_change, sequence,
        table_options::storage_hints,
    },
    session::{Frame, resolve_table::find_relation},
};

const OPTION_NAMES: [(&str, LikeOption); 9] = [
    ("comments", LikeOption::Comments),
    ("compression", LikeOption::Compression),
    ("constraints", LikeOption::Checks),
    ("defaults", LikeOption::Defaults),
    ("generated", LikeOption::Generated),
    ("identity", LikeOption::Identity),
    ("indexes", LikeOption::Indexes),
    ("statistics", LikeOption::Statistics),
    ("storage", LikeOption::Storage),
];

/// A LIKE clause.
#[derive(Debug)]
pub(super) struct LikeClause<'a> {
    frame: &'a Frame,
    source: Relation<'a>,
    included: BTreeSet<LikeOption>,
}

/// A word after INCLUDING or EXCLUDING.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum LikeOption {
    Comments,
    Compression,
    Checks,
    Defaults,
    Generated,
    Identity,
    Indexes,
    /// Extended statistics, which no table has.
    Statistics,
    Storage,
}

impl<'a> LikeClause<'a> {
    /// Reads the column without a name that the parser has made of the clause; `None` for a real column.
    pub(super) fn read(frame: &'a Frame, definition: &ColumnDef) -> Result<Option<Self>, Error> {
        let options: Vec<_> = definition.options.iter().map(|given| &given.option).collect();
        let ("", [ColumnOption::Collation(name), ColumnOption::Comment(words)]) =
            (definition.name.value.as_str(), options.as_slice())
        else {
            return Ok(None);
        };
        let included = read_options(words)?;
        let source = find_relation(&frame.snapshot.image, name, &frame.path)?;
        if matches!(source, Relation::Sequence(_)) {
            return Err(Error::of(
                "42809",
                format_args!("relation \"{}\" is invalid in LIKE clause", source.name()),
            ));
        }
        frame.rights.check(Right::Read, source.into())?;
        Ok(Some(Self { frame, source, included }))
    }

    pub(super) fn copy_columns(&self) -> Result<Vec<NewColumn<'static>>, Error> {
        if let Relation::Table(table) = self.source {
            return Ok(table
                .columns
                .columns
                .iter()
                .map(|column| self.copy_column(table, column))
                .collect());
        }
        let copy = |column: ColumnDescription<'_>| {
            let column_type =
                self.frame.user_types().to_column(column.pg_type).ok_or_else(|| {
                    let name = self.frame.user_types().shown_name(column.pg_type);
                    Error::unsupported(format_args!("a column of type {name}"))
                })?;
            let domain =
                self.frame.snapshot.image.catalog.column_domain(column.declared_type().oid);
            Ok(NewColumn::plain(Column { domain, ..Column::new(column.name, column_type) }))
        };
        ColumnDescription::all(self.source).into_iter().map(copy).collect()
    }

    pub(super) fn copy_checks(&self) -> Vec<CheckConstraint> {
        let Relation::Table(table) = self.source else { return Vec::new() };
        let checks = table.columns.checks.iter().filter(|_| self.includes(LikeOption::Checks));
        let copy = |check: &CheckConstraint| CheckConstraint {
            name: check.name.clone(),
            condition: copy_expression(table, &check.condition),
            is_unvalidated: false,
        };
        checks.map(copy).collect()
    }

    /// Returns true if [`Self::copy_objects`] may change the catalog.
    pub(super) fn has_commands(&self) -> bool {
        let hints = self.frame.snapshot.image.catalog.storage_hints(self.source.id());
        !self.included.is_empty() || hints.columns.values().any(|own| own.collation.is_some())
    }

    /// Gives the new table the indexes, comments and storage hints.
    pub(super) async fn copy_objects(
        &self,
        session: &mut Session,
        new: &Table,
    ) -> Result<(), Error> {
        let catalog = &self.frame.snapshot.image.catalog;
        let id = self.source.id();
        if self.includes(LikeOption::Indexes) {
            for index in RelationIndex::all_of(catalog, self.source).collect::<Vec<_>>() {
                let name = Box::pin(copy_index(session, &index, new)).await?;
                if let text @ Some(_) =
                    self.copy_text(LikeOption::Comments, catalog.index_comment(id, index.name()))
                {
                    objects::propose(
                        session,
                        ObjectChange::Index(new.id, IndexChange::SetComment { name, text }),
                    )
                    .await?;
                }
            }
        }
        for CheckConstraint { name, .. } in self.copy_checks() {
            if let text @ Some(_) =
                self.copy_text(LikeOption::Comments, catalog.constraint_comment(id, &name))
            {
                objects::propose(
                    session,
                    ObjectChange::Index(new.id, IndexChange::SetConstraintComment { name, text }),
                )
                .await?;
            }
        }
        for column in self.source.columns() {
            if let text @ Some(_) =
                self.copy_text(LikeOption::Comments, catalog.column_comment(id, &column.stored))
            {
                let column = Some(column.name.clone());
                propose_change(
                    session,
                    RelationChange::SetComment { relation: new.id, column, text },
                )
                .await?;
            }
            let copy =
                catalog.storage_hints(id).columns.get(&column.stored).map(|old| ColumnHints {
                    storage: self.copy_text(LikeOption::Storage, old.storage.as_deref()),
                    compression: self
                        .copy_text(LikeOption::Compression, old.compression.as_deref()),
                    collation: old.collation.clone(),
                    ..ColumnHints::default()
                });
            if let Some(copy) = copy.filter(|copy| *copy != ColumnHints::default()) {
                storage_hints::update(session, new.id, |hints| {
                    hints.columns.extend([(column.name, copy)])
                })
                .await?;
            }
        }
        Ok(())
    }

    fn copy_column(&self, table: &Table, old: &Column) -> NewColumn<'static> {
        let mut new = NewColumn::plain(Column {
            nullable: old.nullable,
            domain: old.domain.clone(),
            ..Column::new(&old.name, old.column_type)
        });
        match &old.generated {
            None => {
                new.column.default = self.copy_text(LikeOption::Defaults, old.default.as_deref())
            }
            Some(Generated::Stored(value)) if self.includes(LikeOption::Generated) => {
                new.column.generated = Some(Generated::Stored(copy_expression(table, value)));
            }
            Some(Generated::Identity { .. }) if self.includes(LikeOption::Identity) => {
                new.column.generated.clone_from(&old.generated);
                new.sequence = Some(sequence::of_identity(self.frame, table, old).options);
            }
            Some(Generated::Stored(_) | Generated::Identity { .. }) => {}
        }
        new
    }

    fn copy_text(&self, option: LikeOption, text: Option<&str>) -> Option<String> {
        text.filter(|_| self.includes(option)).map(str::to_owned)
    }

    fn includes(&self, option: LikeOption) -> bool {
        self.included.contains(&option)
    }
}

fn read_options(text: &str) -> Result<BTreeSet<LikeOption>, Error> {
    let unexpected =
        |word: &str| Error::of("42601", format_args!("syntax error at or near \"{word}\""));
    let mut included = BTreeSet::new();
    let mut words = text.split_whitespace();
    while let Some(verb) = words.next() {
        let word = words.next().ok_or_else(|| unexpected(verb))?;
        let named = OPTION_NAMES
            .iter()
            .filter(|(name, _)| [*name, "all"].iter().any(|name| word.eq_ignore_ascii_case(name)));
        let named: BTreeSet<_> = named.map(|(_, option)| *option).collect();
        included = match verb.to_ascii_lowercase().as_str() {
            _ if named.is_empty() => return Err(unexpected(word)),
            "including" => &included | &named,
            "excluding" => &included - &named,
            _ => return Err(unexpected(verb)),
        };
    }
    Ok(included)
}

/// Copies an expression for a new table, whose chunk stores know the columns by their present names.
fn copy_expression(source: &Table, expression: &RowExpression) -> RowExpression {
    let mut copy = expression.clone();
    for read in &mut copy.columns {
        let column = source
            .columns
            .column_stored_as(&read.stored)
            .expect("an expression reads existing columns");
        read.stored.clone_from(&column.name);
    }
    copy
}

/// Gives the new table an index or a key, and returns its name.
async fn copy_index(
    session: &mut Session,
    index: &RelationIndex<'_>,
    new: &Table,
) -> Result<String, Error> {
    let frame = session.frame().await?;
    let catalog = &frame.snapshot.image.catalog;
    let (IndexOrigin::Constraint { position, primary }, Relation::Table(source)) =
        (index.origin, index.relation)
    else {
        let mut tree = one_statement(&index.create_statement())?;
        let Ast::CreateIndex(create) = &mut tree else {
            return Err(unsupported_statement(&tree).into());
        };
        create.name = None;
        create.table_name = ObjectName::from(
            [&new.schema, &new.name].map(|part| Ident::with_quote('"', part)).to_vec(),
        );
        create_index::run(session, &frame, create, None).await?;
        return create_index::index_name(catalog, Relation::Table(new), create);
    };
    let key = source.columns.keys.get(position).expect("it is the position of a key");
    let columns = source.columns.current_names(&key.columns);
    let is_taken = |name: &str| catalog.is_name_taken(&new.schema, name);
    let name = match primary {
        true => choose_name(&new.name, "", "pkey", is_taken),
        false => choose_name(&new.name, &columns.join("_"), "key", is_taken),
    };
    let key = Key { name: name.clone(), columns, ..key.clone() };
    session
        .propose(Command::AlterTable { table: new.id, changes: vec![TableChange::AddKey { key }] })
        .await?;
    let parameters = Some((name.clone(), index.parameters())).filter(|(_, all)| !all.is_empty());
    storage_hints::update(session, new.id, |hints| hints.index_parameters.extend(parameters))
        .await?;
    Ok(name)
}
