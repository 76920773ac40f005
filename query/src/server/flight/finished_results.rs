//! Results of statements that ran in GetFlightInfo, until DoGet fetches them.
//!
//! A small result travels in its ticket, so that any access node can return it. A large one would exceed the message size
//! that clients accept, and stays on this node for a short time.

use std::{
    collections::VecDeque,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
    time::Duration,
};

use arrow_flight::{FlightData, sql::Any};
use bytes::Bytes;
use prost::Message;
use uuid::Uuid;

use crate::{Error, SqlState};

/// Type of the tickets in their `Any` message.
pub(super) const TICKET_TYPE: &str = "type.googleapis.com/hypertide.ResultTicket";
/// Greatest size of a result in a ticket.
const TICKET_BYTES_MAX: usize = 1 << 20;
/// Size of the kept results above which a new one evicts the oldest.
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
    messages: Vec<FlightData>,
    bytes: usize,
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
    pub(super) fn issue_ticket(&self, role: String, messages: Vec<FlightData>) -> Bytes {
        let bytes = messages.iter().map(Message::encoded_len).sum();
        let ticket = if bytes <= TICKET_BYTES_MAX {
            ResultTicket { messages, id: None }
        } else {
            let id = Uuid::new_v4();
            self.keep_result(KeptResult { id, role, messages, bytes });
            ResultTicket { messages: Vec::new(), id: Some(id.as_bytes().to_vec()) }
        };
        let value = ticket.encode_to_vec().into();
        Any { type_url: TICKET_TYPE.to_owned(), value }.encode_to_vec().into()
    }

    /// Returns the result for the value of a ticket.
    pub(super) fn redeem_ticket(
        &self,
        role: &str,
        ticket: Bytes,
    ) -> Result<Vec<FlightData>, Error> {
        let ticket = ResultTicket::decode(ticket)
            .map_err(|error| Error::new(SqlState("08P01"), format!("malformed ticket: {error}")))?;
        let Some(id) = ticket.id else { return Ok(ticket.messages) };
        let kept = self.lock();
        let result = kept.iter().find(|result| id == result.id.as_bytes() && result.role == role);
        result.map(|result| result.messages.clone()).ok_or_else(|| {
            Error::new(SqlState("55000"), "the statement has run, but its result is not available")
                .with_hint("Fetch a large result at once, from the access node that ran it.")
        })
    }

    fn keep_result(&self, result: KeptResult) {
        let id = result.id;
        let mut kept = self.lock();
        let mut bytes = result.bytes + kept.iter().map(|result| result.bytes).sum::<usize>();
        while bytes > KEPT_BYTES_MAX
            && let Some(oldest) = kept.pop_front()
        {
            bytes -= oldest.bytes;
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
    async fn large_results_belong_to_their_role_and_give_way_to_newer_ones() {
        let results = FinishedResults::default();
        let message = FlightData::new().with_data_body(vec![0; TICKET_BYTES_MAX]);
        let half = vec![message; KEPT_BYTES_MAX / TICKET_BYTES_MAX / 2];
        let issue = || Any::decode(results.issue_ticket("ann".into(), half.clone())).unwrap().value;
        let is_kept = |role, ticket: &Bytes| results.redeem_ticket(role, ticket.clone()).is_ok();
        let first = issue();
        assert!(is_kept("ann", &first) && !is_kept("bob", &first));
        let second = issue();
        assert!(is_kept("ann", &second) && !is_kept("ann", &first));
    }
}
