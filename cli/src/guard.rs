//! Guard of the internal port on a secured node: refuses calls that the caller's certificate does not allow.

use std::sync::Arc;

use axum::{
    extract::{Request, State},
    middleware::{self, Next},
    response::Response,
};
use hypertide_proto::tls::{Caller, ClientCertificate, Guard, Holder, Identity};
use tonic::service::Routes;

/// Puts the guard in front of all services, also of the relay. An open node has no identity and no guard.
pub(crate) fn guarded(routes: Routes, identity: Option<&Arc<Identity>>) -> Routes {
    let Some(identity) = identity else { return routes };
    let guard = middleware::from_fn_with_state(Guard::new(Arc::clone(identity)), check);
    Routes::from(routes.into_axum_router().layer(guard))
}

/// Lets the identity ask the node which others were removed from the cluster, and which certificates were revoked.
pub(crate) fn know_removed<N: Send + Sync + 'static>(
    identity: Option<&Arc<Identity>>,
    node: &Arc<N>,
    is_revoked: fn(&N, &Holder) -> bool,
    is_client_revoked: fn(&N, &ClientCertificate) -> bool,
) {
    let Some(identity) = identity else { return };
    // The node's connections hold the identity: a strong reference would keep both for ever.
    let known = Arc::downgrade(node);
    identity.set_revoked_clients(move |certificate| {
        known.upgrade().is_some_and(|node| is_client_revoked(&node, certificate))
    });
    let node = Arc::downgrade(node);
    identity
        .set_revoked(move |holder| node.upgrade().is_some_and(|node| is_revoked(&node, holder)));
}

async fn check(State(guard): State<Guard>, request: Request, next: Next) -> Response {
    let caller = request.extensions().get::<Caller>();
    match guard.check(request.uri().path(), caller) {
        Ok(()) => next.run(request).await,
        Err(status) => status.into_http(),
    }
}
