//! CREATE TABLE.

mod like_clause;

use hypertide_meta::catalog::{
    Command, Outcome, OwningColumn, RelationChange, RelationHeader, Sequence, SequenceOptions,
    Table, TableKind,
};
use hypertide_proto::{
    ids::TableId,
    schema::{Generated, SchemaError, TableSchema},
};
use hypertide_runtime::Error;
use hypertide_sql::parser::table_name;
use hypertide_system_catalog::row_expression;
use sqlparser::ast::{CreateTable, TableConstraint};

use self::like_clause::LikeClause;
use super::{
    choose_name,
    column_definition::{NewColumn, define_default, reads_generated},
    constraints::{
        add_check, add_column_checks, check_key_columns, check_key_types, keys_of,
        warn_of_deferrable_keys,
    },
    foreign_keys::ForeignKeyClauses,
    new_or_skip, note_existing,
    table_options::CreationOptions,
};
use crate::{Session, dml::row_rules, session::Frame, statements::transaction::AtomicStatement};

/// The sequence of a serial or identity column, before it exists.
pub(super) struct ColumnSequence {
    column: String,
    header: RelationHeader,
    options: SequenceOptions,
}

/// A table without an id yet, and the objects that it gets afterwards.
struct DefinedTable<'a> {
    table: Table,
    sequences: Vec<ColumnSequence>,
    like_clauses: Vec<LikeClause<'a>>,
}

impl ColumnSequence {
    /// Creates the sequence. The table has its column.
    pub(super) async fn create(self, session: &mut Session, table: &Table) -> Result<(), Error> {
        let Self { column, header, options } = self;
        let stored = table.columns.stored_name(&column).to_owned();
        let owned_by = Some(OwningColumn { table: table.id, stored });
        super::propose_change(session, RelationChange::CreateSequence { header, options, owned_by })
            .await
    }
}

/// Runs CREATE TABLE.
pub(crate) async fn run(session: &mut Session, create: &CreateTable) -> Result<(), Error> {
    check(create)?;
    let options = CreationOptions::read(create)?;
    let foreign_keys = ForeignKeyClauses::of_create(create);
    let mut attempts = 0;
    // After a conflict, another session may have created the table.
    loop {
        let frame = session.frame().await?;
        let Some(header) = new_or_skip(session, &frame, &create.name, create.if_not_exists)? else {
            return Ok(());
        };
        warn_of_deferrable_keys(session, &create.columns, &create.constraints);
        let defined = define(&frame, create, &header).await?;
        let statement = AtomicStatement::begin(
            session,
            !defined.sequences.is_empty()
                || defined.like_clauses.iter().any(LikeClause::has_commands)
                || options.has_commands()
                || foreign_keys.command_count() > 0,
        );
        let result =
            Box::pin(propose(session, defined, &options, &foreign_keys, create.if_not_exists))
                .await;
        if statement.end_attempt(session, result, &mut attempts).await?.is_some() {
            return Ok(());
        }
    }
}

/// Refuses columns and constraints that no table can have.
pub(super) fn check_schema(columns: &TableSchema) -> Result<(), Error> {
    columns.check().map_err(|error| {
        let state = match error {
            SchemaError::DuplicateColumn(_) => "42701",
            SchemaError::TooManyColumns => "54011",
            SchemaError::SecondPrimaryKey => "42P16",
            SchemaError::DuplicateKey(_) => "42710",
            SchemaError::BadKey(_) | SchemaError::UnknownColumn(_) => "42703",
            _ => "42602",
        };
        Error::of(state, error)
    })
}

async fn define<'a>(
    frame: &'a Frame,
    create: &CreateTable,
    header: &RelationHeader,
) -> Result<DefinedTable<'a>, Error> {
    let mut new = Vec::new();
    let mut like_clauses = Vec::new();
    for definition in &create.columns {
        match LikeClause::read(frame, definition)? {
            Some(clause) => {
                new.extend(clause.copy_columns()?);
                like_clauses.push(clause);
            }
            None => new.push(NewColumn::of(frame, definition)?),
        }
    }
    let mut columns = TableSchema::of(new.iter().map(|new| new.column.clone()).collect());
    columns.checks.extend(like_clauses.iter().flat_map(LikeClause::copy_checks));
    add_constraints(create, &header.name, &mut columns)?;
    add_generation_expressions(&new, &header.name, &mut columns)?;
    check_schema(&columns)?;
    for column in &mut columns.columns {
        define_default(frame, column).await?;
    }
    let sequences = add_sequences(frame, &new, header, &mut columns)?;
    let RelationHeader { schema, name, owner } = header.clone();
    let (id, kind) = (TableId::default(), TableKind::Reference);
    let mut table = Table {
        id,
        schema,
        name,
        owner,
        columns,
        version: 1,
        oldest: 1,
        trial: None,
        materialized: None,
        foreign_keys: Vec::new(),
        referenced_by: Vec::new(),
        replaced_up_to: None,
        triggers: Vec::new(),
        disabled_keys: Vec::new(),
        security: Default::default(),
        copies: None,
        dropped: Vec::new(),
        kind,
        created_ms: 0,
    };
    row_rules::define(frame, &mut table).await?;
    Ok(DefinedTable { table, sequences, like_clauses })
}

fn add_constraints(
    create: &CreateTable,
    table: &str,
    columns: &mut TableSchema,
) -> Result<(), Error> {
    let keys = keys_of(create, table)?;
    check_key_columns(&keys, &columns.columns)?;
    check_key_types(&keys, &columns.columns)?;
    for column in &mut columns.columns {
        let mut primary = keys.iter().filter(|key| key.primary);
        column.nullable &= !primary.any(|key| key.columns.contains(&column.name));
    }
    columns.keys = keys;
    create
        .columns
        .iter()
        .try_for_each(|definition| add_column_checks(table, columns, definition))?;
    create.constraints.iter().try_for_each(|constraint| match constraint {
        TableConstraint::Check(check) => add_check(table, columns, check),
        _ => Ok(()),
    })
}

fn add_generation_expressions(
    new: &[NewColumn<'_>],
    table: &str,
    columns: &mut TableSchema,
) -> Result<(), Error> {
    let stored = new.iter().map(|new| {
        new.expression.map(|expr| row_expression::to_stored(table, columns, expr)).transpose()
    });
    let stored = stored.collect::<Result<Vec<_>, _>>()?;
    for (column, expression) in columns.columns.iter_mut().zip(stored) {
        let Some(expression) = expression else { continue };
        let mut generated = new.iter().filter(|other| {
            other.expression.is_some() || other.column.generation_expression().is_some()
        });
        if let Some(other) = generated.find(|other| expression.reads(&other.column.name)) {
            return Err(reads_generated(&other.column));
        }
        column.generated = Some(Generated::Stored(expression));
    }
    Ok(())
}

/// Chooses names for the sequences of serial and identity columns, and makes these call them.
pub(super) fn add_sequences(
    frame: &Frame,
    new: &[NewColumn<'_>],
    table: &RelationHeader,
    columns: &mut TableSchema,
) -> Result<Vec<ColumnSequence>, Error> {
    let mut sequences: Vec<ColumnSequence> = Vec::new();
    for (column, new) in columns.columns.iter_mut().zip(new) {
        let Some(options) = new.sequence else { continue };
        let is_taken = |name: &str| {
            frame.snapshot.image.catalog.relation_named(&table.schema, name).is_some()
                || sequences.iter().any(|sequence| sequence.header.name == name)
        };
        let name = match new.sequence_name.as_ref().map(table_name).transpose()? {
            None => choose_name(&table.name, &column.name, "seq", is_taken),
            Some((schema, name))
                if schema.as_ref().is_none_or(|schema| *schema == table.schema) =>
            {
                name
            }
            Some(_) => {
                return Err(Error::of(
                    "55000",
                    "sequence must be in same schema as table it is linked to",
                ));
            }
        };
        column.default = Some(Sequence::next_value_call_of(&table.schema, &name));
        let header = RelationHeader { name, ..table.clone() };
        sequences.push(ColumnSequence { column: column.name.clone(), header, options });
    }
    Ok(sequences)
}

async fn propose(
    session: &mut Session,
    defined: DefinedTable<'_>,
    options: &CreationOptions,
    foreign_keys: &ForeignKeyClauses,
    if_not_exists: bool,
) -> Result<(), Error> {
    let Table { schema, name, owner, columns, .. } = defined.table;
    let command =
        Command::CreateTable { schema, name: name.clone(), owner, columns, if_not_exists };
    let Outcome::Table(table, true) = session.propose(command).await? else {
        note_existing(session, &name);
        return Ok(());
    };
    for sequence in defined.sequences {
        sequence.create(session, &table).await?;
    }
    for clause in &defined.like_clauses {
        clause.copy_objects(session, &table).await?;
    }
    options.apply(session, &table).await?;
    foreign_keys.run(session, table.id).await
}

/// Refuses clauses that are not supported.
pub(super) fn check(create: &CreateTable) -> Result<(), Error> {
    let refused = [
        (create.or_replace, "CREATE OR REPLACE TABLE"),
        (create.temporary, "TEMPORARY with another kind of table"),
        (create.external, "CREATE EXTERNAL TABLE"),
        (create.query.is_some(), "CREATE TABLE AS with column types"),
        (create.like.is_some(), "CREATE TABLE LIKE without parentheses"),
        (create.inherits.is_some(), "INHERITS"),
    ];
    if let Some((_, what)) = refused.iter().find(|(found, _)| *found) {
        return Err(Error::unsupported(what));
    }
    Ok(())
}
