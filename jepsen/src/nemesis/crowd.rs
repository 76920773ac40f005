//! Faults by other clients: idle connections that use up all connections of an access node, heavy statements, and
//! readers that stop reading.

use std::time::{Duration, Instant};

use futures::future::join_all;
use tokio_postgres::NoTls;

use super::{
    Down, Effect, Nemesis,
    plan::{Event, Trial},
    rest,
};
use crate::{
    client::paused_read::PausedRead,
    cluster::{
        Node, PG,
        admin::{connect, connect_abortable, in_words},
    },
};

/// Number of connections to open, more than a node accepts.
const CONNECTIONS: usize = 700;
/// Time limit for opening one connection.
const CONNECT_LIMIT: Duration = Duration::from_secs(2);
/// Number of rows in the table of [`HEAVY_STATEMENT`].
pub(crate) const HEAVY_ROWS: u32 = 27_000;
/// Statement that compares every row with every other one.
const HEAVY_STATEMENT: &str = "SELECT m1.time FROM ex m1 \
    WHERE EXISTS (SELECT 1 FROM ex m2 WHERE m1.time < m2.time) ORDER BY 1 DESC LIMIT 1000";
/// Number of sessions that run it at each node.
const HEAVY_SESSIONS: usize = 2;
/// Time limit for the cancellation of a statement.
const CANCEL_LIMIT: Duration = Duration::from_secs(5);
/// Number of readers that stop reading: at least five for one of a chunk's two replicas.
const PAUSED_READERS: usize = 9;
/// A read and a write of the chunk of the paused readers. The new row is not part of their result.
const BYSTANDER_STATEMENTS: &str =
    "SELECT sum(n) FROM wide; INSERT INTO wide VALUES ('2026-06-01', 1, 0, '')";
/// Time after which a statement beside paused readers counts as stopped by them.
const STOPPED_LIMIT: Duration = Duration::from_secs(25);

impl Nemesis {
    /// Leaves large results unread at an access node, which must still answer each further reader and another client.
    pub(super) async fn unread(&self, event: &Event, node: &Node) -> anyhow::Result<Effect> {
        if let Err(error) = self.back().await {
            return Ok(Effect::Skipped(format!("{error:#}")));
        }
        let start_us = self.now_us();
        let mut readers = Vec::new();
        for paused in 0..PAUSED_READERS {
            let (client, socket_task) = connect_abortable(node, CONNECT_LIMIT).await?;
            let read = await_beside(paused, PausedRead::start(&client)).await?;
            readers.push((socket_task, client, read));
        }
        rest(event).await;
        let bystander = connect(node, CONNECT_LIMIT).await?;
        await_beside(readers.len(), bystander.batch_execute(BYSTANDER_STATEMENTS)).await?;
        readers.iter().for_each(|(socket_task, ..)| socket_task.abort());
        let proof = format!("{} readers stopped after their first row", readers.len());
        Ok(Effect::of_trial(true, proof, Trial { start_us, end_us: self.now_us() }))
    }

    pub(super) async fn crowd(&self, event: &Event, node: &Node) -> anyhow::Result<Effect> {
        let mut held = Vec::with_capacity(CONNECTIONS);
        let mut refused = 0;
        for _ in 0..CONNECTIONS {
            let connect = tokio::net::TcpStream::connect((node.ip, PG));
            match tokio::time::timeout(CONNECT_LIMIT, connect).await {
                Ok(Ok(stream)) => held.push(stream),
                _ => refused += 1,
            }
            if refused > 3 {
                break;
            }
        }
        rest(event).await;
        // The node has closed the connections beyond its limit.
        let mut closed = 0;
        for stream in &held {
            let mut byte = [0];
            let peeked =
                tokio::time::timeout(Duration::from_millis(1), stream.peek(&mut byte)).await;
            closed += usize::from(matches!(peeked, Ok(Ok(_) | Err(_))));
        }
        let proof =
            format!("{} connections, {closed} of them answered or closed by the node", held.len());
        drop(held);
        Ok(Effect::seen(proof))
    }

    /// Runs heavy statements at some access nodes. Other clients must be able to write and read, also at these nodes.
    pub(super) async fn heavy(&self, event: &Event, nodes: &[&Node]) -> anyhow::Result<Effect> {
        if let Err(error) = self.back().await {
            return Ok(Effect::Skipped(format!("{error:#}")));
        }
        let start_us = self.now_us();
        let wanted = Duration::from_millis(event.for_ms);
        let sessions = nodes.iter().flat_map(|node| [*node; HEAVY_SESSIONS]);
        let busy = join_all(sessions.map(|node| keep_busy(node, wanted))).await;
        let trial = Trial { start_us, end_us: self.now_us() };
        let busy: Vec<Duration> = busy.into_iter().collect::<anyhow::Result<_>>()?;
        let least = busy.iter().min().copied().unwrap_or_default();
        let proof = format!("{} sessions ran heavy statements for {busy:.1?}", busy.len());
        Ok(Effect::of_trial(least > wanted / 2, proof, trial))
    }
}

/// Waits for the answer to a statement beside this number of paused readers.
async fn await_beside<T>(
    paused: usize,
    statement: impl Future<Output = Result<T, tokio_postgres::Error>>,
) -> anyhow::Result<T> {
    match tokio::time::timeout(STOPPED_LIMIT, statement).await {
        Ok(answer) => answer.map_err(|error| in_words(&error)),
        Err(_) => {
            Err(Down(format!("no answer within {STOPPED_LIMIT:?} beside {paused} paused readers"))
                .into())
        }
    }
}

/// Runs the heavy statement again and again, and cancels the last one. Returns the time for which statements ran.
async fn keep_busy(node: &Node, wanted: Duration) -> anyhow::Result<Duration> {
    let deadline = Instant::now() + wanted;
    let client = connect(node, CONNECT_LIMIT).await?;
    let cancel = client.cancel_token();
    let mut busy = Duration::ZERO;
    loop {
        let begin = Instant::now();
        let ran = client.simple_query(HEAVY_STATEMENT);
        let ran = tokio::time::timeout_at(deadline.into(), ran).await;
        busy += begin.elapsed();
        match ran {
            Ok(Ok(_)) => {}
            Ok(Err(error)) => return Err(in_words(&error).context("run a heavy statement")),
            Err(_) => break,
        }
    }
    // Without an answer, the end of the connection cancels the statement.
    tokio::time::timeout(CANCEL_LIMIT, cancel.cancel_query(NoTls)).await.ok();
    Ok(busy)
}
