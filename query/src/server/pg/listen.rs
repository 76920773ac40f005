//! Accepts connections, each in a task of its own, until the server stops.

use std::{collections::VecDeque, io, sync::Arc, time::Duration};

use futures::future::BoxFuture;
use hypertide_engine::Engine;
use hypertide_proto::tls::Identity;
use hypertide_runtime::Error;
use tokio::{
    net::{TcpListener, TcpStream},
    sync::{Semaphore, watch},
    task::JoinSet,
    time::{sleep, timeout},
};
use tokio_util::sync::CancellationToken;

use super::{
    connection::stopped,
    encryption::ALPN,
    startup::{self, Endpoint},
};
use crate::server::login::Logins;

/// Greatest number of connections, including those that are starting, end or only cancel; sessions have a limit of
/// their own.
const CONNECTIONS_MAX: usize = 800;
/// Greatest number of connections that have not logged in yet.
const STARTUPS_MAX: usize = 200;
/// Time limit for running statements when the server stops.
const DRAIN_MAX: Duration = Duration::from_secs(5);
/// Pause after the system refused to accept a connection, for example for lack of file descriptors.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Serves the PostgreSQL protocol until `shutdown` is true. With an identity the cluster is secured: clients need
/// passwords or certificates, and encryption unless they run on the same machine.
///
/// Idle sessions are then closed with an error; running statements get five seconds to end.
pub fn serve_pg(
    listener: TcpListener,
    engine: Arc<Engine>,
    identity: Option<Arc<Identity>>,
    shutdown: watch::Receiver<bool>,
) -> BoxFuture<'static, Result<(), Error>> {
    // The body of a public `async fn` is compiled again in every crate that polls it.
    Box::pin(accept_clients(listener, engine, identity, shutdown))
}

async fn accept_clients(
    listener: TcpListener,
    engine: Arc<Engine>,
    identity: Option<Arc<Identity>>,
    mut shutdown: watch::Receiver<bool>,
) -> Result<(), Error> {
    let threads = Arc::clone(&engine.sessions);
    let tls = identity.as_ref().map(|identity| identity.public_server(&[ALPN]));
    let endpoint = Arc::new(Endpoint { logins: Logins::new(engine, identity.as_ref()), tls });
    let room = Arc::new(Semaphore::new(CONNECTIONS_MAX));
    let mut startups = Startups::default();
    let mut tasks = JoinSet::new();
    loop {
        while let Some(ended) = tasks.try_join_next() {
            log_panic(ended);
        }
        let stream = tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => stream,
                Err(error) => {
                    wait_for_room(&error).await;
                    continue;
                }
            },
            () = stopped(&mut shutdown) => break,
        };
        // Beyond the limit, connections are closed without an error message.
        let Ok(place) = Arc::clone(&room).try_acquire_owned() else { continue };
        let (endpoint, shutdown) = (Arc::clone(&endpoint), shutdown.clone());
        let startup = startups.begin();
        let serving = async move {
            let _place = place;
            serve_one(stream, &endpoint, startup, shutdown).await;
        };
        tasks.spawn_on(serving, threads.handle());
    }
    drop(listener);
    drain(tasks).await;
    Ok(())
}

/// Startups in their order. One more than [`STARTUPS_MAX`] ends the oldest, so that idle strangers cannot keep others
/// out.
#[derive(Debug, Default)]
struct Startups(VecDeque<CancellationToken>);

impl Startups {
    /// Adds a startup. Its token is cancelled when it ends, by itself or by this queue.
    fn begin(&mut self) -> CancellationToken {
        if self.0.len() >= STARTUPS_MAX {
            self.0.retain(|startup| !startup.is_cancelled());
        }
        if self.0.len() >= STARTUPS_MAX
            && let Some(oldest) = self.0.pop_front()
        {
            oldest.cancel();
        }
        let startup = CancellationToken::new();
        self.0.push_back(startup.clone());
        startup
    }
}

async fn serve_one(
    stream: TcpStream,
    endpoint: &Endpoint,
    startup: CancellationToken,
    mut shutdown: watch::Receiver<bool>,
) {
    // Registers the socket with the threads of the sessions. Otherwise each packet would wake a thread of the node first.
    let stream = match stream.into_std().and_then(TcpStream::from_std) {
        Ok(stream) => stream,
        Err(error) => {
            tracing::warn!(%error, "could not register a connection");
            return startup.cancel();
        }
    };
    hypertide_proto::tls::set_socket_options(&stream);
    let connection = tokio::select! {
        connection = startup::begin(stream, endpoint) => connection,
        () = startup.cancelled() => None,
        () = stopped(&mut shutdown) => None,
    };
    startup.cancel();
    if let Some(connection) = connection {
        connection.run(shutdown).await;
    }
}

async fn wait_for_room(error: &io::Error) {
    tracing::warn!(%error, "could not accept a connection");
    sleep(ACCEPT_PAUSE).await;
}

async fn drain(mut tasks: JoinSet<()>) {
    let all = async {
        while let Some(ended) = tasks.join_next().await {
            log_panic(ended);
        }
    };
    if timeout(DRAIN_MAX, all).await.is_err() {
        tracing::info!(sessions = tasks.len(), "terminating sessions that are still running");
        tasks.shutdown().await;
    }
}

fn log_panic(ended: Result<(), tokio::task::JoinError>) {
    if let Err(error) = ended
        && error.is_panic()
    {
        tracing::error!(%error, "a session panicked");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_startup_too_many_ends_the_oldest_that_still_runs() {
        let mut startups = Startups::default();
        let all: Vec<CancellationToken> = (0..STARTUPS_MAX).map(|_| startups.begin()).collect();
        all[0].cancel();
        startups.begin();
        assert!(!all[1].is_cancelled(), "the first has ended by itself");
        startups.begin();
        assert!(all[1].is_cancelled() && !all[2].is_cancelled());
    }
}
