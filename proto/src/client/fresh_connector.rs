//! Keeps the outcome of an old attempt to connect from a later call.
//!
//! When a call is cancelled while its channel connects, tonic leaves the attempt for the next call. That one would fail
//! with "connection refused" however long the node has been back.

use std::{
    future::poll_fn,
    task::{Context, Poll},
    time::{Duration, Instant},
};

use tonic::codegen::{BoxFuture, Service, StdError, http::Uri};

/// An outcome that lay unread for longer had no call waiting for it.
const OUTCOME_AGE_MAX: Duration = Duration::from_millis(200);

/// A connector that tries again if nobody waited for its attempt.
#[derive(Debug)]
pub(super) struct FreshConnector<C>(pub(super) C);

impl<C> Service<Uri> for FreshConnector<C>
where
    C: Service<Uri, Response: Send, Error: Into<StdError>, Future: Send> + Clone + Send + 'static,
{
    type Response = C::Response;
    type Error = StdError;
    type Future = BoxFuture<C::Response, StdError>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), StdError>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        let mut connector = self.0.clone();
        Box::pin(async move {
            loop {
                poll_fn(|context| connector.poll_ready(context).map_err(Into::<StdError>::into))
                    .await?;
                let attempt = connector.call(uri.clone());
                let timed = async move { (attempt.await.map_err(Into::into), Instant::now()) };
                let (outcome, ended) = tokio::spawn(timed).await?;
                if ended.elapsed() <= OUTCOME_AGE_MAX {
                    return outcome;
                }
            }
        })
    }
}

#[cfg(test)]
mod tests {
    use hyper_util::client::legacy::connect::HttpConnector;
    use tokio::{net::TcpSocket, runtime::Handle, task::yield_now};

    use super::*;

    #[tokio::test]
    async fn a_refusal_that_nobody_waited_for_does_not_fail_the_next_call() {
        let socket = TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let uri: Uri = format!("http://{}", socket.local_addr().unwrap()).parse().unwrap();
        let mut connector = FreshConnector(HttpConnector::new());
        assert!(connector.call(uri.clone()).await.is_err());

        let mut abandoned = connector.call(uri);
        assert!(futures::poll!(&mut abandoned).is_pending());
        while Handle::current().metrics().num_alive_tasks() > 0 {
            yield_now().await;
        }
        let _listener = socket.listen(1).unwrap();
        let refused = Instant::now();
        while refused.elapsed() <= OUTCOME_AGE_MAX {
            yield_now().await;
        }
        abandoned.await.unwrap();
    }
}
