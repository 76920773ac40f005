//! Passes the paths that no other route has to the endpoints for collectors and PromQL.

use std::sync::{Arc, OnceLock, Weak};

use axum::{
    Router,
    body::Body,
    extract::Request,
    http::{StatusCode, header},
    response::IntoResponse as _,
};
use hypertide_query::server::CollectorEndpoints;

use super::origin::is_own;

/// The endpoints, from the moment at which the node is ready.
pub(crate) type ReadyEndpoints = Arc<OnceLock<Weak<CollectorEndpoints>>>;

/// `hosts` are the further names of this node.
pub(crate) fn with_collectors(
    router: Router,
    ready: ReadyEndpoints,
    hosts: Arc<[String]>,
) -> Router {
    router.fallback(move |request: Request| async move {
        let Some(endpoints) = ready.get().and_then(Weak::upgrade) else {
            return (
                StatusCode::SERVICE_UNAVAILABLE,
                [(header::RETRY_AFTER, "1")],
                "this access node is not ready\n",
            )
                .into_response();
        };
        let host = request.headers().get(header::HOST);
        let has_own_host = host.is_none_or(|own| own.to_str().is_ok_and(|own| is_own(own, &hosts)));
        endpoints.answer(request.map(tonic::body::Body::new), has_own_host).await.map(Body::from)
    })
}
