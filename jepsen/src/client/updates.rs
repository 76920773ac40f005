//! Statements with unique keys, and UPDATE, alone and in transaction blocks.

use std::{collections::BTreeSet, time::Duration};

use tokio::time::{Instant, sleep_until, timeout_at};

use super::{Client, Failure, index, number, signed};
use crate::{
    cluster::admin::Sql,
    history::{Answer, Outcome, Rule},
    seed::Rng,
};

/// Pause between two looks of an open block at the replicas of its counter.
const REPLICA_POLL: Duration = Duration::from_millis(300);

/// Marks a failure before COMMIT was sent: the transaction certainly did not take effect.
pub(super) fn before_commit(failure: Failure) -> Failure {
    Failure { outcome: Outcome::Fail, ..failure }
}

impl Client {
    pub(super) async fn put(&self, wid: u64, rule: Rule) -> Result<Answer, Failure> {
        let value = |(key, value): (u64, u64)| format!("({}, {key}, {value})", day(3, key));
        let mut puts = self.source.puts(wid, rule);
        puts.sort_unstable();
        let values: Vec<String> = puts.into_iter().map(value).collect();
        let conflict = match rule {
            Rule::Upsert => " ON CONFLICT (time, key) DO UPDATE SET value = EXCLUDED.value",
            Rule::Ignore => " ON CONFLICT (time, key) DO NOTHING",
            Rule::Strict => "",
        };
        let insert = |values: &str| format!("INSERT INTO keyed VALUES {values}{conflict}");
        if wid.is_multiple_of(3) {
            let statements: Vec<String> = values.iter().map(|row| insert(row)).collect();
            return self
                .block(&Vec::from_iter(statements.iter().map(String::as_str)), Duration::ZERO)
                .await;
        }
        let rows = self.changed(&insert(&values.join(", "))).await?;
        Ok(self.written(rows).await)
    }

    pub(super) async fn keys(&self, keys: &[u64]) -> Result<Answer, Failure> {
        let names: Vec<String> = keys.iter().map(u64::to_string).collect();
        self.pairs("keyed", "value", &format!("key IN ({})", names.join(", "))).await
    }

    pub(super) async fn transfer(&self, wid: u64, block: bool) -> Result<Answer, Failure> {
        let (from, to, amount) = self.source.transfer(wid);
        if !block {
            let sql = format!(
                "UPDATE accounts SET value = value + CASE WHEN key = {from} THEN -{amount} ELSE {amount} END \
                 WHERE key IN ({from}, {to})"
            );
            let rows = self.changed(&sql).await?;
            return Ok(self.written(rows).await);
        }
        let take = format!("UPDATE accounts SET value = value - {amount} WHERE key = {from}");
        let give = format!("UPDATE accounts SET value = value + {amount} WHERE key = {to}");
        self.block(&[&take, &give], Duration::ZERO).await
    }

    pub(super) async fn count(
        &self,
        counter: u64,
        block: bool,
        held: Duration,
    ) -> Result<Answer, Failure> {
        let sql = format!("UPDATE counters SET value = value + 1 WHERE key = {counter}");
        if !held.is_zero() {
            return self.hold_counter(&sql, held).await;
        }
        let upsert = format!(
            "INSERT INTO counters VALUES (now(), {counter}, 1) ON CONFLICT (key) DO UPDATE SET value = counters.value + 1"
        );
        if block {
            let by_name = format!(
                "UPDATE counters SET value = value + 1 \
                 WHERE key = (SELECT key FROM counter_names WHERE name = md5('{counter}'))"
            );
            let increment = match counter % 9 {
                0 | 3 => by_name,
                1 => upsert,
                4 | 7 => format!("{upsert} WHERE counters.value >= 0"),
                5 => sql.replace("SET", "SET key = key,"),
                6 | 8 => format!("{sql} AND value >= 0"),
                _ => sql,
            };
            return self.block(&[&increment], held).await;
        }
        // The two forms commit in different kinds of groups.
        let rows = self.changed(if counter.is_multiple_of(2) { &sql } else { &upsert }).await?;
        Ok(self.written(rows).await)
    }

    /// Runs an update in a block that stays open for at most `held`.
    async fn hold_counter(&self, sql: &str, held: Duration) -> Result<Answer, Failure> {
        self.begin().await?;
        let rows = self.step(sql).await?;
        let deadline = Instant::now() + held;
        if let Ok(Err(_)) = timeout_at(deadline, self.await_first_replicas()).await {
            // A fault hides the replicas.
            sleep_until(deadline).await;
        }
        self.changed("COMMIT").await?;
        Ok(self.written(rows).await)
    }

    /// Waits until the replicas of the counters have changed, and all of them are among the present ones again. Only the epoch
    /// then tells that the acknowledgements of a reservation are too old.
    async fn await_first_replicas(&self) -> anyhow::Result<()> {
        // A query in the block itself would renew its reservation.
        let observer = Sql::at_ip(self.ip, self.login.as_ref()).await?;
        let query = "SELECT node_name FROM hypertide.replicas WHERE hypertable_name = 'counters' AND state <> 'left'";
        let mut first = None;
        let mut has_changed = false;
        loop {
            let rows = observer.run(query).await?;
            let now: BTreeSet<String> =
                rows.iter().filter_map(|row| row.get(0).map(str::to_owned)).collect();
            let first = first.get_or_insert_with(|| now.clone());
            has_changed |= now != *first;
            if has_changed && now.is_subset(first) {
                return Ok(());
            }
            tokio::time::sleep(REPLICA_POLL).await;
        }
    }

    /// Runs statements in a transaction block, and waits for `held` before the COMMIT.
    pub(super) async fn block(
        &self,
        statements: &[&str],
        held: Duration,
    ) -> Result<Answer, Failure> {
        self.begin().await?;
        let mut rows = 0;
        for sql in statements {
            rows += self.step(sql).await?;
        }
        tokio::time::sleep(held).await;
        self.changed("COMMIT").await?;
        Ok(self.written(rows).await)
    }

    pub(super) async fn begin(&self) -> Result<(), Failure> {
        self.changed("BEGIN").await.map_err(before_commit)?;
        Ok(())
    }

    /// Runs a statement of a transaction block, and rolls the block back if it fails.
    pub(super) async fn step(&self, sql: &str) -> Result<u64, Failure> {
        match self.changed(sql).await {
            Ok(rows) => Ok(rows),
            Err(failure) => Err(self.roll_back(failure).await),
        }
    }

    /// Rolls back a failed transaction. If that fails too, the connection must be replaced.
    pub(super) async fn roll_back(&self, failure: Failure) -> Failure {
        let ended = self.changed("ROLLBACK").await;
        Failure { lost: failure.lost || ended.is_err(), ..before_commit(failure) }
    }

    pub(super) async fn swap(&self, wid: u64) -> Result<Answer, Failure> {
        let (one, other, value) = self.source.swap(wid);
        self.changed("BEGIN ISOLATION LEVEL REPEATABLE READ").await.map_err(before_commit)?;
        let read = format!("SELECT key, value FROM registers WHERE key IN ({one}, {other})");
        let rows = match self.query(&read).await {
            Ok(rows) => rows,
            Err(failure) => return Err(self.roll_back(failure).await),
        };
        let mut read: Vec<(u64, i64)> = rows
            .iter()
            .filter_map(|row| Some((u64::try_from(number(row, 0)?).ok()?, number(row, 1)?)))
            .collect();
        read.sort_unstable();
        let write = format!("UPDATE registers SET value = {value} WHERE key = {one}");
        if let Err(failure) = self.changed(&write).await {
            return Err(self.roll_back(failure).await);
        }
        self.changed("COMMIT").await?;
        Ok(Answer::Swapped { index: self.last_commit().await, read })
    }

    /// Reads keys and values of a table, with the snapshot.
    pub(super) async fn pairs(
        &self,
        table: &str,
        column: &str,
        condition: &str,
    ) -> Result<Answer, Failure> {
        // The row of the count returns the snapshot even if there are no other rows.
        let sql = format!(
            "SELECT hypertide_snapshot(), key, {column} FROM {table} WHERE {condition} \
             UNION ALL SELECT hypertide_snapshot(), -1, count(*) FROM {table} WHERE key = -1"
        );
        let rows = self.query(&sql).await?;
        let pair = |row| Some((u64::try_from(number(row, 1)?).ok()?, number(row, 2)?));
        let mut pairs: Vec<(u64, i64)> = rows.iter().filter_map(pair).collect();
        pairs.sort_unstable();
        Ok(Answer::Pairs { at: rows.first().and_then(index), pairs })
    }

    /// Compresses or decompresses a random chunk. Repeating the statement has no effect.
    pub(super) async fn squeeze(&self, salt: u64, undo: bool) -> Result<Answer, Failure> {
        let list = "SELECT chunk_name FROM timescaledb_information.chunks \
                    WHERE hypertable_name = 'm' ORDER BY chunk_id";
        let chunks = self.query(list).await.map_err(before_commit)?;
        let Some(name) = Rng::new(salt, 6).pick(&chunks).and_then(|row| row.get(0)) else {
            return Ok(Answer::Nothing);
        };
        let call = match undo {
            true => format!("decompress_chunk('_timescaledb_internal.{name}', true)"),
            false => format!("compress_chunk('_timescaledb_internal.{name}', true)"),
        };
        self.query(&format!("SELECT {call}")).await?;
        Ok(Answer::Nothing)
    }
}

/// Returns a time for a key, so that the keys are in different chunks.
pub(crate) fn day(month: u64, key: u64) -> String {
    format!("'2026-{month:02}-{:02}'", 1 + signed(key % 27))
}
