//! Tests the existing rows of a table against the constraints that ALTER TABLE adds.

use arrow::array::RecordBatch;
use hypertide_meta::catalog::{Table, TableChange};
use hypertide_proto::schema::{CheckConstraint, Key};
use hypertide_sql::{parser, pg_types::text_output::write_text};

use crate::{
    Error, Session,
    distributed::snapshot::Snapshot,
    session::{Frame, plan_query},
    system_catalog::{
        row_expression,
        table_ddl::{qualified, quoted},
    },
};

/// The constraints that changes of a table add.
#[derive(Debug)]
pub(super) struct NewConstraints {
    /// Columns that no longer allow NULL.
    not_null: Vec<String>,
    pub(super) keys: Vec<Key>,
    checks: Vec<CheckConstraint>,
}

impl NewConstraints {
    pub(super) fn of(table: &Table, changes: &[TableChange]) -> Self {
        let mut added = Self {
            not_null: newly_forbidden(table, changes),
            keys: Vec::new(),
            checks: Vec::new(),
        };
        for change in changes {
            match change {
                TableChange::AddKey { key } => added.keys.push(key.clone()),
                TableChange::AddCheck { check } => added.checks.push(check.clone()),
                _ => {}
            }
        }
        added
    }

    /// Refuses the constraints if the newest rows of the table violate one.
    pub(super) async fn check_rows(
        &self,
        session: &mut Session,
        table: &Table,
    ) -> Result<(), Error> {
        for column in &self.not_null {
            check_nulls(session, table, column).await?;
        }
        for key in &self.keys {
            check_unique(session, table, key).await?;
        }
        for check in &self.checks {
            check_condition(session, table, check).await?;
        }
        Ok(())
    }

    /// Returns the changes that remove the constraints again.
    pub(super) fn undo(self) -> Vec<TableChange> {
        let names = self
            .keys
            .into_iter()
            .map(|key| key.name)
            .chain(self.checks.into_iter().map(|check| check.name));
        let dropped = names.map(|name| TableChange::DropConstraint { name, if_exists: true });
        let allowed = self
            .not_null
            .into_iter()
            .map(|column| TableChange::SetNullable { column, nullable: true });
        dropped.chain(allowed).collect()
    }
}

/// Returns the nullable columns in which the changes forbid NULL.
fn newly_forbidden(table: &Table, changes: &[TableChange]) -> Vec<String> {
    let forbidden = changes.iter().flat_map(|change| match change {
        TableChange::SetNullable { column, nullable: false } => std::slice::from_ref(column),
        TableChange::AddKey { key } if key.primary => key.columns.as_slice(),
        _ => &[],
    });
    let nullable = |name: &&String| table.columns.column(name).is_some_and(|known| known.nullable);
    forbidden.filter(nullable).cloned().collect()
}

/// Refuses a key if two rows have the same values in it.
async fn check_unique(session: &mut Session, table: &Table, key: &Key) -> Result<(), Error> {
    let columns: Vec<String> = key.columns.iter().map(|column| quoted(column)).collect();
    let there: Vec<String> = columns.iter().map(|column| format!("{column} IS NOT NULL")).collect();
    let frame = newest_frame(session).await?;
    let Some(now) = frame.snapshot.image.catalog.table(table.id) else {
        return Err(Error::no_relation(&table.name));
    };
    for column in &key.columns {
        if now.columns.column(column).is_none() {
            let message = format_args!("column \"{column}\" named in key does not exist");
            return Err(Error::of("42703", message));
        }
    }
    let (columns, there) = (columns.join(", "), there.join(" AND "));
    let clauses = format!("{there} GROUP BY {columns} HAVING count(*) > 1");
    let Some(row) = find_row(&frame, now, &columns, &clauses).await? else { return Ok(()) };
    let style = session.settings.text_style();
    let values = row.columns().iter().map(|array| {
        let mut out = Vec::new();
        write_text(array, 0, style, &mut out);
        String::from_utf8_lossy(&out).into_owned()
    });
    let (names, values) = (key.columns.join(", "), values.collect::<Vec<_>>().join(", "));
    let message = format_args!("could not create unique index \"{}\"", key.name);
    Err(Error::of("23505", message)
        .with_detail(format_args!("Key ({names})=({values}) is duplicated.")))
}

/// Refuses a column that contains NULL.
async fn check_nulls(session: &mut Session, table: &Table, column: &str) -> Result<(), Error> {
    let frame = newest_frame(session).await?;
    // Look up the table by its id, since the statement may rename it.
    let Some(now) = frame.snapshot.image.catalog.table(table.id) else {
        return Err(Error::no_relation(&table.name));
    };
    if find_row(&frame, now, "1", &format!("{} IS NULL", quoted(column))).await?.is_none() {
        return Ok(());
    }
    let table = &now.name;
    let message = format_args!("column \"{column}\" of relation \"{table}\" contains null values");
    Err(Error::of("23502", message))
}

/// Refuses a check that a row violates. Does nothing while the table lacks a column of it, which the statement adds.
async fn check_condition(
    session: &mut Session,
    table: &Table,
    check: &CheckConstraint,
) -> Result<(), Error> {
    let frame = newest_frame(session).await?;
    let now = frame
        .snapshot
        .image
        .catalog
        .table(table.id)
        .ok_or_else(|| Error::no_relation(&table.name))?;
    if check
        .condition
        .columns
        .iter()
        .any(|column| now.columns.column_stored_as(&column.stored).is_none())
    {
        return Ok(());
    }
    let condition = row_expression::parse(&now.columns, &check.condition)?;
    if find_row(&frame, now, "1", &format!("NOT ({condition})")).await?.is_none() {
        return Ok(());
    }
    let message = format_args!(
        "check constraint \"{}\" of relation \"{}\" is violated by some row",
        check.name, now.name
    );
    Err(Error::of("23514", message))
}

/// Returns these values of a row that a query finds. `clauses` follow its WHERE.
async fn find_row(
    frame: &Frame,
    table: &Table,
    values: &str,
    clauses: &str,
) -> Result<Option<RecordBatch>, Error> {
    let sql = format!(
        "SELECT {values} FROM {} WHERE {clauses} LIMIT 1",
        qualified(&table.schema, &table.name)
    );
    let plan = plan_query::plan_query(frame, &parser::one_statement(&sql)?, &[]).await?;
    Ok(plan.collect(&frame.ctx).await?.into_iter().find(|batch| batch.num_rows() > 0))
}

/// Creates the context of a check of all rows. Even a REPEATABLE READ transaction has to check the newest ones.
async fn newest_frame(session: &mut Session) -> Result<Frame, Error> {
    let snapshot = session.fresh_snapshot().await?;
    let csn = snapshot.image.snapshot();
    session.frame_of(Snapshot { csn, view: None, dropped_too: false, ..snapshot })
}
