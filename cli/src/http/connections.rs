//! The connections of the HTTP port, limited in number and in time because they share the node's file descriptors.

use std::{collections::VecDeque, pin::pin, time::Duration};

use axum::Router;
use hyper::{
    Request,
    server::conn::http1,
    service::{Service as _, service_fn},
};
use hyper_util::{
    rt::{TokioIo, TokioTimer},
    service::TowerToHyperService,
};
use hypertide_proto::tls::{Incoming, ServerStream};
use tokio::{
    sync::watch,
    task::{AbortHandle, JoinSet},
};

use crate::serve::stopping;

/// Limits of the HTTP port.
#[derive(Clone, Copy, Debug)]
pub(super) struct ConnectionLimits {
    /// Time for the headers of a request, from the start of the connection or the last response.
    header_timeout: Duration,
    /// Number of connections. One more ends the oldest that waits for no answer, so that idle ones keep nobody out.
    connections_max: usize,
}

impl ConnectionLimits {
    pub(super) const OF_NODE: Self =
        Self { header_timeout: Duration::from_secs(30), connections_max: 256 };
}

/// A connection's task, and a channel of which each running request holds a receiver.
struct OpenConnection {
    task: AbortHandle,
    requests: watch::Sender<()>,
}

/// Serves until `shutdown` turns true and the running requests are answered. Each request has its `Caller` as an extension.
pub(super) async fn serve_connections(
    mut incoming: Incoming,
    router: Router,
    limits: ConnectionLimits,
    shutdown: watch::Receiver<bool>,
) {
    let mut tasks = JoinSet::new();
    let mut open: VecDeque<OpenConnection> = VecDeque::new();
    loop {
        let stream = tokio::select! {
            stream = incoming.accept() => stream,
            Some(_) = tasks.join_next() => continue,
            () = stopping(shutdown.clone()) => break,
        };
        open.retain(|connection| !connection.task.is_finished());
        if open.len() >= limits.connections_max {
            let idle = open.iter().position(|connection| connection.requests.is_closed());
            let Some(idle) = idle.and_then(|at| open.remove(at)) else {
                tracing::debug!("closing a new HTTP connection: all others wait for answers");
                continue;
            };
            idle.task.abort();
        }
        let requests = watch::Sender::new(());
        let served =
            serve_requests(stream, router.clone(), requests.clone(), limits, shutdown.clone());
        open.push_back(OpenConnection { task: tasks.spawn(served), requests });
    }
    drop(incoming);
    while tasks.join_next().await.is_some() {}
}

async fn serve_requests(
    stream: ServerStream,
    router: Router,
    requests: watch::Sender<()>,
    limits: ConnectionLimits,
    shutdown: watch::Receiver<bool>,
) {
    let caller = stream.caller().clone();
    let router = TowerToHyperService::new(router);
    let service = service_fn(move |mut request: Request<hyper::body::Incoming>| {
        request.extensions_mut().insert(caller.clone());
        let running = requests.subscribe();
        let response = router.call(request);
        async move {
            let _running = running;
            response.await
        }
    });
    let mut builder = http1::Builder::new();
    builder.timer(TokioTimer::new()).header_read_timeout(limits.header_timeout);
    let mut connection = pin!(builder.serve_connection(TokioIo::new(stream), service));
    let ended = tokio::select! {
        ended = connection.as_mut() => ended,
        () = stopping(shutdown) => {
            connection.as_mut().graceful_shutdown();
            connection.await
        }
    };
    if let Err(error) = ended {
        tracing::debug!(%error, "an HTTP connection has failed");
    }
}

#[cfg(test)]
mod tests {
    use std::{net::SocketAddr, sync::Arc};

    use axum::routing::get;
    use tokio::{
        io::{AsyncReadExt as _, AsyncWriteExt as _},
        net::{TcpListener, TcpStream},
        sync::Barrier,
    };

    use super::*;

    async fn start(router: Router, header_timeout: Duration) -> (SocketAddr, watch::Sender<bool>) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (stop, shutdown) = watch::channel(false);
        let limits = ConnectionLimits { header_timeout, connections_max: 2 };
        tokio::spawn(serve_connections(Incoming::new(listener, None), router, limits, shutdown));
        (address, stop)
    }

    async fn send(address: SocketAddr, text: &str) -> TcpStream {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        stream
    }

    async fn read_to_end(mut stream: TcpStream) -> String {
        let mut text = String::new();
        let read = tokio::time::timeout(Duration::from_secs(60), stream.read_to_string(&mut text));
        read.await.expect("the server closes the connection").unwrap();
        text
    }

    #[tokio::test]
    async fn a_connection_without_a_whole_request_ends() {
        let (address, _stop) = start(Router::new(), Duration::from_millis(200)).await;
        for text in ["", "GET / HTTP/1.1\r\nHo"] {
            assert_eq!(read_to_end(send(address, text).await).await, "");
        }
    }

    #[tokio::test]
    async fn a_connection_too_many_ends_an_idle_one_but_no_request() {
        let step = Arc::new(Barrier::new(2));
        let own = Arc::clone(&step);
        let slow = get(move || async move {
            own.wait().await;
            own.wait().await;
        });
        let (address, _stop) =
            start(Router::new().route("/", slow), Duration::from_secs(600)).await;
        let waiting = send(address, "GET / HTTP/1.0\r\n\r\n").await;
        step.wait().await;
        let idle = send(address, "").await;
        let third = send(address, "GET /other HTTP/1.0\r\n\r\n").await;
        assert!(read_to_end(third).await.starts_with("HTTP/1.0 404"));
        assert_eq!(read_to_end(idle).await, "");
        step.wait().await;
        assert!(read_to_end(waiting).await.starts_with("HTTP/1.0 200"));
    }
}
