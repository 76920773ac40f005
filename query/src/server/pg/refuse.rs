//! Refuses connections while the access node cannot serve SQL yet.

use std::{sync::Arc, time::Duration};

use datafusion::execution::memory_pool::{MemoryPool, UnboundedMemoryPool};
use hypertide_proto::tls::{Identity, TlsServer};
use hypertide_runtime::{Error, SqlState, backends::Backends};
use tokio::{
    io::split,
    net::{TcpListener, TcpStream},
    time::{sleep, timeout},
};

use super::{
    backend::Writer,
    connection::{Stop, say_fatal},
    encryption::{ALPN, OpenedStream, open},
    frontend::Reader,
    startup::{STARTUP_MAX, receive},
};

/// Pause after the system failed to accept a connection.
const ACCEPT_PAUSE: Duration = Duration::from_millis(50);

/// Answers every connection with SQLSTATE 57P03 and the reason, until the future is dropped.
///
/// Without an answer a client would wait for as long as the node does, and never try the next host of its list. On a
/// secured node the answer is encrypted if the client wants that.
pub async fn refuse_pg(
    listener: &TcpListener,
    identity: Option<&Arc<Identity>>,
    reason: impl Fn() -> &'static str,
) {
    let tls = identity.map(|identity| identity.public_server(&[ALPN]));
    loop {
        match listener.accept().await {
            Ok((stream, _)) => {
                let error = Error::new(SqlState("57P03"), "the database system is starting up");
                drop(tokio::spawn(refuse(stream, tls.clone(), error.with_detail(reason()))));
            }
            Err(error) => {
                tracing::warn!(%error, "could not accept a connection");
                sleep(ACCEPT_PAUSE).await;
            }
        }
    }
}

async fn refuse(stream: TcpStream, tls: Option<TlsServer>, error: Error) {
    // Startup packets are too small to be charged to a pool.
    let uncharged: Arc<dyn MemoryPool> = Arc::new(UnboundedMemoryPool::default());
    let refusing = async {
        let Ok(OpenedStream { stream, received }) = open(stream, tls.as_ref()).await else {
            return;
        };
        let (reader, writer) = split(stream);
        let (mut reader, mut writer) =
            (Reader::new(reader, received, &uncharged), Writer::new(writer));
        // No session runs, so a cancel request finds none.
        match receive(&mut reader, &Backends::default()).await {
            Ok(None) | Err(Stop::Gone) => {}
            _ => drop(say_fatal(&mut writer, &error).await),
        }
        writer.close().await;
    };
    drop(timeout(STARTUP_MAX, refusing).await);
}
