//! Requests of collectors over HTTP, and reads of their points by SQL.

use std::{collections::BTreeMap, time::Duration};

use bytes::Bytes;
use http_body_util::{BodyExt, Full};
use hyper::{Request, StatusCode};
use hyper_util::rt::TokioIo;
use tokio::{
    io::{AsyncRead, AsyncWrite},
    net::TcpStream,
    time::timeout,
};

use super::{CONNECT_LIMIT, Client, Failure, float, index, micros, signed, tally_rows, time_text};
use crate::{
    cluster::{HTTP, Node},
    history::{Answer, CollectorProtocol, PointBatch},
    workload::collectors::CollectorPoint,
};

/// Posts a batch over a new connection. Any status but 204 leaves the outcome unknown, and becomes the failure's state.
pub(crate) async fn post_batch(
    node: &Node,
    batch: PointBatch,
    limit: Duration,
) -> Result<Answer, Failure> {
    let stream = timeout(CONNECT_LIMIT, TcpStream::connect((node.ip, HTTP))).await;
    let stream = stream.unwrap_or_else(|late| Err(late.into()));
    let stream = stream.map_err(|error| Failure::never("connect", error))?;
    let request = build_request(node, batch);
    let response = async {
        match &node.login {
            None => send_request(stream, request).await,
            Some(login) => {
                send_request(login.encrypt(&node.ip.to_string(), stream).await?, request).await
            }
        }
    };
    match timeout(limit, response).await {
        Ok(Ok((StatusCode::NO_CONTENT, _))) => Ok(Answer::Nothing),
        Ok(Ok((status, body))) => {
            Err(Failure::unknown(status.as_str(), String::from_utf8_lossy(&body)))
        }
        Ok(Err(error)) => Err(Failure::unknown("lost", format_args!("{error:#}"))),
        Err(_) => Err(Failure::unknown("late", format_args!("no answer within {limit:?}"))),
    }
}

impl Client {
    /// Reads the points from the time of `from_uid` on; with 0, those of all times.
    pub(super) async fn read_points(
        &self,
        protocol: CollectorProtocol,
        from_uid: u64,
    ) -> Result<Answer, Failure> {
        let table = match protocol {
            CollectorProtocol::Lines => "telegraf.points",
            CollectorProtocol::RemoteWrite => "prometheus.metrics",
        };
        let mut sql = format!("SELECT hypertide_snapshot(), * FROM {table}");
        if from_uid > 0 {
            let from = time_text(CollectorPoint::new(from_uid).time_ms * 1000);
            sql += &format!(" WHERE time >= '{from}'");
        }
        let rows = match self.query(&sql).await {
            // A missing table counts as empty, which is a loss once a point was acknowledged.
            Err(failure) if failure.state == "42P01" => Vec::new(),
            rows => rows?,
        };
        let points = rows.iter().map(|row| {
            let columns = row.columns().iter().enumerate().skip(1);
            let cells =
                columns.filter_map(|(at, column)| Some((column.name(), row.get(at)?))).collect();
            recognise_point(protocol, &cells).ok_or_else(|| format!("{cells:?}"))
        });
        Ok(tally_rows(rows.first().and_then(index), points))
    }
}

/// Returns the uid of a row whose cells, without NULLs, are exactly those of that point.
fn recognise_point(protocol: CollectorProtocol, cells: &BTreeMap<&str, &str>) -> Option<u64> {
    let (time, value) = (*cells.get("time")?, *cells.get("value")?);
    // The narrow type keeps a wild value from overflowing the time.
    let uid = value.parse::<u32>().ok()?.into();
    let CollectorPoint { time_ms, host, name } = CollectorPoint::new(uid);
    let labels = format!(r#"{{"host": "{host}"}}"#);
    let mut wanted = BTreeMap::from([("time", time), ("value", value)]);
    match protocol {
        CollectorProtocol::Lines => {
            let series = *cells.get("_series")?;
            wanted.extend([
                ("_series", series),
                ("_nanos", "0"),
                ("host", &*host),
                (&*name, value),
            ]);
        }
        CollectorProtocol::RemoteWrite => wanted.extend([("metric", &*name), ("labels", &*labels)]),
    }
    (*cells == wanted && micros(time)? == time_ms * 1000).then_some(uid)
}

async fn send_request(
    stream: impl AsyncRead + AsyncWrite + Unpin,
    request: Request<Full<Bytes>>,
) -> anyhow::Result<(StatusCode, Bytes)> {
    let (mut sender, connection) =
        hyper::client::conn::http1::handshake(TokioIo::new(stream)).await?;
    // The connection ends when this future drops the sender.
    let response = async move {
        let (head, body) = sender.send_request(request).await?.into_parts();
        // The status counts even if a fault cuts the body.
        anyhow::Ok((head.status, body.collect().await.unwrap_or_default().to_bytes()))
    };
    futures::future::join(response, connection).await.0
}

fn build_request(node: &Node, batch: PointBatch) -> Request<Full<Bytes>> {
    let (mut request, body) = match batch.protocol {
        CollectorProtocol::Lines => {
            let lines: String = batch.uids().map(encode_line).collect();
            (Request::post("/api/v2/write?bucket=telegraf&precision=ms"), lines.into_bytes())
        }
        CollectorProtocol::RemoteWrite => {
            let message: Vec<u8> = batch.uids().flat_map(encode_series).collect();
            let request = Request::post("/api/v1/write")
                .header("content-type", "application/x-protobuf")
                .header("content-encoding", "snappy");
            (request, snap::raw::Encoder::new().compress_vec(&message).expect("a batch is small"))
        }
    };
    if let Some(login) = &node.login {
        request = request.header("authorization", format!("Token hypertide:{}", login.password()));
    }
    request.header("host", node.address(HTTP)).body(body.into()).expect("the headers are valid")
}

fn encode_line(uid: u64) -> String {
    let CollectorPoint { time_ms, host, name } = CollectorPoint::new(uid);
    format!("points,host={host} value={uid},{name}={uid}i {time_ms}\n")
}

/// Encodes one element of `WriteRequest.timeseries`, with two labels and one sample.
fn encode_series(uid: u64) -> Vec<u8> {
    const VALUE_TAG: u8 = 0x09;
    const TIME_TAG: u8 = 0x10;
    let CollectorPoint { time_ms, host, name } = CollectorPoint::new(uid);
    let field = |number: u8, bytes: &[u8]| {
        [vec![(number << 3) | 2], encode_varint(bytes.len() as u64), bytes.to_vec()].concat()
    };
    let label = |name: &str, value: &str| {
        field(1, &[field(1, name.as_bytes()), field(2, value.as_bytes())].concat())
    };
    let value = float(signed(uid)).to_le_bytes().to_vec();
    let sample = [vec![VALUE_TAG], value, vec![TIME_TAG], encode_varint(time_ms.cast_unsigned())];
    field(1, &[label("__name__", &name), label("host", &host), field(2, &sample.concat())].concat())
}

fn encode_varint(number: u64) -> Vec<u8> {
    match number {
        0..0x80 => vec![number as u8],
        _ => [vec![number as u8 | 0x80], encode_varint(number >> 7)].concat(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_with_a_changed_or_further_cell_is_not_recognised() {
        let line = [("_series", "1"), ("_nanos", "0"), ("host", "h0"), ("load0", "0")];
        let sample = [("metric", "load0"), ("labels", r#"{"host": "h0"}"#)];
        for (protocol, own) in CollectorProtocol::ALL.into_iter().zip([&line[..], &sample[..]]) {
            let mut cells = BTreeMap::from([("time", "2025-12-31 23:57:52+00"), ("value", "0")]);
            cells.extend(own.iter().copied());
            assert_eq!(recognise_point(protocol, &cells), Some(0));
            for name in ["time", "value", "_nanos", "host", "load0", "load1", "metric", "labels"] {
                let mut changed = cells.clone();
                changed.insert(name, if name == "time" { "2025-12-31 23:57:53+00" } else { "1" });
                assert_eq!(recognise_point(protocol, &changed), None, "{name}");
            }
        }
    }
}
