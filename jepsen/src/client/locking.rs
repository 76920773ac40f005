//! Transactions that take locks, run jobs, and write rows with foreign keys.

use std::time::Duration;

use super::{Client, Failure, index, number, updates::before_commit};
use crate::{
    history::{Answer, EntryTable, LockAction, Outcome, TurnLock},
    workload::schedule::ticks_query,
};

/// Query for the keys of the parents with the value 0, and those of the children with others.
const FAMILY: &str = "SELECT key, 0 AS value FROM parents UNION ALL SELECT key, 1 FROM children \
                      UNION ALL SELECT key, 2 FROM deferred_children";

impl Client {
    pub(super) async fn run_locking(&self, action: &LockAction) -> Result<Answer, Failure> {
        let held = action.held();
        match action {
            LockAction::TakeTurn { lock, .. } => self.take_turn(*lock, held).await,
            LockAction::Turns => self.query_pairs("SELECT key, value FROM turns").await,
            LockAction::Enqueue { wid } => self.enter(EntryTable::Jobs, *wid, *wid).await,
            LockAction::RunJob { .. } => self.in_block(self.run_job(held)).await,
            LockAction::AddChild { is_deferred, .. } => self.add_child(*is_deferred, held).await,
            LockAction::ReplaceParent { wid, .. } => {
                self.in_block(self.replace_parent(wid + 1, held)).await
            }
            LockAction::Ticks => self.query_pairs(&ticks_query()).await,
            LockAction::Family => self.query_pairs(FAMILY).await,
            LockAction::Load(load) => self.load_bulk(load).await,
            LockAction::Loads => {
                self.query_pairs("SELECT key, sum(value) AS value FROM bulk GROUP BY key").await
            }
            LockAction::ExpectUnlocked { tables } => self.expect_unlocked(tables).await,
        }
    }

    /// Reads the waiting and the finished jobs in one statement.
    pub(super) async fn read_jobs(&self) -> Result<Answer, Failure> {
        self.query_pairs("SELECT key, value FROM jobs UNION ALL SELECT key, value FROM job_runs")
            .await
    }

    /// Runs `work` in a transaction block, which commits unless it fails.
    pub(super) async fn in_block(
        &self,
        work: impl Future<Output = Result<Answer, Failure>>,
    ) -> Result<Answer, Failure> {
        self.begin().await?;
        match work.await {
            Ok(answer) => self.changed("COMMIT").await.map(|_| answer),
            Err(failure) => Err(self.roll_back(failure).await),
        }
    }

    /// Runs a query for one number, before anything can have committed.
    pub(super) async fn query_number(&self, sql: &str) -> Result<i64, Failure> {
        let rows = self.query(sql).await.map_err(before_commit)?;
        let found = rows.first().and_then(|row| number(row, 0));
        found.ok_or_else(|| Failure::never("empty", format_args!("{sql} returned no number")))
    }

    pub(super) async fn query_pairs(&self, query: &str) -> Result<Answer, Failure> {
        let sql = format!("SELECT hypertide_snapshot(), key, value FROM ({query}) AS pairs");
        let rows = self.query(&sql).await?;
        let pair = |row| Some((u64::try_from(number(row, 1)?).ok()?, number(row, 2)?));
        let pairs: Option<Vec<(u64, i64)>> = rows.iter().map(pair).collect();
        let mut pairs = pairs.ok_or_else(|| Failure::never("text", "cannot parse a row"))?;
        pairs.sort_unstable();
        Ok(Answer::Pairs { at: rows.first().and_then(index), pairs })
    }

    async fn take_turn(&self, lock: TurnLock, held: Duration) -> Result<Answer, Failure> {
        let acquire = match lock {
            TurnLock::Advisory => "SELECT pg_advisory_xact_lock(1)",
            TurnLock::Session => "SELECT pg_advisory_lock(2)",
            TurnLock::Table => "LOCK TABLE table_gate",
            TurnLock::Row => "SELECT key FROM row_gate WHERE key = 0 FOR UPDATE",
        };
        let key = lock as u64;
        if held.is_zero() && lock != TurnLock::Session {
            return self.in_block(self.take_turn_in_routine(acquire, key)).await;
        }
        let work = async {
            self.changed(acquire).await.map_err(before_commit)?;
            let turn =
                self.query_number(&format!("SELECT count(*) FROM turns WHERE key = {key}")).await?;
            tokio::time::sleep(held).await;
            self.changed(&format!("INSERT INTO turns VALUES ({key}, {turn})")).await?;
            Ok(Answer::Pairs { at: None, pairs: vec![(key, turn)] })
        };
        if lock != TurnLock::Session {
            return self.in_block(work).await;
        }
        // After a failure, the end of the connection releases the lock.
        let answer = work.await.map_err(|failure| Failure { lost: true, ..failure })?;
        match self.changed("SELECT pg_advisory_unlock(2)").await {
            Ok(_) => Ok(answer),
            Err(failure) => Err(Failure { outcome: Outcome::Info, lost: true, ..failure }),
        }
    }

    /// Takes a turn within one statement, whose steps share a read barrier.
    async fn take_turn_in_routine(&self, acquire: &str, key: u64) -> Result<Answer, Failure> {
        let acquire = acquire.replace("SELECT", "PERFORM");
        let routine = format!(
            "DO $$ DECLARE turn bigint; BEGIN {acquire}; SELECT count(*) INTO turn FROM turns WHERE key = {key}; \
             INSERT INTO turns VALUES ({key}, turn); PERFORM set_config('turns.own', turn::text, true); END $$"
        );
        self.changed(&routine).await.map_err(before_commit)?;
        let turn = self.query_number("SELECT current_setting('turns.own')::bigint").await?;
        Ok(Answer::Pairs { at: None, pairs: vec![(key, turn)] })
    }

    /// Logs the run whatever the DELETE finds, so that a job with two holders shows up twice.
    async fn run_job(&self, held: Duration) -> Result<Answer, Failure> {
        let rows =
            self.query("SELECT key FROM jobs ORDER BY key LIMIT 1 FOR UPDATE SKIP LOCKED").await?;
        let Some(job) = rows.first().and_then(|row| number(row, 0)) else {
            return Ok(Answer::Nothing);
        };
        tokio::time::sleep(held).await;
        self.changed(&format!("INSERT INTO job_runs VALUES ({job}, {job})")).await?;
        self.changed(&format!("DELETE FROM jobs WHERE key = {job}")).await?;
        Ok(Answer::Pairs { at: None, pairs: vec![(job.cast_unsigned(), job)] })
    }

    async fn add_child(&self, is_deferred: bool, held: Duration) -> Result<Answer, Failure> {
        let parent = self.query_number("SELECT key FROM parents").await?;
        let table = if is_deferred { "deferred_children" } else { "children" };
        let insert = format!("INSERT INTO {table} VALUES ('2026-08-01', {parent})");
        if held.is_zero() {
            return Ok(self.written(self.changed(&insert).await?).await);
        }
        self.block(&[&insert], held).await
    }

    async fn replace_parent(&self, new: u64, held: Duration) -> Result<Answer, Failure> {
        let old = self.query_number("SELECT key FROM parents").await?;
        self.changed(&format!("DELETE FROM deferred_children WHERE key = {old}")).await?;
        if self.changed(&format!("DELETE FROM parents WHERE key = {old}")).await? > 0 {
            self.changed(&format!("INSERT INTO parents VALUES ({new})")).await?;
            tokio::time::sleep(held).await;
        }
        Ok(Answer::Nothing)
    }

    async fn expect_unlocked(&self, tables: &[String]) -> Result<Answer, Failure> {
        let sql = "SELECT concat_ws(' ', locktype, relation, objid, mode, pid) FROM pg_locks";
        if let Some(lock) = self.query(sql).await?.first().and_then(|row| row.get(0)) {
            return Err(Failure::never("locked", format_args!("pg_locks has {lock}")));
        }
        // Only data nodes know which rows are held.
        self.begin().await?;
        for table in tables {
            self.step(&format!("SELECT key FROM {table} FOR UPDATE NOWAIT")).await?;
        }
        self.changed("ROLLBACK").await.map(|_| Answer::Nothing)
    }
}
