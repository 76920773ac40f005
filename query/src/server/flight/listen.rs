//! The gRPC server of Flight SQL, its limits and its shutdown.

use std::{io, sync::Arc, time::Duration};

use arrow_flight::flight_service_server::FlightServiceServer;
use futures::future::BoxFuture;
use hypertide_proto::{
    client::FRAME_BYTES_MAX,
    tls::{Identity, Incoming},
};
use hypertide_runtime::{Error, SqlState};
use tokio::{net::TcpListener, sync::watch, time::sleep};
use tonic::transport::Server;

use super::{
    get_schema::SchemaService,
    login::{CallLogins, LoggedIn},
    service::FlightService,
    upload::Uploads,
};
use crate::server::collectors::{CollectorEndpoints, ExportService};

/// Greatest size of a message in either direction: clients send a record batch as one message.
pub(super) const MESSAGE_BYTES_MAX: usize = 64 << 20;
/// Application protocol of gRPC.
const ALPN: &[u8] = b"h2";
/// Greatest number of concurrent calls on a connection.
const STREAMS_MAX: u32 = 256;
/// HTTP/2 flow-control windows: bytes that a client may send ahead, per call and per connection.
const STREAM_WINDOW_BYTES: u32 = 4 << 20;
const CONNECTION_WINDOW_BYTES: u32 = 16 << 20;
/// Interval between keepalive pings on an idle connection, and the time limit for the response.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(30);
const KEEPALIVE_TIMEOUT: Duration = Duration::from_secs(20);
/// Time limit for running calls when the server stops.
const DRAIN_MAX: Duration = Duration::from_secs(5);

/// Serves Arrow Flight SQL and OTLP until `shutdown` is true; running calls then get five seconds to end. With an identity the
/// cluster is secured: connections are encrypted, and each call needs a login.
pub fn serve_flight(
    listener: TcpListener,
    collectors: Arc<CollectorEndpoints>,
    identity: Option<Arc<Identity>>,
    shutdown: watch::Receiver<bool>,
) -> BoxFuture<'static, Result<(), Error>> {
    // The body of a public `async fn` is compiled again in every crate that polls it.
    Box::pin(accept_clients(listener, collectors, identity, shutdown))
}

async fn accept_clients(
    listener: TcpListener,
    collectors: Arc<CollectorEndpoints>,
    identity: Option<Arc<Identity>>,
    shutdown: watch::Receiver<bool>,
) -> Result<(), Error> {
    let engine = Arc::clone(&collectors.engine);
    let threads = Arc::clone(&engine.sessions);
    let logins = Arc::new(CallLogins::new(Arc::clone(&engine), identity.as_ref()));
    let tls = identity.as_ref().map(|identity| identity.public_server(&[ALPN]));
    let service = FlightServiceServer::new(SchemaService(FlightService::new(engine)))
        .max_decoding_message_size(MESSAGE_BYTES_MAX)
        .max_encoding_message_size(MESSAGE_BYTES_MAX);
    let service = LoggedIn { service: Uploads(service), logins };
    let incoming = Incoming::new(listener, tls);
    let serving = Server::builder()
        .initial_stream_window_size(STREAM_WINDOW_BYTES)
        .initial_connection_window_size(CONNECTION_WINDOW_BYTES)
        .max_frame_size(FRAME_BYTES_MAX)
        .max_concurrent_streams(STREAMS_MAX)
        .http2_keepalive_interval(Some(KEEPALIVE_INTERVAL))
        .http2_keepalive_timeout(Some(KEEPALIVE_TIMEOUT))
        .add_service(service)
        .add_service(ExportService(collectors))
        .serve_with_incoming_shutdown(incoming, stopped(shutdown.clone()));
    tokio::select! {
        served = threads.run(serving) => {
            served.and_then(|served| served.map_err(io::Error::other)).map_err(|error| {
                Error::new(SqlState("58030"), format!("serve Flight SQL: {error}"))
            })
        }
        () = async { stopped(shutdown).await; sleep(DRAIN_MAX).await } => Ok(()),
    }
}

async fn stopped(mut shutdown: watch::Receiver<bool>) {
    // An error means that the sender is gone and cannot stop the server: keep serving.
    if shutdown.wait_for(|stop| *stop).await.is_err() {
        std::future::pending().await
    }
}
