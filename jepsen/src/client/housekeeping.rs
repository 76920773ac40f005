//! Statements of housekeeping, and of the writers beside it.

use std::time::{Duration, Instant};

use super::{Client, Failure};
use crate::{
    history::{Answer, HousekeepingAction},
    seed::Rng,
    workload::tables::PAIR_COLUMNS,
};

/// Pairs of INSERT and DELETE in one message of a churning transaction, and the number of its messages.
const CHURN_ROUNDS: usize = 20;
const CHURN_MESSAGES_MAX: usize = 250;
/// At the commit of this block, data nodes apply the deletes of the UPDATE to all its new rows.
const REFILL: [&str; 2] = [
    "INSERT INTO refilled SELECT n, n FROM generate_series(1, 1000000) n",
    "UPDATE refilled SET value = -value WHERE key % 10 = 0",
];

impl Client {
    pub(super) async fn keep_house(&self, action: HousekeepingAction) -> Result<Answer, Failure> {
        let run = async |sql: &str| self.changed(sql).await.map(|_| Answer::Nothing);
        match action {
            HousekeepingAction::AppendLog { wid, .. } => {
                self.block(&[&format!("INSERT INTO log VALUES ({wid}, {wid})")], action.held()).await
            }
            HousekeepingAction::RotateLog => self.rotate_log().await,
            HousekeepingAction::Report { wid } => {
                let mut rng = Rng::new(wid, 13);
                let mut inserts = [0, 1, 2].map(|minute| {
                    format!("INSERT INTO readings VALUES ('2026-09-01 05:0{minute}', {wid}, 0)")
                });
                inserts.sort_by_cached_key(|_| rng.next());
                self.block(&inserts.each_ref().map(String::as_str), Duration::ZERO).await
            }
            HousekeepingAction::Advance { wid } => {
                run(&format!(
                    "WITH new AS (INSERT INTO unexpired SELECT count(*), {wid} % 2, {wid} FROM unexpired \
                     ON CONFLICT DO NOTHING RETURNING *) INSERT INTO expiring SELECT * FROM new"
                ))
                .await
            }
            HousekeepingAction::Expire => {
                let job = "SELECT job_id FROM timescaledb_information.jobs WHERE hypertable_name = 'expiring'";
                run(&format!("CALL run_job({})", self.query_number(job).await?)).await
            }
            HousekeepingAction::Churn => self.in_block(self.churn(action.held())).await,
            HousekeepingAction::Refill => {
                run("TRUNCATE refilled").await?;
                self.block(&REFILL, Duration::ZERO).await
            }
            HousekeepingAction::StandBy => run("INSERT INTO bystanders VALUES (0, 0)").await,
        }
    }

    /// Also finishes the rotations that a fault has ended, whose rows may then be in the archive twice. No name is used
    /// again, so a statement with an unknown outcome does no harm if it applies late.
    async fn rotate_log(&self) -> Result<Answer, Failure> {
        let number: u64 = rand::random();
        self.changed(&format!("ALTER TABLE IF EXISTS log RENAME TO rotated{number}")).await?;
        self.changed(&format!("CREATE TABLE IF NOT EXISTS log ({PAIR_COLUMNS})")).await?;
        let rotated =
            self.query("SELECT tablename FROM pg_tables WHERE tablename LIKE 'rotated%'").await?;
        let tables: Vec<&str> = rotated.iter().filter_map(|row| row.get(0)).collect();
        for table in tables {
            self.changed(&format!("INSERT INTO archive SELECT * FROM {table}")).await?;
            self.changed(&format!("DROP TABLE {table}")).await?;
        }
        self.query_pairs("SELECT DISTINCT key, value FROM archive").await
    }

    async fn churn(&self, time: Duration) -> Result<Answer, Failure> {
        let end = Instant::now() + time;
        let rounds = "INSERT INTO scratch VALUES (0, 0); DELETE FROM scratch;".repeat(CHURN_ROUNDS);
        for _ in 0..CHURN_MESSAGES_MAX {
            if Instant::now() >= end {
                break;
            }
            self.changed(&rounds).await?;
        }
        Ok(Answer::Nothing)
    }
}
