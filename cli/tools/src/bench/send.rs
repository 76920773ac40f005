//! `bench send`: measures the ingest rate through line protocol or remote write.

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http_body_util::{BodyExt as _, Full, Limited};
use hyper::{Request, Uri, header};
use hyper_util::{
    client::legacy::{Client, connect::HttpConnector},
    rt::TokioExecutor,
};
use hypertide_ingest::remote_read::{ReadSeries, encode_write};

use super::{
    cpu::{Generator, METRICS, Row, Shape, TAGS},
    load::metrics_per_second,
};
use crate::load::Loaded;

const ANSWER_TIMEOUT: Duration = Duration::from_secs(90);
const ANSWER_BYTES_MAX: usize = 1 << 20;

/// Options of the verb.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[arg(
        value_name = "URL",
        help = "The endpoint, such as http://127.0.0.1:5480/write?db=bench. A path that ends in /api/v1/write gets remote write, any other line protocol"
    )]
    endpoint: Uri,
    #[command(flatten)]
    shape: Shape,
    /// Rows in each request.
    #[arg(long, default_value_t = 1000, value_parser = clap::value_parser!(u32).range(1..))]
    batch: u32,
    /// Number of simultaneous requests.
    #[arg(long, default_value_t = 4, value_parser = clap::value_parser!(u16).range(1..))]
    clients: u16,
}

/// Sends the rows, and prints the rate. A request that fails is not repeated.
pub(crate) async fn run(args: Args) -> anyhow::Result<()> {
    ensure!(args.endpoint.scheme_str() == Some("http"), "the URL must begin with http://");
    let requests = encode_requests(&args)?;
    let mut connector = HttpConnector::new();
    connector.set_nodelay(true);
    let client = &Client::builder(TokioExecutor::new()).build(connector);
    let post = async |request| {
        let (head, body) = client.request(request).await.context("send a request")?.into_parts();
        let body = Limited::new(body, ANSWER_BYTES_MAX).collect().await;
        let body = body.map_err(anyhow::Error::from_boxed)?.to_bytes();
        ensure!(
            head.status.is_success(),
            "the server answered {}: {}",
            head.status,
            String::from_utf8_lossy(&body)
        );
        Ok(())
    };
    let start = Instant::now();
    stream::iter(requests)
        .map(|request| tokio::time::timeout(ANSWER_TIMEOUT, post(request)))
        .buffer_unordered(args.clients.into())
        .map(|answer| answer.context("wait for an answer")?)
        .try_collect::<()>()
        .await?;
    let loaded = Loaded { rows: args.shape.rows, elapsed: start.elapsed() };
    say!("{loaded}, {}", metrics_per_second(&loaded));
    Ok(())
}

fn encode_requests(args: &Args) -> anyhow::Result<Vec<Request<Full<Bytes>>>> {
    let mut rows = Generator::new(&args.shape);
    let encode_next = |_| {
        let request = Request::post(&args.endpoint);
        if !args.endpoint.path().ends_with("/api/v1/write") {
            let lines = (0..args.batch).map_while(|_| rows.next_row().map(line_of));
            return Ok(request.body(String::from_iter(lines).into())?);
        }
        let series = (0..args.batch).map_while(|_| rows.next_row().map(series_of)).flatten();
        Ok(request
            .header(header::CONTENT_TYPE, "application/x-protobuf")
            .header(header::CONTENT_ENCODING, "snappy")
            .body(encode_write(&Vec::from_iter(series))?.into())?)
    };
    (0..args.shape.rows.div_ceil(args.batch.into())).map(encode_next).collect()
}

/// No generated tag needs an escape.
fn line_of(row: Row<'_>) -> String {
    let tags = TAGS.iter().zip(row.tags).map(|(key, value)| format!(",{key}={value}"));
    let fields = METRICS.iter().zip(row.metrics).map(|(key, value)| format!("{key}={value}"));
    format!(
        "cpu{} {} {}000\n",
        String::from_iter(tags),
        Vec::from_iter(fields).join(","),
        row.time.timestamp_micros()
    )
}

fn series_of(row: Row<'_>) -> Vec<ReadSeries> {
    let series = METRICS.iter().zip(row.metrics).map(|(name, value)| {
        let mut labels = vec![("__name__".to_owned(), format!("cpu_{name}"))];
        labels.extend(TAGS.into_iter().map(str::to_owned).zip(row.tags.clone()));
        labels.sort();
        ReadSeries {
            labels,
            samples: vec![(row.time.timestamp_millis(), Some(value))],
            histograms: Vec::new(),
        }
    });
    series.collect()
}
