//! Adds the constraints of ALTER TABLE to a table whose rows satisfy them.

use std::sync::Arc;

use arrow::array::RecordBatch;
use hypertide_distributed::snapshot::Snapshot;
use hypertide_meta::catalog::{Command, ConstraintTrial, Relation, Table, TableChange};
use hypertide_proto::{
    ids::TxnId,
    schema::{CheckConstraint, Key},
    version::ClusterVersion,
};
use hypertide_runtime::{Error, TransactionStatus};
use hypertide_sql::{
    parser,
    pg_types::text_output::write_text,
    quoting::{qualified, quoted},
};
use hypertide_system_catalog::{row_expression, row_expression::KeyTexts};
use hypertide_write::abort::release_transaction;

use crate::{
    Session,
    session::{Frame, plan_query},
};

/// The constraints that changes of a table add.
#[derive(Debug)]
pub(super) struct NewConstraints {
    /// Columns that no longer allow NULL.
    not_null: Vec<String>,
    pub(super) keys: Vec<Key>,
    checks: Vec<CheckConstraint>,
    /// True if the statement gives up its fence during the trial.
    pub(super) admits_writers: bool,
}

impl NewConstraints {
    pub(super) fn of(table: &Table, changes: &[TableChange]) -> Self {
        let mut added = Self {
            not_null: newly_forbidden(table, changes),
            keys: Vec::new(),
            checks: Vec::new(),
            admits_writers: false,
        };
        for change in changes {
            match change {
                TableChange::AddKey { key } => added.keys.push(key.clone()),
                TableChange::AddCheck { check } if !check.is_unvalidated => {
                    added.checks.push(check.clone())
                }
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

    /// Applies the changes that add the constraints. Rows may have been written since [`Self::check_rows`], so it runs again
    /// once writers obey the constraints.
    pub(super) async fn apply(
        self,
        session: &mut Session,
        table: &Table,
        changes: Vec<TableChange>,
    ) -> Result<(), Error> {
        let alter = |changes| Command::AlterTable { table: table.id, changes };
        let Some((owner, trial)) = self.plan_trial(session, table, &changes)? else {
            session.propose(alter(changes)).await?;
            let Err(error) = self.check_rows(session, table).await else { return Ok(()) };
            session.propose(alter(self.undo())).await?;
            return Err(error);
        };
        let end = vec![TableChange::EndTrial(owner)];
        let tried = async {
            session.propose(alter(vec![TableChange::BeginTrial(Box::new(trial))])).await?;
            if self.admits_writers {
                session.release_unused_locks().await;
            }
            self.check_rows(session, table).await?;
            session.propose(alter([end.clone(), changes].concat())).await
        };
        let Err(error) = tried.await else { return Ok(()) };
        match session.propose(alter(end)).await {
            // 40001 says that the trial is gone already.
            Err(lost) if lost.state.0 != "40001" => {
                tracing::warn!(
                    "writers of table {:?} may go on obeying constraints that were not added: {lost}",
                    table.name
                );
            }
            Ok(_) | Err(_) => {}
        }
        Err(error)
    }

    /// Returns the trial of the constraints and its owner. A transaction block needs none: its commit is refused after any
    /// foreign write.
    fn plan_trial(
        &self,
        session: &Session,
        table: &Table,
        changes: &[TableChange],
    ) -> Result<Option<(TxnId, ConstraintTrial)>, Error> {
        let catalog = &session.engine.catalog.image().catalog;
        if (self.not_null.is_empty() && self.keys.is_empty() && self.checks.is_empty())
            || session.block.status() != TransactionStatus::Idle
            || self.keys.iter().any(|key| catalog.cluster_version() < key.since())
            || catalog.cluster_version() < ClusterVersion::CONCURRENT_CLIENTS
        {
            return Ok(None);
        }
        let before = catalog.table(table.id).ok_or_else(|| Error::no_relation(&table.name))?;
        let after = catalog.altered_table(table.id, changes)?;
        let owner = session.engine.catalog.begin().id();
        release_transaction(Arc::clone(&session.engine.catalog), owner);
        Ok(ConstraintTrial::between(owner, before, &after).map(|trial| (owner, trial)))
    }

    /// Returns the changes that remove the constraints again.
    fn undo(self) -> Vec<TableChange> {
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
    let texts = match key.is_total() {
        true => KeyTexts::of_names(key.columns.iter()),
        false => KeyTexts::of(&now.columns, key),
    };
    let elements: Vec<String> = texts.guarded_elements().collect();
    let mut clauses = texts.condition();
    if !key.nulls_not_distinct {
        clauses.extend(elements.iter().map(|element| format!(" AND num_nulls({element}) = 0")));
    }
    let numbers: Vec<String> = (1..=elements.len()).map(|number| number.to_string()).collect();
    let clauses = format!("{clauses} GROUP BY {} HAVING count(*) > 1", numbers.join(", "));
    let columns = elements.join(", ");
    // The owner has chosen the functions of an index, so they must not get the rights of a superuser who builds it.
    let owner = frame.as_owner_of(Relation::Table(now)).for_server();
    let Some(row) = find_row(&owner, now, &columns, &clauses).await? else { return Ok(()) };
    let style = session.settings.text_style();
    let values = row.columns().iter().map(|array| {
        let mut out = Vec::new();
        if !write_text(array, 0, style, &mut out) {
            return "null".to_owned();
        }
        String::from_utf8_lossy(&out).into_owned()
    });
    let (names, values) = (texts.elements.join(", "), values.collect::<Vec<_>>().join(", "));
    let message = format_args!("could not create unique index \"{}\"", key.name);
    Err(Error::of("23505", message)
        .on_constraint(now, &key.name)
        .with_detail(format_args!("Key ({names})=({values}) is duplicated.")))
}

/// Refuses a column that contains NULL.
async fn check_nulls(session: &mut Session, table: &Table, column: &str) -> Result<(), Error> {
    let frame = newest_frame(session).await?;
    // Look up the table by its id, since the statement may rename it.
    let Some(now) = frame.snapshot.image.catalog.table(table.id) else {
        return Err(Error::no_relation(&table.name));
    };
    // IS NULL alone also holds for a composite value whose attributes are NULL.
    let is_null = format!("{0} IS NULL AND num_nulls({0}) = 1", quoted(column));
    if find_row(&frame, now, "1", &is_null).await?.is_none() {
        return Ok(());
    }
    let table = &now.name;
    let message = format_args!("column \"{column}\" of relation \"{table}\" contains null values");
    Err(Error::of("23502", message).on_column(now, column))
}

/// Refuses a check that a row violates. Does nothing while the table lacks a column of it, which the statement adds.
pub(super) async fn check_condition(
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
    let condition = row_expression::current_text(&now.columns, &check.condition);
    if find_row(&frame, now, "1", &format!("NOT ({condition})")).await?.is_none() {
        return Ok(());
    }
    let message = format_args!(
        "check constraint \"{}\" of relation \"{}\" is violated by some row",
        check.name, now.name
    );
    Err(Error::of("23514", message).on_constraint(now, &check.name))
}

/// Returns these values of a row that a query finds. `clauses` follow its WHERE.
pub(super) async fn find_row(
    frame: &Frame,
    table: &Table,
    values: &str,
    clauses: &str,
) -> Result<Option<RecordBatch>, Error> {
    if table.is_unpopulated() {
        return Ok(None);
    }
    let sql = format!(
        "SELECT {values} FROM {} WHERE {clauses} LIMIT 1",
        qualified(&table.schema, &table.name)
    );
    let plan = plan_query::plan_query(
        &frame.without_forced_policies(),
        &parser::one_statement(&sql)?,
        &[],
    )
    .await?;
    Ok(plan.collect(&frame.ctx).await?.into_iter().find(|batch| batch.num_rows() > 0))
}

/// Creates the context of a check of all rows. Even a REPEATABLE READ transaction has to check the newest ones.
pub(super) async fn newest_frame(session: &mut Session) -> Result<Frame, Error> {
    let snapshot = session.fresh_snapshot().await?;
    let csn = snapshot.image.snapshot();
    session.frame_of(Snapshot { csn, view: None, dropped_too: false, ..snapshot })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tests::cluster::Cluster;

    /// Returns a table whose rows violate the primary key that the changes add.
    fn with_duplicate(cluster: &Cluster, session: &mut Session) -> (Table, Vec<TableChange>) {
        cluster.run(session, "CREATE TABLE t (id int, v int)");
        cluster.run(session, "INSERT INTO t VALUES (1, 0), (1, 7)");
        let image = session.engine.catalog.image();
        let key = Key {
            name: "t_pkey".to_owned(),
            columns: vec!["id".to_owned()],
            primary: true,
            ..Key::default()
        };
        let drop = TableChange::DropColumn { column: "v".to_owned(), if_exists: false };
        (
            image.catalog.table_named("public", "t").unwrap().clone(),
            vec![drop, TableChange::AddKey { key }],
        )
    }

    #[test]
    fn a_duplicate_that_arrives_after_the_first_check_leaves_the_table_as_it_was() {
        let cluster = Cluster::start(1);
        let mut session = cluster.session();
        let (table, changes) = with_duplicate(&cluster, &mut session);
        let applying = NewConstraints::of(&table, &changes).apply(&mut session, &table, changes);
        assert_eq!(cluster.block_on(applying).unwrap_err().state.0, "23505");
        let now = session.engine.catalog.image().catalog.table(table.id).unwrap().clone();
        assert_eq!(now.for_writers().columns, table.columns);
    }

    #[test]
    fn an_unchecked_key_binds_only_writers_and_ends_with_its_access_node() {
        let cluster = Cluster::start(1);
        let mut session = cluster.session();
        let (table, changes) = with_duplicate(&cluster, &mut session);
        let trial = NewConstraints::of(&table, &changes).plan_trial(&session, &table, &changes);
        let (owner, trial) = trial.unwrap().unwrap();
        let alter = |change| Command::AlterTable { table: table.id, changes: vec![change] };
        cluster.block_on(session.propose(alter(TableChange::BeginTrial(Box::new(trial))))).unwrap();
        for (sql, expected) in [
            ("INSERT INTO t VALUES (1, 8)", "23505"),
            ("INSERT INTO t VALUES (NULL, 8)", "23502"),
            ("INSERT INTO t VALUES (1, 8) ON CONFLICT (id) DO UPDATE SET v = 8", "42P10"),
            ("UPDATE t SET v = v + 1 WHERE id = 1", "UPDATE 2"),
            ("SELECT count(*) || ' keys' FROM pg_index", "0 keys"),
        ] {
            let answer = cluster.run(&mut session, sql);
            assert!(answer.contains(expected), "{sql}: {answer}");
        }
        cluster.block_on(session.propose(Command::RemoveAccess { id: owner.access })).unwrap();
        assert_eq!(session.engine.catalog.image().catalog.table(table.id).unwrap().trial, None);
        let late = cluster.block_on(session.propose(alter(TableChange::EndTrial(owner))));
        assert_eq!(late.unwrap_err().state.0, "40001");
    }
}
