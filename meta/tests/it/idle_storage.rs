//! The storage service of a simulated data node, at which no transaction holds a row.

use hypertide_proto::wire::storage::{
    self as wire,
    storage_server::{Storage, StorageServer},
};
use tokio::net::TcpListener;
use tokio_stream::wrappers::TcpListenerStream;
use tonic::{Request, Response, Status, transport::Server};

type StorageAnswer<T> = Result<Response<T>, Status>;

struct IdleStorage;

/// Serves until the runtime ends, and returns the address.
pub(crate) async fn serve() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a free port");
    let address = listener.local_addr().expect("it is bound").to_string();
    let server = Server::builder().add_service(StorageServer::new(IdleStorage));
    tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));
    address
}

/// Implements the service so that it lists the holders of chunks, and refuses these calls.
macro_rules! refuse_calls {
    ($($call:ident($request:ident) -> $reply:ty;)*) => {
        #[tonic::async_trait]
        impl Storage for IdleStorage {
            type FetchStream = tokio_stream::Empty<Result<wire::FetchPiece, Status>>;

            async fn points(&self, request: Request<wire::PointsRequest>) -> StorageAnswer<wire::PointsReply> {
                let wanted = request.into_inner().wanted.into_iter();
                let found = wanted.map(|one| wire::PointFound { chunk: one.chunk, ..Default::default() });
                Ok(Response::new(wire::PointsReply { found: found.collect() }))
            }

            $(async fn $call(&self, _: Request<wire::$request>) -> StorageAnswer<$reply> {
                Err(Status::unavailable("the node is simulated"))
            })*
        }
    };
}

refuse_calls! {
    prepare(PrepareRequest) -> wire::PrepareReply;
    decide(DecideRequest) -> wire::DecideReply;
    find_keys(FindKeysRequest) -> wire::FindKeysReply;
    claim(ClaimRequest) -> wire::ClaimReply;
    claim_free(ClaimFreeRequest) -> wire::ClaimFreeReply;
    release_claims(ReleaseClaimsRequest) -> wire::ReleaseClaimsReply;
    reservations(ReservationsRequest) -> wire::ReservationsReply;
    adopt(AdoptRequest) -> wire::AdoptReply;
    drop_chunks(DropChunksRequest) -> wire::DropChunksReply;
    hold_snapshot(HoldSnapshotRequest) -> wire::HoldSnapshotReply;
    chunks(ChunksRequest) -> wire::ChunksReply;
    flush(FlushRequest) -> wire::FlushReply;
    compress(CompressRequest) -> wire::CompressReply;
    decompress(DecompressRequest) -> wire::DecompressReply;
    check_chunk(CheckChunkRequest) -> wire::CheckChunkReply;
    settle(SettleRequest) -> wire::SettleReply;
    catch_up(CatchUpRequest) -> wire::CatchUpReply;
    archive(ArchiveRequest) -> wire::ArchiveReply;
    fetch(FetchRequest) -> Self::FetchStream;
}
