//! OpenTelemetry's `ExportMetricsServiceRequest`, translated into Prometheus series, and its responses.

mod attributes;
mod data_point;
mod json;
mod metric;
mod resource;
#[cfg(test)]
mod tests;

use serde_json::json;

use crate::{
    BodyError, IngestLimits, RefusedPoints,
    budget::MemoryBudget,
    protobuf::{put_bytes, put_message, put_varint, repeated_bytes},
    samples::{SampleBatch, builder::SampleBuilder},
};

/// The encoding of a request and of its response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OtlpFormat {
    Protobuf,
    Json,
}

impl OtlpFormat {
    pub fn of(content_type: &str) -> Result<Self, BodyError> {
        let media_type = content_type.split_once(';').map_or(content_type, |own| own.0).trim();
        let mut formats = [Self::Protobuf, Self::Json].into_iter();
        formats.find(|own| own.content_type().eq_ignore_ascii_case(media_type)).ok_or_else(|| {
            BodyError::Unsupported(format!(
                "unknown content type \"{content_type:.100}\"; use application/x-protobuf or application/json"
            ))
        })
    }

    pub fn content_type(self) -> &'static str {
        match self {
            Self::Protobuf => "application/x-protobuf",
            Self::Json => "application/json",
        }
    }

    /// Decodes a decompressed request. Refusals count data points: a refused exemplar or `target_info` adds only a cause.
    pub fn decode(self, body: &[u8], limits: &IngestLimits) -> Result<SampleBatch, BodyError> {
        let budget = MemoryBudget::new(limits);
        let message = match self {
            Self::Protobuf => body,
            Self::Json => &json::to_protobuf(body, &budget)?,
        };
        let mut out = SampleBuilder::new(limits, &budget);
        for resource in repeated_bytes(message, 1) {
            resource::add_resource(resource?, &mut out)?;
        }
        Ok(out.finish())
    }

    /// Encodes an `ExportMetricsServiceResponse`, with `partial_success` if anything was refused.
    pub fn encode_success(self, refused: &RefusedPoints) -> Vec<u8> {
        let mut out = Vec::new();
        match (self, *refused == RefusedPoints::default()) {
            (Self::Protobuf, true) => {}
            (Self::Protobuf, false) => put_message(&mut out, 1, |out| {
                put_varint(out, 1, refused.count);
                put_bytes(out, 2, refused.describe().as_bytes());
            }),
            (Self::Json, true) => out.extend(b"{}"),
            (Self::Json, false) => {
                let count = refused.count.to_string();
                let partial =
                    json!({"rejectedDataPoints": count, "errorMessage": refused.describe()});
                out = json!({"partialSuccess": partial}).to_string().into_bytes();
            }
        }
        out
    }

    /// Encodes a `google.rpc.Status`.
    pub fn encode_status(self, grpc_code: i32, message: &str) -> Vec<u8> {
        match self {
            Self::Protobuf => {
                let mut out = Vec::new();
                put_varint(&mut out, 1, grpc_code as u64);
                put_bytes(&mut out, 2, message.as_bytes());
                out
            }
            Self::Json => json!({"code": grpc_code, "message": message}).to_string().into_bytes(),
        }
    }
}
