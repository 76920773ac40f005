//! OTLP over gRPC. It reads the one message of a call like any other body, after the login and within the same memory.

use std::{
    convert::Infallible,
    future::ready,
    sync::Arc,
    task::{Context, Poll},
};

use bytes::Bytes;
use futures::future::BoxFuture;
use http_body_util::{BodyExt as _, Full};
use hypertide_ingest::{BodyError, otlp::OtlpFormat};
use hypertide_runtime::metrics;
use tonic::{
    Code, Status,
    body::Body,
    codegen::{
        Service,
        http::{HeaderMap, Request, Response},
    },
    server::NamedService,
};

use super::{CollectorEndpoints, HttpCall, respond, write_endpoint::WriteEndpoint};

#[derive(Clone, Debug)]
pub(in crate::server) struct ExportService(pub(in crate::server) Arc<CollectorEndpoints>);

impl NamedService for ExportService {
    const NAME: &'static str = "opentelemetry.proto.collector.metrics.v1.MetricsService";
}

impl Service<Request<Body>> for ExportService {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response<Body>, Infallible>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let endpoints = Arc::clone(&self.0);
        Box::pin(
            async move { Ok(export(&endpoints, request).await.unwrap_or_else(Status::into_http)) },
        )
    }
}

async fn export(
    endpoints: &CollectorEndpoints,
    request: Request<Body>,
) -> Result<Response<Body>, Status> {
    let (mut call, path) = HttpCall::new(request);
    if !path.ends_with("/Export") {
        return Err(Status::unimplemented("the only method is Export"));
    }
    if call.headers.contains_key("database") {
        call.database = call.header("database").to_owned();
    }
    let written = WriteEndpoint::OtlpGrpc.write(endpoints, &mut call).await;
    metrics::ingest_answered(written.as_ref().map_or_else(|own| own.status, |_| 200));
    let (_, outcome) = written.map_err(|own| Status::new(code_of(own.status), own.message))?;
    let message = OtlpFormat::Protobuf.encode_success(&outcome.refused);
    let framed = [&[0], &(message.len() as u32).to_be_bytes()[..], &message].concat();
    let mut trailers = HeaderMap::new();
    Status::ok("").add_header(&mut trailers)?;
    let with_trailers =
        |body: Bytes| Body::new(Full::new(body).with_trailers(ready(Some(Ok(trailers)))));
    Ok(respond(200, "application/grpc", framed).map(with_trailers))
}

/// Returns the message of a body, after true if it is compressed.
pub(super) fn read_message(body: &[u8]) -> Result<(bool, &[u8]), BodyError> {
    match body.split_first_chunk::<5>() {
        Some(([flag @ (0 | 1), length @ ..], message))
            if u32::from_be_bytes(*length) as usize == message.len() =>
        {
            Ok((*flag == 1, message))
        }
        _ => Err(BodyError::Invalid("the call must have exactly one message".to_owned())),
    }
}

pub(super) const fn code_of(http_status: u16) -> Code {
    match http_status {
        400 => Code::InvalidArgument,
        401 => Code::Unauthenticated,
        403 => Code::PermissionDenied,
        404 => Code::NotFound,
        413 => Code::ResourceExhausted,
        415 => Code::Unimplemented,
        _ => Code::Unavailable,
    }
}
