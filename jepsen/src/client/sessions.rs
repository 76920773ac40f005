//! Features of the protocol that span several messages: prepared statements, portals and cancellation.

use std::time::Duration;

use tokio_postgres::NoTls;

use super::{Client, Failure, condition, float, signed, system_time};
use crate::{
    history::{Answer, Filter, Outcome},
    seed::Rng,
    workload::rows::Row,
};

/// Rows per page of a portal.
const PAGE_ROWS: i32 = 5;
/// Maximum time in microseconds before a statement is cancelled.
const CANCEL_AFTER_US: u64 = 60_000;
/// Time limit for the cancel request.
const CANCEL_LIMIT: Duration = Duration::from_secs(2);

impl Client {
    /// Inserts the rows one by one in a transaction block, with a statement that was prepared at the first use of the
    /// connection.
    pub(super) async fn insert_prepared(&mut self, rows: &[Row]) -> Result<u64, Failure> {
        let never =
            |error: tokio_postgres::Error| Failure { outcome: Outcome::Fail, ..error.into() };
        let prepared = match self.prepared.clone() {
            Some(prepared) => prepared,
            None => {
                let sql = "INSERT INTO m VALUES ($1, $2, $3, $4, $5)";
                self.pg.prepare(sql).await.map_err(never)?
            }
        };
        self.prepared = Some(prepared.clone());
        let block = self.pg.transaction().await.map_err(never)?;
        let mut count = 0;
        for row in rows {
            let (time, series) = (system_time(row.time_us), format!("s{}", row.series));
            let (uid, value, note) = (signed(row.uid), float(row.value), row.note_text());
            let sent = block.execute(&prepared, &[&time, &series, &uid, &value, &note]).await;
            count += sent.map_err(never)?;
        }
        block.commit().await?;
        Ok(count)
    }

    /// Runs an INSERT, and sends a request to cancel it after a random time.
    pub(super) async fn insert_cancelled(&self, sql: &str, salt: u64) -> Result<u64, Failure> {
        let after = Rng::new(salt, 7).range(0, CANCEL_AFTER_US);
        let cancelling = async {
            tokio::time::sleep(Duration::from_micros(after)).await;
            self.cancel_request().await;
        };
        let (written, ()) = tokio::join!(self.changed(sql), cancelling);
        // As in PostgreSQL, a late request would cancel the next statement, so run a harmless one.
        self.query("SELECT 1").await.ok();
        written
    }

    /// Returns a future that asks the server to cancel the running statement of this connection.
    pub(crate) fn cancel_request(&self) -> impl Future<Output = ()> + use<> {
        let cancel = self.pg.cancel_token();
        let login = self.login.clone();
        async move {
            let request = async {
                match &login {
                    None => cancel.cancel_query(NoTls).await,
                    Some(login) => cancel.cancel_query(login.postgres()).await,
                }
            };
            // A request that is too late or fails does not matter.
            tokio::time::timeout(CANCEL_LIMIT, request).await.ok();
        }
    }

    /// Reads rows in pages through a portal. All pages must be of one snapshot.
    pub(super) async fn read_paged(&mut self, filter: &Filter) -> Result<Answer, Failure> {
        let sql = format!(
            "SELECT hypertide_snapshot()::text, time::text, series, uid::text, value::text, note FROM m{}",
            condition(filter)
        );
        let block = self.pg.transaction().await?;
        let statement = block.prepare(&sql).await?;
        let portal = block.bind(&statement, &[]).await?;
        let mut cells: Vec<Vec<Option<String>>> = Vec::new();
        loop {
            let page = block.query_portal(&portal, PAGE_ROWS).await?;
            let done = page.is_empty();
            for row in page {
                let cell = |at| row.try_get::<_, Option<String>>(at).ok().flatten();
                cells.push((0..6).map(cell).collect());
            }
            if done {
                break;
            }
        }
        block.commit().await?;
        Ok(super::rows_answer(&self.source, &cells))
    }
}
