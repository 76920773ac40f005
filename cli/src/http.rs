//! The HTTP port of a node: health, metrics, and on an access node the web console and the endpoints for collectors.

pub(crate) mod collectors;
mod connections;
pub(crate) mod console;
mod origin;

use std::{
    convert::Infallible,
    fmt,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use axum::{Json, Router, extract::State, http::StatusCode, routing::get};
use futures::future::BoxFuture;
use hypertide_proto::tls::Incoming;
use metrics_exporter_prometheus::{BuildError, PrometheusBuilder, PrometheusHandle};
use serde_json::{Value, json};
use tokio::sync::watch;

use self::connections::{ConnectionLimits, serve_connections};
use crate::gauges;

/// Time limit for reading the state of a node, which a stalled disk can block.
const GAUGES_TIMEOUT: Duration = Duration::from_secs(5);
/// Time for which the samples of histograms are kept before they are counted in their buckets.
const UPKEEP_INTERVAL: Duration = Duration::from_secs(5);
/// Upper bounds of the histogram buckets for durations, in seconds.
const SECONDS: [f64; 14] =
    [0.001, 0.0025, 0.005, 0.01, 0.025, 0.05, 0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 30.0];

/// State of a node as reported by `/health`.
pub(crate) struct Health {
    name: String,
    role: &'static str,
    ready: AtomicBool,
    probe: OnceLock<Probe>,
}

/// Asks whether a node that has started can answer statements now.
pub(crate) type Probe = Box<dyn Fn() -> BoxFuture<'static, bool> + Send + Sync>;

impl fmt::Debug for Health {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Health").field("name", &self.name).finish_non_exhaustive()
    }
}

impl Health {
    /// Creates the state of a node that does not serve yet.
    pub(crate) fn new(name: String, role: &'static str) -> Arc<Self> {
        Arc::new(Self { name, role, ready: AtomicBool::new(false), probe: OnceLock::new() })
    }

    /// Sets the question that decides once the node has started.
    pub(crate) fn set_probe(&self, probe: Probe) {
        // A second probe would ask the same node.
        drop(self.probe.set(probe));
    }

    /// Sets whether the node serves.
    pub(crate) fn set_ready(&self, ready: bool) {
        self.ready.store(ready, Ordering::Release);
    }

    async fn ready(&self) -> bool {
        self.ready.load(Ordering::Acquire)
            && match self.probe.get() {
                Some(probe) => probe().await,
                None => true,
            }
    }
}

/// Callback that updates the gauges of a node, called before each response to `/metrics`. It returns further lines for the response.
pub(crate) type ReadGauges = Arc<dyn Fn() -> String + Send + Sync>;

/// The things that a node serves over HTTP.
pub(crate) struct HttpContent {
    pub(crate) health: Arc<Health>,
    pub(crate) gauges: ReadGauges,
    /// Routes of the console and for collectors; a data node has none.
    pub(crate) console: Router,
}

/// Serves `/health` (200 if the node can answer statements, else 503), `/metrics` and the console until `shutdown` turns true.
pub(crate) async fn serve(
    incoming: Incoming,
    HttpContent { health, gauges, console }: HttpContent,
    shutdown: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let metrics = recorder()?;
    let upkeep = drain_histograms(metrics.clone());
    let router = Router::new().route("/health", get(answer_health)).with_state(health).route(
        "/metrics",
        get(async move || {
            // The callback may wait for locks that writers hold, so it needs a thread that may block.
            let read =
                tokio::task::spawn_blocking(move || gauges() + gauges::render_process().as_str());
            match tokio::time::timeout(GAUGES_TIMEOUT, read).await {
                Ok(Ok(lines)) => Ok(metrics.render() + lines.as_str()),
                Ok(Err(error)) => Err((StatusCode::INTERNAL_SERVER_ERROR, error.to_string())),
                Err(_) => {
                    let message = "timed out reading the state of the node".to_owned();
                    Err((StatusCode::SERVICE_UNAVAILABLE, message))
                }
            }
        }),
    );
    let router = router.merge(console);
    tokio::select! {
        () = serve_connections(incoming, router, ConnectionLimits::OF_NODE, shutdown) => Ok(()),
        never = upkeep => match never {},
    }
}

/// Keeps the memory of metrics bounded. The recorder would otherwise hold every sample until somebody reads `/metrics`.
async fn drain_histograms(metrics: PrometheusHandle) -> Infallible {
    loop {
        tokio::time::sleep(UPKEEP_INTERVAL).await;
        metrics.run_upkeep();
    }
}

async fn answer_health(State(health): State<Arc<Health>>) -> (StatusCode, Json<Value>) {
    let ready = health.ready().await;
    let status = if ready { StatusCode::OK } else { StatusCode::SERVICE_UNAVAILABLE };
    // Clients of InfluxDB read this word.
    let word = if ready { "pass" } else { "fail" };
    (
        status,
        Json(json!({ "status": word, "name": health.name, "role": health.role, "ready": ready })),
    )
}

/// Returns the metrics recorder of the process, which the nodes of `hypertide dev` share.
fn recorder() -> anyhow::Result<PrometheusHandle> {
    static RECORDER: OnceLock<Result<PrometheusHandle, String>> = OnceLock::new();
    let install = || {
        let builder = PrometheusBuilder::new().set_buckets(&SECONDS)?;
        let handle = builder.install_recorder()?;
        gauges::describe();
        hypertide_query::describe_metrics();
        Ok(handle)
    };
    let installed = RECORDER.get_or_init(|| install().map_err(|e: BuildError| e.to_string()));
    installed.clone().map_err(|error| anyhow::anyhow!("start metrics: {error}"))
}
