//! Calls to data nodes whose duration grows with the size of a chunk.
//!
//! A fixed time limit would fail every attempt on a chunk that is large enough. The data node itself notices a disk or a
//! transfer that stalls, and the leader ends a call that has lost its purpose.

use std::time::Duration;

use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, Rid},
};

use crate::{
    catalog::{Catalog, Health},
    node::{CatalogWriter, MetaNode},
};

const CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Awaits a call while the chunk exists, none of the disks is down, and `check` succeeds.
pub(super) async fn watch_call<T>(
    node: &MetaNode,
    chunk: ChunkId,
    disks: &[Rid],
    call: impl Future<Output = Result<T, RpcError>>,
    check: impl Fn(&Catalog) -> Result<(), RpcError>,
) -> Result<T, RpcError> {
    let mut call = Box::pin(call);
    loop {
        if let Ok(answer) = tokio::time::timeout(CHECK_INTERVAL, &mut call).await {
            return answer;
        }
        let image = node.image();
        if image.catalog.chunk(chunk).is_none() {
            return Err(RpcError::new(Code::NotFound, format!("chunk {chunk} no longer exists")));
        }
        for rid in disks {
            let data = image.catalog.data_node(rid.node);
            if data.is_none_or(|data| data.rid != *rid || data.health == Health::Down) {
                return Err(RpcError::new(Code::Unavailable, format!("{rid} is down")));
            }
        }
        check(&image.catalog)?;
    }
}
