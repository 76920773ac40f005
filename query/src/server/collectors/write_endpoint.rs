//! The parameters and the answers of each protocol that writes.

use std::sync::Arc;

use bytes::Bytes;
use chrono::Utc;
use hypertide_engine::Session;
use hypertide_ingest::{
    BodyError, IngestLimits,
    body::decompress,
    line_protocol::{self, TimePrecision, short_name},
    otlp::OtlpFormat,
    remote_write,
};
use hypertide_meta::catalog::DEFAULT_DATABASE;
use hypertide_runtime::metrics;
use hypertide_system_catalog::system_tables::is_system_schema;
use serde_json::json;
use tonic::codegen::http::Response;

use super::{
    CollectorEndpoints, HttpCall, HttpFailure, JSON, SCHEMA, TEXT, grpc_export, respond,
    table_access::{define, limit_of, within_deadline},
    write_group::{DecodedPoints, DecodedWrite, WriteOutcome, write_in_group},
};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WriteEndpoint {
    /// With the version of InfluxDB.
    Lines(u8),
    RemoteWrite,
    Otlp,
    OtlpGrpc,
}

type BodyDecoder =
    Box<dyn Fn(Vec<u8>, &IngestLimits) -> Result<DecodedPoints, BodyError> + Send + Sync>;

impl WriteEndpoint {
    pub(super) fn at(path: &str) -> Option<Self> {
        Some(match path {
            "/write" => Self::Lines(1),
            "/api/v2/write" => Self::Lines(2),
            "/api/v3/write_lp" => Self::Lines(3),
            "/api/v1/write" => Self::RemoteWrite,
            "/v1/metrics" => Self::Otlp,
            _ => return None,
        })
    }

    pub(super) async fn answer(
        self,
        endpoints: &CollectorEndpoints,
        call: &mut HttpCall,
    ) -> Response<Bytes> {
        let format = OtlpFormat::of(call.header("content-type")).unwrap_or(OtlpFormat::Protobuf);
        let response = match self.write(endpoints, call).await {
            Ok((write, outcome)) => self.describe_outcome(&write.points, &outcome, format),
            Err(failure) => self.describe_failure(&failure, format),
        };
        metrics::ingest_answered(response.status().as_u16());
        response
    }

    pub(super) async fn write(
        self,
        endpoints: &CollectorEndpoints,
        call: &mut HttpCall,
    ) -> Result<(Arc<DecodedWrite>, WriteOutcome), HttpFailure> {
        let (role, session) = open_session(endpoints, call).await?;
        let schema = self.read_schema(call)?;
        let is_atomic = match call.parameter("accept_partial").filter(|_| self == Self::Lines(3)) {
            None | Some("true") => false,
            Some("false") => true,
            Some(_) => return Err(HttpFailure::new(400, "accept_partial must be true or false")),
        };
        let (decode, limits) = (self.choose_decoder(call, &schema)?, read_limits(&session));
        let encoding = match (self, call.header("content-encoding")) {
            (Self::OtlpGrpc, _) => call.header("grpc-encoding"),
            (Self::RemoteWrite, "") => "snappy",
            (_, named) => named,
        }
        .to_owned();
        let body = endpoints
            .budget
            .read(&mut call.body, limits.body_bytes, "hypertide.ingest_max_body_bytes")
            .await?;
        let decoded = endpoints.budget.decode(body, limits, move |body, limits| {
            let (is_encoded, body) = if self == Self::OtlpGrpc {
                grpc_export::read_message(body)?
            } else {
                (!body.is_empty(), body)
            };
            decode(
                decompress(if is_encoded { &encoding } else { "" }, body.to_vec(), limits)?,
                limits,
            )
        });
        let (points, _share) = decoded.await?;
        let write = Arc::new(DecodedWrite { points, schema, is_atomic, _share });
        let outcome = write_in_group(endpoints, role, session, &write).await?;
        Ok((write, outcome))
    }

    fn read_schema(self, call: &HttpCall) -> Result<String, HttpFailure> {
        let Self::Lines(version) = self else { return Ok(SCHEMA.to_owned()) };
        let name = if version == 2 { "bucket" } else { "db" };
        let value = call
            .parameter(name)
            .ok_or_else(|| HttpFailure::new(400, format!("the parameter {name} is missing")))?;
        match value.split_once('/').unwrap_or((value, call.parameter("rp").unwrap_or_default())) {
            (database, "" | "autogen") => schema_of(database),
            (database, policy) => schema_of(&format!("{database}_{policy}")),
        }
    }

    fn choose_decoder(self, call: &HttpCall, schema: &str) -> Result<BodyDecoder, BodyError> {
        let content_type = call.header("content-type").to_owned();
        let otlp = |format: OtlpFormat| -> BodyDecoder {
            Box::new(move |body, limits| format.decode(&body, limits).map(DecodedPoints::Samples))
        };
        Ok(match self {
            Self::Lines(version) => {
                let precision = TimePrecision::parse(version, call.parameter("precision"))?;
                let now = Utc::now().timestamp_nanos_opt().expect("it is before the year 2262");
                let is_prometheus = schema == SCHEMA;
                Box::new(move |body, limits| {
                    Ok(match is_prometheus {
                        true => DecodedPoints::Samples(line_protocol::decode_samples(
                            &body, precision, now, limits,
                        )?),
                        false => DecodedPoints::Lines(
                            line_protocol::decode(&body, precision, now, limits)?,
                            if version == 3 { body } else { Vec::new() },
                        ),
                    })
                })
            }
            Self::RemoteWrite => Box::new(move |body, limits| {
                remote_write::decode(&content_type, &body, limits).map(DecodedPoints::Samples)
            }),
            Self::Otlp => otlp(OtlpFormat::of(&content_type)?),
            Self::OtlpGrpc => otlp(OtlpFormat::Protobuf),
        })
    }

    fn describe_outcome(
        self,
        points: &DecodedPoints,
        outcome: &WriteOutcome,
        format: OtlpFormat,
    ) -> Response<Bytes> {
        let refused = &outcome.refused;
        let mut response = match (self, points) {
            (Self::Otlp, _) => respond(200, format.content_type(), format.encode_success(refused)),
            _ if refused.count == 0 => respond(204, TEXT, ""),
            (Self::Lines(3), DecodedPoints::Lines(_, body)) => {
                let lines = refused.causes.iter().map(|(line, cause)| {
                    json!({ "line_number": line, "original_line": line_protocol::line_text(body, *line), "error_message": cause })
                });
                let error =
                    format!("partial write of line protocol occurred: dropped={}", refused.count);
                respond(
                    400,
                    JSON,
                    json!({ "error": error, "data": Vec::from_iter(lines) }).to_string(),
                )
            }
            _ => {
                let message =
                    format!("partial write: {} dropped={}", refused.describe(), refused.count);
                self.describe_failure(&HttpFailure::new(400, message), format)
            }
        };
        if self == Self::RemoteWrite {
            let names = [
                "x-prometheus-remote-write-samples-written",
                "x-prometheus-remote-write-histograms-written",
                "x-prometheus-remote-write-exemplars-written",
            ];
            for (name, count) in names.into_iter().zip(outcome.stored) {
                response.headers_mut().insert(name, count.into());
            }
        }
        response
    }

    fn describe_failure(
        self,
        HttpFailure { status, message }: &HttpFailure,
        format: OtlpFormat,
    ) -> Response<Bytes> {
        match self {
            Self::Lines(2) => {
                let code = match status {
                    401 => "unauthorized",
                    403 => "forbidden",
                    404 => "not found",
                    413 => "request too large",
                    415 => "unsupported media type",
                    503 => "unavailable",
                    _ => "invalid",
                };
                respond(*status, JSON, json!({ "code": code, "message": message }).to_string())
            }
            Self::Lines(_) => respond(*status, JSON, json!({ "error": message }).to_string()),
            Self::RemoteWrite => respond(*status, TEXT, format!("{message}\n")),
            Self::Otlp | Self::OtlpGrpc => respond(
                *status,
                format.content_type(),
                format.encode_status(grpc_export::code_of(*status).into(), message),
            ),
        }
    }
}

/// Answers the two statements of InfluxQL that senders use before they write.
pub(super) async fn answer_influxql(
    endpoints: &CollectorEndpoints,
    call: &mut HttpCall,
) -> Response<Bytes> {
    let result = async {
        let (_, mut session) = open_session(endpoints, call).await?;
        endpoints.read_form(call).await?;
        let text = call.parameter("q").unwrap_or_default().trim().trim_end_matches(';').to_owned();
        if text.eq_ignore_ascii_case("SHOW DATABASES") {
            let image = session.engine().catalog.image();
            let names = image.catalog.recorded_schemas().map(|own| own.name.as_str());
            let names = names
                .filter(|own| *own != "public" && schema_of(own).is_ok())
                .chain([DEFAULT_DATABASE]);
            let series = json!({ "name": "databases", "columns": ["name"], "values": Vec::from_iter(names.map(|own| [own])) });
            return Ok(json!({ "statement_id": 0, "series": [series] }));
        }
        let name = read_new_database(&text).filter(|_| call.method == "POST").ok_or_else(|| {
            HttpFailure::new(400, "of InfluxQL, only SHOW DATABASES and a POST of CREATE DATABASE NAME are supported; query with SQL")
        })?;
        let schema = schema_of(&name)?;
        let created = within_deadline(define(&mut session, &schema, &[])).await;
        session.close().await;
        created?;
        Ok(json!({ "statement_id": 0 }))
    };
    match result.await {
        Ok(result) => respond(200, JSON, json!({ "results": [result] }).to_string()),
        Err(failure) => WriteEndpoint::Lines(1).describe_failure(&failure, OtlpFormat::Json),
    }
}

fn read_new_database(statement: &str) -> Option<String> {
    const START: &str = "CREATE DATABASE ";
    let (_, name) =
        statement.split_at_checked(START.len()).filter(|own| own.0.eq_ignore_ascii_case(START))?;
    let is_bare = name.chars().all(|own| own.is_alphanumeric() || own == '_');
    if is_bare { Some(name.to_owned()) } else { serde_json::from_str(name).ok() }
}

async fn open_session(
    endpoints: &CollectorEndpoints,
    call: &mut HttpCall,
) -> Result<(String, Box<Session>), HttpFailure> {
    if call.headers.contains_key("origin") {
        return Err(HttpFailure::new(
            403,
            "web pages cannot write: the request has the header Origin",
        ));
    }
    let (role, database) = (endpoints.logins.log_in(call).await?.name, &call.database);
    let open = || Session::connect(&endpoints.engine, &role, database).map(Box::new);
    let session = endpoints.logins.open_current(open).await?;
    Ok((role, session))
}

fn read_limits(session: &Session) -> IngestLimits {
    IngestLimits {
        body_bytes: limit_of(session, "body_bytes"),
        decoded_bytes: 0,
        labels: limit_of(session, "labels"),
        series_bytes: limit_of(session, "series_bytes"),
        latest_micros: Utc::now().timestamp_micros()
            + limit_of(session, "seconds_ahead") as i64 * 1_000_000,
    }
}

/// Returns the schema that stands for a database of InfluxDB.
fn schema_of(database: &str) -> Result<String, HttpFailure> {
    if database == DEFAULT_DATABASE {
        return Ok("public".to_owned());
    }
    let is_reserved = is_system_schema(database)
        || ["pg_", "_timescaledb_"].iter().any(|own| database.starts_with(own));
    match is_reserved || database.is_empty() || database.contains('\0') {
        true => {
            Err(HttpFailure::new(400, format!("{database:?} cannot be the name of a database")))
        }
        false => Ok(short_name(database).into_owned()),
    }
}
