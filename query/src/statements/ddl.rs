//! Statements that define tables, views, sequences and comments.

pub(crate) mod alter_table;
mod column_definition;
mod constraints;
pub(crate) mod create_table;
mod create_table_as;
pub(crate) mod drop;
mod new_constraints;
mod sequence;
pub(crate) mod table_options;
mod view;

use std::collections::BTreeSet;

use datafusion::common::ScalarValue;
use hypertide_meta::catalog::{Command, Relation, RelationChange, RelationHeader};
use hypertide_proto::schema::NAME_BYTES_MAX;
use hypertide_sql::{
    binder::tree::OutputColumn,
    parser::definition::{CommentTarget, DefiningStatement},
};
use sqlparser::ast::ObjectName;

use crate::{
    Error, Reply, Session,
    session::{
        Frame,
        resolve_table::{find_relation, new_header},
    },
};

/// Runs a definition that was parsed from `sql`. `values` are those of its parameters.
pub(crate) async fn run(
    session: &mut Session,
    definition: &DefiningStatement,
    sql: &str,
    values: &[ScalarValue],
) -> Result<Reply, Error> {
    let frame = session.frame().await?;
    let change = match definition {
        DefiningStatement::CreateTableAs(create) => {
            return create_table_as::run(session, &frame, create, values).await;
        }
        DefiningStatement::CreateView(create) => Some(view::create(&frame, create, sql).await?),
        DefiningStatement::RenameView { name, if_exists, to } => {
            let view = find_or_skip(session, &frame, name, *if_exists)?;
            view.map(|view| view::rename(view, to)).transpose()?
        }
        DefiningStatement::CreateSequence { name, if_not_exists, clauses } => {
            let header = new_or_skip(session, &frame, name, *if_not_exists)?;
            header.map(|header| sequence::create(&frame, header, clauses)).transpose()?
        }
        DefiningStatement::AlterSequence { name, if_exists, clauses } => {
            let sequence = find_or_skip(session, &frame, name, *if_exists)?;
            sequence.map(|sequence| sequence::alter(&frame, sequence, clauses)).transpose()?
        }
        DefiningStatement::Comment { relation, target, text } => {
            Some(comment(&frame, relation, target, text.clone())?)
        }
    };
    if let Some(change) = change {
        session.propose(Command::ChangeRelation(Box::new(change))).await?;
    }
    Ok(Reply::Done(definition.tag().into()))
}

fn comment(
    frame: &Frame,
    name: &ObjectName,
    target: &CommentTarget,
    text: Option<String>,
) -> Result<RelationChange, Error> {
    let relation = find_relation(&frame.snapshot.image, name, &frame.path)?;
    let column = match target {
        CommentTarget::Relation(kind) if *kind == relation.kind() => None,
        CommentTarget::Relation(kind) => return Err(Error::wrong_kind(relation.name(), kind)),
        CommentTarget::Column(column) => Some(column.clone()),
    };
    Ok(RelationChange::SetComment { relation: relation.id(), column, text })
}

/// Finds a relation. With `if_exists`, a missing one gives a notice and `None`.
fn find_or_skip<'a>(
    session: &mut Session,
    frame: &'a Frame,
    name: &ObjectName,
    if_exists: bool,
) -> Result<Option<Relation<'a>>, Error> {
    match find_relation(&frame.snapshot.image, name, &frame.path) {
        Err(error) if if_exists && error.state.0 == "42P01" => {
            session.notice("NOTICE", "00000", format_args!("{}, skipping", error.message));
            Ok(None)
        }
        found => found.map(Some),
    }
}

/// Returns the name and owner of a new relation. With `if_not_exists`, an existing one gives a notice and `None`.
fn new_or_skip(
    session: &mut Session,
    frame: &Frame,
    name: &ObjectName,
    if_not_exists: bool,
) -> Result<Option<RelationHeader>, Error> {
    let header = new_header(frame, name)?;
    if if_not_exists
        && frame.snapshot.image.catalog.relation_named(&header.schema, &header.name).is_some()
    {
        note_existing(session, &header.name);
        return Ok(None);
    }
    Ok(Some(header))
}

fn note_existing(session: &mut Session, name: &str) {
    session.notice("NOTICE", "42P07", format_args!("relation \"{name}\" already exists, skipping"));
}

/// Chooses a name as PostgreSQL does: `table_columns_suffix`, with a number after it if that is taken. The longer of the first
/// two parts is cut until the name fits.
fn choose_name(
    table: &str,
    columns: &str,
    suffix: &str,
    is_taken: impl Fn(&str) -> bool,
) -> String {
    let candidate = |suffix: String| {
        let (mut table, mut columns) = (table.to_owned(), columns.to_owned());
        let separators = 1 + usize::from(!columns.is_empty());
        while table.len() + columns.len() + suffix.len() + separators > NAME_BYTES_MAX {
            if table.len() > columns.len() { &mut table } else { &mut columns }.pop();
        }
        [table, columns, suffix]
            .into_iter()
            .filter(|part| !part.is_empty())
            .collect::<Vec<_>>()
            .join("_")
    };
    let suffixes = std::iter::once(suffix.to_owned())
        .chain((1_u64..).map(|number| format!("{suffix}{number}")));
    suffixes.map(candidate).find(|name| !is_taken(name)).expect("there are more numbers than names")
}

/// Gives the first columns of a query other names.
fn column_names(output: &[OutputColumn], given: &[String]) -> Result<Vec<String>, Error> {
    if given.len() > output.len() {
        return Err(Error::of("42601", "too many column names were specified"));
    }
    let own = output.iter().skip(given.len()).map(|column| column.name.clone());
    let names: Vec<String> = given.iter().cloned().chain(own).collect();
    let mut seen = BTreeSet::new();
    match names.iter().find(|name| !seen.insert(*name)) {
        Some(name) => {
            Err(Error::of("42701", format_args!("column \"{name}\" specified more than once")))
        }
        None => Ok(names),
    }
}
