//! Compresses or decompresses a replica on a data node, as requested in the catalog.

use std::sync::Arc;

use bytes::Bytes;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, ClusterId, Rid},
    wire::storage::{CompressRequest, DecompressRequest, OrderBy},
};

use super::long_call::watch_call;
use crate::{
    catalog::{Catalog, Chunk, Compression},
    node::{CatalogWriter, MetaNode},
};

/// Rewrites the replica and records the result.
pub(super) async fn run(node: Arc<MetaNode>, chunk: ChunkId, rid: Rid) {
    let done = watch_call(&node, chunk, &[rid], ask(&node, chunk, rid), |_| Ok(())).await;
    node.jobs().end_rewrite((chunk, rid.node), done.is_ok());
    match done {
        Ok(what) => tracing::info!("chunk {chunk} is {what} on {rid}"),
        Err(error) => tracing::info!("could not rewrite chunk {chunk} on {rid}: {error}"),
    }
}

/// Sends the request that matches the current catalog. Returns "compressed" or "decompressed".
async fn ask(node: &MetaNode, id: ChunkId, rid: Rid) -> Result<&'static str, RpcError> {
    let image = node.image();
    let gone = |what: String| RpcError::new(Code::Stale, what);
    let data = image.catalog.data_node(rid.node).filter(|data| data.rid == rid);
    let data = data.ok_or_else(|| gone(format!("{rid} is no longer registered")))?;
    let chunk =
        image.catalog.chunk(id).ok_or_else(|| gone(format!("chunk {id} no longer exists")))?;
    let cluster = node.cluster().unwrap_or(ClusterId([0; 16]));
    let cluster = Bytes::copy_from_slice(&cluster.0);
    let mut client = node.config().channels.storage(&data.rpc)?;
    match compress_request(&image.catalog, chunk, cluster.clone()) {
        Some(request) => {
            client.compress(request).await?;
            Ok("compressed")
        }
        None => {
            client.decompress(DecompressRequest { cluster, chunk: id.0 }).await?;
            Ok("decompressed")
        }
    }
}

/// Returns the request that makes a data node compress its replica as the catalog says; `None` if it should be
/// decompressed.
#[must_use]
pub fn compress_request(
    catalog: &Catalog,
    chunk: &Chunk,
    cluster: Bytes,
) -> Option<CompressRequest> {
    let to_csn = chunk.asked?.up_to?;
    let table = catalog.table(chunk.table)?;
    let Compression { segment_by, order_by, .. } = table.hypertable()?.compression.as_ref()?;
    let stored = |name: &str| table.columns.stored_name(name).to_owned();
    let order_by = order_by.iter().map(|by| OrderBy {
        column: stored(&by.column),
        descending: by.descending,
        nulls_first: by.nulls_first,
    });
    Some(CompressRequest {
        cluster,
        chunk: chunk.id.0,
        segment_by: segment_by.iter().map(|name| stored(name)).collect(),
        order_by: order_by.collect(),
        to_csn: to_csn.0,
    })
}
