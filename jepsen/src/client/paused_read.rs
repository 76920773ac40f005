//! A reader that stops in the middle of a result, as a pager or a cursor does.

use std::{pin::Pin, time::Duration};

use futures::TryStreamExt;
use tokio_postgres::{Error, SimpleQueryMessage, SimpleQueryStream};

use super::{Client, Failure};
use crate::{
    history::{Answer, runs},
    workload::tables::WIDE_NOTE,
};

/// A query for 30 MB, which is more than all buffers between a data node and a client hold.
const WIDE_QUERY: &str = "SELECT n, repeat(note, 5) FROM wide WHERE n > 0";

/// A partly read result. The driver reads its socket only while somebody takes rows.
pub(crate) struct PausedRead {
    messages: Pin<Box<SimpleQueryStream>>,
    /// Numbers of the rows so far.
    numbers: Vec<u64>,
    /// Rows that are not as they were written.
    odd: Vec<String>,
}

impl PausedRead {
    /// Sends the query, and reads its first row.
    pub(crate) async fn start(client: &tokio_postgres::Client) -> Result<Self, Error> {
        let messages = Box::pin(client.simple_query_raw(WIDE_QUERY).await?);
        let mut read = Self { messages, numbers: Vec::new(), odd: Vec::new() };
        read.take_rows(1).await?;
        Ok(read)
    }

    /// Reads until the reader has `count` rows, or to the end of the result.
    async fn take_rows(&mut self, count: usize) -> Result<(), Error> {
        let note = WIDE_NOTE.repeat(5);
        while self.numbers.len() < count
            && let Some(message) = self.messages.try_next().await?
        {
            let SimpleQueryMessage::Row(row) = message else { continue };
            match row.get(0).map(str::parse) {
                Some(Ok(number)) if row.get(1) == Some(&note) => self.numbers.push(number),
                _ => self.odd.push(format!("{:?}|{:?}", row.get(0), row.get(1))),
            }
        }
        Ok(())
    }

    /// Reads the remaining rows.
    async fn finish(mut self) -> Result<Answer, Error> {
        self.take_rows(usize::MAX).await?;
        self.numbers.sort_unstable();
        let twice = self
            .numbers
            .array_windows()
            .filter(|[one, next]| one == next)
            .map(|[one, _]| *one)
            .collect();
        self.numbers.dedup();
        Ok(Answer::Rows { at: None, uids: runs(&self.numbers), twice, odd: self.odd })
    }
}

impl Client {
    /// Pauses after the first row, and then reads on or gives up the connection.
    pub(super) async fn stall(&self, held: Duration, resumes: bool) -> Result<Answer, Failure> {
        // The pause counts towards the statement's time.
        let timeout_ms = (self.limit + held).as_millis();
        self.begin().await?;
        self.step(&format!("SET LOCAL statement_timeout = {timeout_ms}")).await?;
        let lost = |error: Error| Failure { lost: true, ..error.into() };
        let read = PausedRead::start(&self.pg).await.map_err(lost)?;
        tokio::time::sleep(held).await;
        if !resumes {
            self.socket_task.abort();
            return Err(Failure::never("cut", "the client left without the other rows"));
        }
        let answer = read.finish().await.map_err(lost)?;
        self.step("COMMIT").await?;
        Ok(answer)
    }
}
