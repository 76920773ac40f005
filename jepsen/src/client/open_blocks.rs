//! Transaction blocks that stay open while other clients, or the cluster itself, change their table.

use std::time::Duration;

use super::{Client, Failure};
use crate::{
    history::{Answer, EntryTable, MigrationForm},
    workload::tables::{PAIR_COLUMNS, SKEWED_CHUNKS, define_hypertable},
};

impl Client {
    /// Inserts one row outside a block.
    pub(super) async fn enter(
        &self,
        table: EntryTable,
        key: u64,
        wid: u64,
    ) -> Result<Answer, Failure> {
        let rows = self.changed(&insert_entry(table, key, wid)).await?;
        Ok(self.written(rows).await)
    }

    /// Takes a snapshot, waits, and inserts a key.
    pub(super) async fn claim_late(
        &self,
        key: u64,
        wid: u64,
        held: Duration,
    ) -> Result<Answer, Failure> {
        self.step("BEGIN ISOLATION LEVEL REPEATABLE READ").await?;
        self.step("SELECT count(*) FROM claims").await?;
        tokio::time::sleep(held).await;
        let rows = self.step(&insert_entry(EntryTable::Claims, key, wid)).await?;
        self.changed("COMMIT").await?;
        Ok(self.written(rows).await)
    }

    /// Rewrites the ledger, and adds a row to it.
    pub(super) async fn migrate(
        &self,
        wid: u64,
        form: MigrationForm,
        held: Duration,
    ) -> Result<Answer, Failure> {
        let define =
            |table| define_hypertable(table, PAIR_COLUMNS, "key", self.replication).join("; ");
        let script: [&str; 4] = match form {
            MigrationForm::CopyTable => [
                "ALTER TABLE ledger RENAME TO scratch",
                &define("ledger"),
                "INSERT INTO ledger SELECT * FROM scratch",
                "DROP TABLE scratch",
            ],
            MigrationForm::SwapTable | MigrationForm::LockedSwap => [
                &define("scratch"),
                "INSERT INTO scratch SELECT * FROM ledger",
                "DROP TABLE ledger",
                "ALTER TABLE scratch RENAME TO ledger",
            ],
            MigrationForm::CopyColumn => [
                "ALTER TABLE ledger ADD COLUMN scratch bigint",
                "UPDATE ledger SET scratch = value",
                "ALTER TABLE ledger DROP COLUMN value",
                "ALTER TABLE ledger RENAME COLUMN scratch TO value",
            ],
            MigrationForm::Refill | MigrationForm::LockedRefill => [
                "CREATE TABLE scratch AS SELECT * FROM ledger",
                "TRUNCATE ledger",
                "INSERT INTO ledger SELECT * FROM scratch",
                "DROP TABLE scratch",
            ],
        };
        let mark = insert_entry(EntryTable::Ledger, wid, wid);
        let locks = matches!(form, MigrationForm::LockedSwap | MigrationForm::LockedRefill);
        let lock = locks.then_some("LOCK TABLE ledger");
        self.block(&[lock.as_slice(), &script[..], &[&mark]].concat(), held).await
    }

    /// Increments one row in each chunk, and returns these rows as the block itself sees them.
    pub(super) async fn sweep(&self, held: Duration) -> Result<Answer, Failure> {
        let condition = format!("key < {SKEWED_CHUNKS}");
        self.begin().await?;
        self.step(&format!("UPDATE skewed SET value = value + 1 WHERE {condition}")).await?;
        tokio::time::sleep(held).await;
        let answer = match self.pairs("skewed", "value", &condition).await {
            Ok(answer) => answer,
            Err(failure) => return Err(self.roll_back(failure).await),
        };
        tokio::time::sleep(held).await;
        self.changed("COMMIT").await?;
        Ok(answer)
    }
}

/// Returns the INSERT of one row. All rows have one time, so that few chunks receive all of them.
fn insert_entry(table: EntryTable, key: u64, wid: u64) -> String {
    format!("INSERT INTO {} VALUES ('2026-07-01', {key}, {wid})", table.name())
}
