//! The channel from a running fragment to its gRPC response.
//!
//! Messages travel in groups. A short answer is a single group, so that its headers, rows and end leave in one write.

use std::{
    pin::Pin,
    task::{Context, Poll, ready},
    vec,
};

use futures::Stream;
use hypertide_proto::{
    error::{Code, RpcError},
    wire::query::{ExecuteReply, FragmentMetrics},
};
use tokio::{runtime::Handle, sync::mpsc, task::AbortHandle};
use tonic::Status;

/// Groups of messages that a fragment may be ahead of its reader.
const GROUPS_AHEAD: usize = 8;
/// Size from which the collected messages are sent, in bytes.
const GROUP_BYTES: usize = 64 << 10;

type ReplyGroup = Result<Vec<ExecuteReply>, RpcError>;

/// The side of the fragment.
pub(super) struct ReplySender {
    groups: mpsc::Sender<ReplyGroup>,
    held: Vec<ExecuteReply>,
    held_bytes: usize,
}

impl ReplySender {
    /// Adds a message. The last one always waits for the metrics: a reader with enough rows would not read another one.
    pub(super) async fn send(&mut self, reply: ExecuteReply) {
        if self.held_bytes >= GROUP_BYTES {
            let group = std::mem::take(&mut self.held);
            self.held_bytes = 0;
            // An error means that the reader is gone, which aborts the fragment.
            let _ = self.groups.send(Ok(group)).await;
        }
        self.held_bytes += reply.header.len() + reply.body.len();
        self.held.push(reply);
    }

    /// Ends the answer with its metrics or its error.
    pub(super) async fn finish(&mut self, outcome: Result<FragmentMetrics, RpcError>) {
        let group = outcome.map(|metrics| {
            let last = self.held.pop().unwrap_or_default();
            self.held.push(ExecuteReply { metrics: Some(metrics), ..last });
            std::mem::take(&mut self.held)
        });
        // An error means that the reader is gone.
        let _ = self.groups.send(group).await;
    }
}

/// Result messages of a running fragment; dropping the stream aborts the fragment.
#[derive(Debug)]
pub struct ReplyStream {
    groups: mpsc::Receiver<ReplyGroup>,
    current: vec::IntoIter<ExecuteReply>,
    has_ended: bool,
    task: AbortHandle,
}

impl ReplyStream {
    /// Starts a fragment on these threads, and waits for its first messages.
    pub(super) async fn start<F: Future<Output = ()> + Send + 'static>(
        threads: &Handle,
        fragment: impl FnOnce(ReplySender) -> F,
    ) -> Result<Self, RpcError> {
        let (sender, groups) = mpsc::channel(GROUPS_AHEAD);
        let task = threads.spawn(fragment(ReplySender {
            groups: sender,
            held: Vec::new(),
            held_bytes: 0,
        }));
        let task = task.abort_handle();
        let mut replies = Self { groups, current: Vec::new().into_iter(), has_ended: false, task };
        replies.current =
            replies.groups.recv().await.unwrap_or_else(|| Err(ended_early()))?.into_iter();
        Ok(replies)
    }
}

impl Stream for ReplyStream {
    type Item = Result<ExecuteReply, Status>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        while !self.has_ended {
            if let Some(reply) = self.current.next() {
                self.has_ended = reply.metrics.as_ref().is_some_and(|own| !own.keeps_shares);
                return Poll::Ready(Some(Ok(reply)));
            }
            match ready!(self.groups.poll_recv(cx)).unwrap_or_else(|| Err(ended_early())) {
                Ok(group) => self.current = group.into_iter(),
                Err(error) => {
                    self.has_ended = true;
                    return Poll::Ready(Some(Err(error.into())));
                }
            }
        }
        Poll::Ready(None)
    }
}

impl Drop for ReplyStream {
    fn drop(&mut self) {
        self.task.abort();
    }
}

/// The error for a task that panicked or was stopped. Without it, the reader would take the rows so far for all.
fn ended_early() -> RpcError {
    RpcError::new(Code::Internal, "the fragment ended before its last message")
}

#[cfg(test)]
mod tests {
    use futures::TryStreamExt as _;

    use super::*;

    /// Returns the answer of a fragment that sends `count` large messages.
    async fn answer(count: u8, finishes: bool) -> Result<Vec<ExecuteReply>, Status> {
        let fragment = move |mut sender: ReplySender| async move {
            for number in 0..count {
                let body = vec![number; GROUP_BYTES / 3].into();
                sender.send(ExecuteReply { body, ..ExecuteReply::default() }).await;
            }
            if finishes {
                sender.finish(Ok(FragmentMetrics::default())).await;
            }
        };
        ReplyStream::start(&Handle::current(), fragment).await?.try_collect().await
    }

    #[tokio::test]
    async fn all_messages_arrive_in_order_and_the_last_has_the_metrics() {
        for count in [1, 4, 5, 100] {
            let replies = answer(count, true).await.unwrap();
            assert!(replies.iter().map(|reply| reply.body[0]).eq(0..count));
            let with_metrics = replies.iter().position(|reply| reply.metrics.is_some());
            assert_eq!(with_metrics, Some(replies.len() - 1));
        }
    }

    #[tokio::test]
    async fn a_fragment_that_ends_without_its_metrics_has_failed() {
        for count in [0, 1, 100] {
            assert!(answer(count, false).await.is_err(), "{count} messages");
        }
    }
}
