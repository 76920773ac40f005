//! The actions of foreign keys for the keys that a statement has removed.
//!
//! Each action is a nested UPDATE or DELETE, which may note further keys. If one loses a conflict, the whole statement runs again.

use std::collections::BTreeSet;

use datafusion::execution::memory_pool::MemoryConsumer;
use futures::TryStreamExt as _;
use hypertide_distributed::Snapshot;
use hypertide_meta::catalog::{ForeignKeyId, ReferentialAction, Reject, Relation, TableLink};
use hypertide_runtime::Error;
use hypertide_sql::quoting::quoted;
use hypertide_storage::batch::bytes_of;
use hypertide_write::{
    kept_rows::KeptRows,
    references::{ChangedSide, DigestSet, KeyValues, RemovalCause},
    writer::Writer,
};

use super::{RunningStatement, StatementTriggers, borrow_or_bind};
use crate::{
    Session,
    session::{
        Frame,
        foreign_keys::{
            key_queries::{KeyStatement, find_referencing},
            violation::{FOREIGN_KEY_VIOLATION, concurrent_change, violation},
        },
        statement_cache::shapes::StatementShapes,
    },
};

/// Maximum length of a chain of actions. Only updates of keys that reference each other can go on without end.
const CHAIN_LENGTH_MAX: usize = 100_000;

/// Keys that a statement has removed from the parent of one foreign key.
struct RemovedKeys {
    id: ForeignKeyId,
    cause: RemovalCause,
    log: KeptRows,
}

/// Runs actions until they remove no more keys.
pub(super) async fn run(
    session: &mut Session,
    writer: &mut Writer,
    triggers: &mut StatementTriggers,
) -> Result<(), Error> {
    writer.statement.keys.has_run_actions = true;
    triggers.is_in_action = true;
    for _ in 0..CHAIN_LENGTH_MAX {
        if writer.statement.keys.removed.is_empty() {
            return Ok(());
        }
        for ((id, cause), log) in std::mem::take(&mut writer.statement.keys.removed) {
            RemovedKeys { id, cause, log }.run_action(session, writer, triggers).await?;
        }
    }
    Err(Error::of(
        "54001",
        format_args!("a chain of foreign key actions is longer than {CHAIN_LENGTH_MAX} steps"),
    ))
}

impl RemovedKeys {
    async fn run_action(
        &self,
        session: &mut Session,
        writer: &mut Writer,
        triggers: &mut StatementTriggers,
    ) -> Result<(), Error> {
        let image = writer.context().catalog.image();
        // Another session may have dropped the key.
        let Some(link) = image.catalog.foreign_key(self.id) else { return Ok(()) };
        let action = match self.cause {
            RemovalCause::Delete => link.key.on_delete,
            RemovalCause::Update => link.key.on_update,
        };
        session.lock_removed(writer, link, &self.log).await?;
        // Even an ignored key needs the locks, which take its values out of the caches of all access nodes.
        if session.ignores_key(link.parent, self.id) {
            return self.forget_found(session, writer, link).await;
        }
        match action {
            ReferentialAction::NoAction => {
                writer
                    .statement
                    .keys
                    .orphaning
                    .push((self.id, self.old_keys(session, link).await?));
                return Ok(());
            }
            ReferentialAction::Restrict => return self.refuse_referenced(session, writer).await,
            ReferentialAction::Cascade if self.cause == RemovalCause::Update => {
                self.pass_on_keys(session, writer, triggers).await?
            }
            ReferentialAction::Cascade => {
                self.change_children(session, writer, triggers, None).await?
            }
            ReferentialAction::SetNull => {
                self.change_children(session, writer, triggers, Some("NULL")).await?
            }
            ReferentialAction::SetDefault => {
                self.change_children(session, writer, triggers, Some("DEFAULT")).await?
            }
        }
        // A default may be the removed key, and REPEATABLE READ does not see all children.
        let sets_default = action == ReferentialAction::SetDefault;
        if !sets_default && !session.repeats_reads() {
            return Ok(());
        }
        let old = self.old_keys(session, link).await?;
        match session.check_removed_keys(writer, self.id, &old).await {
            Err(error) if !sets_default && error.state.0 == FOREIGN_KEY_VIOLATION => {
                Err(concurrent_change())
            }
            result => result,
        }
    }

    /// Lets the transaction commit although its earlier rows reference these keys.
    async fn forget_found(
        &self,
        session: &Session,
        writer: &mut Writer,
        link: TableLink<'_>,
    ) -> Result<(), Error> {
        let Some(found) = writer.references.found.get_mut(&self.id) else { return Ok(()) };
        let mut portions = self.log.joined();
        while let Some(rows) = portions.try_next().await? {
            let old = KeyValues { key: link.key, rows }.without_new_keys()?;
            let removed: DigestSet = old.digests()?.into_iter().collect();
            let mut kept = KeptRows::default();
            let mut of_found = found.joined();
            while let Some(rows) = of_found.try_next().await? {
                let keys = KeyValues { key: link.key, rows };
                let keys = keys.filter_by(|digest| !removed.contains(&digest))?;
                kept.push(session.engine.small_limit(), keys.rows).await?;
            }
            *found = kept;
        }
        Ok(())
    }

    async fn old_keys(&self, session: &Session, link: TableLink<'_>) -> Result<KeptRows, Error> {
        let mut old = KeptRows::default();
        let mut portions = self.log.joined();
        while let Some(rows) = portions.try_next().await? {
            let keys = KeyValues { key: link.key, rows }.without_new_keys()?;
            old.push(session.engine.small_limit(), keys.rows).await?;
        }
        Ok(old)
    }

    async fn refuse_referenced(
        &self,
        session: &mut Session,
        writer: &mut Writer,
    ) -> Result<(), Error> {
        let frame = session.frame_for_keys(writer, ChangedSide::Parent, &[self.id.child]).await?;
        let link = self.link_in(&frame)?;
        let mut portions = self.log.joined();
        while let Some(rows) = portions.try_next().await? {
            if let Some(used) =
                find_referencing(&frame, link, &KeyValues { key: link.key, rows }).await?
            {
                return Err(violation(&frame, link, ChangedSide::Parent, &used));
            }
        }
        Ok(())
    }

    /// Deletes the referencing rows, or sets their columns to this value.
    async fn change_children(
        &self,
        session: &mut Session,
        writer: &mut Writer,
        triggers: &mut StatementTriggers,
        value: Option<&str>,
    ) -> Result<(), Error> {
        let mut portions = self.log.joined();
        while let Some(rows) = portions.try_next().await? {
            let frame = self.begin_change(session, writer).await?;
            let link = self.link_in(&frame)?;
            let mut statement = KeyStatement::on(link, ChangedSide::Child);
            let condition = statement.has_key(&KeyValues { key: link.key, rows })?;
            let table = statement.table_name();
            let sql = match value {
                None => format!("DELETE FROM {table} AS t WHERE {condition}"),
                Some(value) => {
                    let names_columns =
                        self.cause == RemovalCause::Delete && !link.key.set_on_delete.is_empty();
                    let columns =
                        if names_columns { link.set_on_delete() } else { link.child_columns() };
                    let set: Vec<_> = columns
                        .iter()
                        .map(|column| format!("{} = {value}", quoted(&column.name)))
                        .collect();
                    format!("UPDATE {table} AS t SET {} WHERE {condition}", set.join(", "))
                }
            };
            run_nested(session, &frame, writer, triggers, &statement, &sql).await?;
        }
        Ok(())
    }

    /// Gives the referencing rows the new keys. One statement does so, since the new key of a row may be the old one of another.
    async fn pass_on_keys(
        &self,
        session: &mut Session,
        writer: &mut Writer,
        triggers: &mut StatementTriggers,
    ) -> Result<(), Error> {
        let frame = self.begin_change(session, writer).await?;
        let link = self.link_in(&frame)?;
        let memory = MemoryConsumer::new("the keys of ON UPDATE CASCADE")
            .register(frame.ctx.task().memory_pool());
        let mut pairs = Vec::new();
        let mut portions = self.log.joined();
        while let Some(rows) = portions.try_next().await? {
            memory.try_grow(bytes_of(&rows))?;
            pairs.push(rows);
        }
        let mut statement = KeyStatement::on(link, ChangedSide::Child);
        let condition = statement.joins_keys(pairs)?;
        let columns = link.child_columns().into_iter().zip(link.key.columns.len()..);
        let set: Vec<_> =
            columns.map(|(column, at)| format!("{} = keys.k{at}", quoted(&column.name))).collect();
        let sql = format!(
            "UPDATE {} AS t SET {} FROM keys WHERE {condition}",
            statement.table_name(),
            set.join(", ")
        );
        run_nested(session, &frame, writer, triggers, &statement, &sql).await
    }

    async fn begin_change(
        &self,
        session: &mut Session,
        writer: &mut Writer,
    ) -> Result<Frame, Error> {
        session.locks.lock_for_write(self.id.child).await?;
        session.pass_barrier(writer.context().catalog.as_ref(), true).await?;
        let image = Box::pin(writer.follow_chunks(session.commit_deadline())).await?;
        let snapshot = Snapshot { own: writer.written(), ..session.snapshot_of(image) };
        session.frame_of(snapshot)
    }

    fn link_in<'a>(&self, frame: &'a Frame) -> Result<TableLink<'a>, Reject> {
        frame.snapshot.image.catalog.foreign_key(self.id).ok_or(Reject::StaleSchema(self.id.child))
    }
}

async fn run_nested(
    session: &mut Session,
    frame: &Frame,
    writer: &mut Writer,
    triggers: &mut StatementTriggers,
    statement: &KeyStatement<'_>,
    sql: &str,
) -> Result<(), Error> {
    let (tree, mut nested) = statement.parse(frame, sql)?;
    // The owner of the table has written its defaults.
    nested.rights =
        frame.as_owner_of(Relation::Table(statement.table)).without_forced_policies().rights;
    let (mut compiled, hit) = borrow_or_bind(
        StatementShapes::of_constraint(&nested, sql, &tree),
        &mut nested,
        &tree,
        &statement.values,
    )
    .await
    .map_err(Error::without_position)?;
    // The rights of the session decide if an error shows the values of a row.
    nested.rights.clone_from(&frame.rights);
    // The frame of an action sees what triggers have written.
    writer.statement.nested_writes.clear();
    let mut running = RunningStatement {
        triggers,
        frame: &nested,
        values: &statement.values,
        deadline: frame.deadline,
        literals: None,
        written: BTreeSet::new(),
        programs: compiled.programs.last(),
    };
    Box::pin(running.run(session, writer, &mut compiled.bound.body)).await?;
    if let Some(hit) = hit {
        hit.give_back(compiled);
    }
    Ok(())
}
