//! Adds, changes and drops the identity of a column, and drops its generation expression. No stored value changes.

use hypertide_meta::catalog::{Relation, RelationChange, RelationHeader, Table, TableChange};
use hypertide_proto::schema::{Column, Generated, TableSchema};
use hypertide_runtime::Error;
use hypertide_sql::parser::definition::{SequenceClauses, alter_table::GenerationChange};

use super::passes::propose_changes;
use crate::{
    Session,
    ddl::{
        column_definition::NewColumn,
        create_table::{ColumnSequence, add_sequences},
        propose_change, sequence,
    },
    session::Frame,
};

const NO_IDENTITY: &str = "is not an identity column";

/// Runs a change of the column with this name.
pub(super) async fn change(
    session: &mut Session,
    frame: &Frame,
    table: &Table,
    name: &str,
    change: &GenerationChange,
) -> Result<(), Error> {
    let column = table.columns.column(name).ok_or_else(|| Error::no_column(name, &table.name))?;
    let plain = Column { generated: None, default: None, ..column.clone() };
    match change {
        GenerationChange::AddIdentity(always, clauses) => {
            add(session, frame, table, column, *always, clauses).await
        }
        GenerationChange::AlterIdentity(..) if !column.is_identity() => {
            Err(wrong_state(table, column, NO_IDENTITY))
        }
        GenerationChange::AlterIdentity(_, clauses)
            if clauses.data_type.is_some() || clauses.owned_by.is_some() =>
        {
            Err(Error::of("42601", "an identity has neither the option AS nor OWNED BY"))
        }
        GenerationChange::AlterIdentity(always, clauses) => {
            if **clauses != SequenceClauses::default() {
                alter_sequence(session, frame, table, column, clauses).await?;
            }
            let Some(always) = *always else { return Ok(()) };
            let generated = Some(Generated::Identity { always });
            set_generation(session, table, Column { generated, ..column.clone() }).await
        }
        GenerationChange::DropIdentity(_) if column.is_identity() => {
            set_generation(session, table, plain).await?;
            let sequence = sequence::of_identity(frame, table, column);
            propose_change(session, RelationChange::DropSequences(vec![sequence.id])).await
        }
        GenerationChange::DropIdentity(if_exists) => {
            skip_if(session, *if_exists, wrong_state(table, column, NO_IDENTITY))
        }
        GenerationChange::DropExpression(_) if column.generation_expression().is_some() => {
            set_generation(session, table, plain).await
        }
        GenerationChange::DropExpression(if_exists) => skip_if(
            session,
            *if_exists,
            wrong_state(table, column, "is not a stored generated column"),
        ),
    }
}

/// Changes the sequence of an identity column.
pub(super) async fn alter_sequence(
    session: &mut Session,
    frame: &Frame,
    table: &Table,
    column: &Column,
    clauses: &SequenceClauses,
) -> Result<(), Error> {
    let sequence = Relation::Sequence(sequence::of_identity(frame, table, column));
    propose_change(session, sequence::alter(frame, sequence, clauses)?).await
}

/// Chooses the name of the sequence of a serial or identity column, and makes the column call it; `None` for another column.
pub(super) fn name_sequence(
    frame: &Frame,
    table: &Table,
    new: &mut NewColumn<'_>,
) -> Result<Option<ColumnSequence>, Error> {
    let header = RelationHeader {
        schema: table.schema.clone(),
        name: table.name.clone(),
        owner: table.owner.clone(),
    };
    let mut alone = TableSchema::of(vec![new.column.clone()]);
    let mut sequences = add_sequences(frame, std::slice::from_ref(new), &header, &mut alone)?;
    new.column = alone.columns.remove(0);
    Ok(sequences.pop())
}

async fn add(
    session: &mut Session,
    frame: &Frame,
    table: &Table,
    column: &Column,
    always: bool,
    clauses: &SequenceClauses,
) -> Result<(), Error> {
    let mut new = NewColumn::plain(column.clone());
    new.set_identity(always, clauses)?;
    let obstacles = [
        (column.nullable, "must be declared NOT NULL before identity can be added"),
        (column.is_identity(), "is already an identity column"),
        (column.default.is_some() || column.generated.is_some(), "already has a default value"),
    ];
    if let Some((_, state)) = obstacles.into_iter().find(|(holds, _)| *holds) {
        return Err(wrong_state(table, column, state));
    }
    let sequence = name_sequence(frame, table, &mut new)?.expect("an identity has a sequence");
    sequence.create(session, table).await?;
    set_generation(session, table, new.column).await
}

async fn set_generation(session: &mut Session, table: &Table, to: Column) -> Result<(), Error> {
    let Column { name: column, generated, default, .. } = to;
    propose_changes(
        session,
        table.id,
        vec![TableChange::SetGeneration { column, generated, default }],
    )
    .await
}

fn skip_if(session: &mut Session, if_exists: bool, error: Error) -> Result<(), Error> {
    if !if_exists {
        return Err(error);
    }
    session.notice("NOTICE", "00000", format_args!("{}, skipping", error.message));
    Ok(())
}

fn wrong_state(table: &Table, column: &Column, state: &str) -> Error {
    Error::of(
        "55000",
        format_args!("column \"{}\" of relation \"{}\" {state}", column.name, table.name),
    )
}
