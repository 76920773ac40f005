//! Results of statements that ran in GetFlightInfo, until DoGet fetches them.
//!
//! A small result travels in its ticket, so that any access node can return it. A large one would exceed the message size
//! that clients accept, and stays on this node for a short time, mostly in a temporary file.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use arrow_flight::{FlightData, sql::Any};
use bytes::Bytes;
use futures::{
    StreamExt as _,
    stream::{self, BoxStream},
};
use hypertide_runtime::{Error, SqlState, statistics::temp_files::TempFiles};
use hypertide_write::{
    spool::{SpoolFile, SpoolPiece},
    writer::blocking,
};
use prost::Message;
use uuid::Uuid;

/// Type of the tickets in their `Any` message.
pub(super) const TICKET_TYPE: &str = "type.googleapis.com/hypertide.ResultTicket";
/// Greatest size of a result in a ticket.
const TICKET_BYTES_MAX: usize = 1 << 20;
/// Size of a result from which on its messages go to a file.
const MEMORY_BYTES_MAX: usize = 8 << 20;
/// Memory of the kept results above which a new one evicts the oldest.
const KEPT_BYTES_MAX: usize = 256 << 20;
/// Time for which a large result is kept.
const KEPT_TIME: Duration = Duration::from_secs(60);

/// Large results of an endpoint, the oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct FinishedResults(Arc<Mutex<VecDeque<KeptResult>>>);

#[derive(Debug)]
struct KeptResult {
    id: Uuid,
    /// Role that ran the statement; only its calls find the result.
    role: String,
    messages: KeptMessages,
}

/// The messages of a result. Those in memory precede those in the file.
#[derive(Clone, Debug, Default)]
pub(super) struct KeptMessages {
    first: Vec<FlightData>,
    /// Size of the messages in memory.
    bytes: usize,
    file: Option<Arc<SpoolFile>>,
    rest: Vec<SpoolPiece>,
}

impl KeptMessages {
    /// Adds a message.
    pub(super) async fn push(
        &mut self,
        message: FlightData,
        files: &Arc<TempFiles>,
    ) -> Result<(), Error> {
        if self.bytes < MEMORY_BYTES_MAX {
            self.bytes += message.encoded_len();
            self.first.push(message);
            return Ok(());
        }
        let file = match self.file.take() {
            Some(file) => file,
            None => SpoolFile::create(files).await?,
        };
        self.file = Some(Arc::clone(&file));
        self.rest.push(blocking(move || file.append(&message.encode_to_vec())).await?);
        Ok(())
    }

    pub(super) fn into_stream(self) -> BoxStream<'static, Result<FlightData, Error>> {
        let read = |piece: SpoolPiece| {
            blocking(move || {
                Ok(FlightData::decode(Bytes::from(piece.read()?))
                    .expect("its hash is that of an encoded message"))
            })
        };
        stream::iter(self.first).map(Ok).chain(stream::iter(self.rest).then(read)).boxed()
    }
}

/// Returns the error for a result that was not kept.
pub(super) fn result_unavailable() -> Error {
    Error::new(SqlState("55000"), "the statement has run, but its result is not available")
}

/// Contents of a ticket: the messages of the result, or the id under which they are kept.
#[derive(Clone, PartialEq, Message)]
struct ResultTicket {
    #[prost(message, repeated, tag = "1")]
    messages: Vec<FlightData>,
    #[prost(bytes = "vec", optional, tag = "2")]
    id: Option<Vec<u8>>,
}

impl FinishedResults {
    /// Returns the ticket for a result of this role.
    pub(super) fn issue_ticket(&self, role: String, messages: KeptMessages) -> Bytes {
        let ticket = if messages.bytes <= TICKET_BYTES_MAX {
            ResultTicket { messages: messages.first, id: None }
        } else {
            let id = Uuid::new_v4();
            self.keep_result(KeptResult { id, role, messages });
            ResultTicket { messages: Vec::new(), id: Some(id.as_bytes().to_vec()) }
        };
        let value = ticket.encode_to_vec().into();
        Any { type_url: TICKET_TYPE.to_owned(), value }.encode_to_vec().into()
    }

    /// Returns the result for the value of a ticket.
    pub(super) fn redeem_ticket(&self, role: &str, ticket: Bytes) -> Result<KeptMessages, Error> {
        let ticket = ResultTicket::decode(ticket)
            .map_err(|error| Error::new(SqlState("08P01"), format!("malformed ticket: {error}")))?;
        let Some(id) = ticket.id else {
            return Ok(KeptMessages { first: ticket.messages, ..KeptMessages::default() });
        };
        let kept = self.lock();
        let result = kept.iter().find(|result| id == result.id.as_bytes() && result.role == role);
        result.map(|result| result.messages.clone()).ok_or_else(|| {
            result_unavailable()
                .with_hint("Fetch a large result at once, from the access node that ran it.")
        })
    }

    fn keep_result(&self, result: KeptResult) {
        let id = result.id;
        let mut kept = self.lock();
        let mut bytes =
            result.messages.bytes + kept.iter().map(|result| result.messages.bytes).sum::<usize>();
        while bytes > KEPT_BYTES_MAX
            && let Some(oldest) = kept.pop_front()
        {
            bytes -= oldest.messages.bytes;
        }
        kept.push_back(result);
        let results = self.clone();
        tokio::spawn(async move {
            tokio::time::sleep(KEPT_TIME).await;
            results.lock().retain(|result| result.id != id);
        });
    }

    fn lock(&self) -> MutexGuard<'_, VecDeque<KeptResult>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn messages_beyond_the_memory_come_back_in_order() {
        let sent = [0, 1, 2, 3]
            .map(|byte| FlightData::new().with_data_body(vec![byte; MEMORY_BYTES_MAX / 2]));
        let mut kept = KeptMessages::default();
        let files = Arc::new(TempFiles::new(Arc::default(), None));
        for message in sent.clone() {
            kept.push(message, &files).await.unwrap();
        }
        assert_eq!(kept.rest.len(), 2);
        assert!(kept.into_stream().map(Result::unwrap).collect::<Vec<_>>().await == sent);
    }

    #[tokio::test]
    async fn large_results_belong_to_their_role_and_give_way_to_newer_ones() {
        let results = FinishedResults::default();
        let half = KeptMessages { bytes: KEPT_BYTES_MAX / 2 + 1, ..KeptMessages::default() };
        let issue = || Any::decode(results.issue_ticket("ann".into(), half.clone())).unwrap().value;
        let is_kept = |role, ticket: &Bytes| results.redeem_ticket(role, ticket.clone()).is_ok();
        let first = issue();
        assert!(is_kept("ann", &first) && !is_kept("bob", &first));
        let second = issue();
        assert!(is_kept("ann", &second) && !is_kept("ann", &first));
    }
}
