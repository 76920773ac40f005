//! Call streams against a secured server whose answers tell how each request arrived.

use std::{
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tempfile::TempDir;
use tokio::{
    net::TcpListener,
    sync::{mpsc, oneshot, watch},
    task::JoinHandle,
    time::timeout,
};
use tonic::{
    Request, Response, Status, Streaming, service::interceptor::InterceptedService,
    transport::Server,
};

use super::{APPEND, StreamHost, StreamedService, stream_pool::REQUEST_BYTES_MAX};
use crate::{
    client::Channels,
    error::{CODE_KEY, Code, RpcError},
    ids::AccessId,
    tls::{Authority, CertificateFiles, Guard, Holder, Identity, Incoming},
    wire::meta::{
        RaftReply, RaftRequest,
        raft_server::{Raft, RaftServer},
    },
};

const PATIENCE: Duration = Duration::from_secs(60);

/// Answers "stream" or "single". The request "wait" sends the test a handle that lets it go on.
struct ReportingService(mpsc::Sender<oneshot::Sender<()>>);

#[tonic::async_trait]
impl Raft for ReportingService {
    async fn append(&self, request: Request<RaftRequest>) -> Result<Response<RaftReply>, Status> {
        let arrival = if request.metadata().is_empty() { "stream" } else { "single" };
        let body = request.into_inner().body;
        if body == "fail" {
            return Err(RpcError::new(Code::Reserved, arrival).into());
        }
        if body == "wait" {
            let (release, released) = oneshot::channel();
            self.0.send(release).await.unwrap();
            released.await.expect("the test breaks this call");
        }
        Ok(Response::new(RaftReply { body: arrival.into() }))
    }

    async fn vote(&self, _: Request<RaftRequest>) -> Result<Response<RaftReply>, Status> {
        Err(Status::unimplemented("vote"))
    }

    async fn log_end(&self, _: Request<RaftRequest>) -> Result<Response<RaftReply>, Status> {
        Err(Status::unimplemented("log end"))
    }

    async fn snapshot(
        &self,
        _: Request<Streaming<RaftRequest>>,
    ) -> Result<Response<RaftReply>, Status> {
        Err(Status::unimplemented("snapshot"))
    }
}

struct TestNode {
    channels: Channels,
    address: String,
    waiting: mpsc::Receiver<oneshot::Sender<()>>,
    close: watch::Sender<bool>,
    is_caller_revoked: Arc<AtomicBool>,
    _dir: TempDir,
}

impl TestNode {
    async fn start(has_streams: bool) -> Self {
        let dir = TempDir::new().unwrap();
        let authority = Authority::create().unwrap();
        let [own, caller] = [1u64, 2].map(|id| {
            let files = CertificateFiles::node(&dir.path().join(id.to_string()));
            authority.issue_new(&Holder::Access(AccessId(id)), &[]).unwrap().save(&files).unwrap();
            Identity::open(files).unwrap()
        });
        let is_caller_revoked = Arc::new(AtomicBool::new(false));
        let is_revoked = Arc::clone(&is_caller_revoked);
        own.set_revoked(move |_| is_revoked.load(Ordering::SeqCst));
        let (waits, waiting) = mpsc::channel(1);
        let service = Arc::new(ReportingService(waits));
        let mut server = StreamedService::new(RaftServer::from_arc(Arc::clone(&service)));
        if has_streams {
            server =
                server.with_method(APPEND, &service, |service, request| service.append(request));
        }
        let (close, closing) = watch::channel(false);
        let host = StreamHost { guard: Some(Guard::new(Arc::clone(&own))), closing };
        let server = InterceptedService::new(server, move |mut request: Request<()>| {
            request.extensions_mut().insert(host.clone());
            Ok::<_, Status>(request)
        });
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let incoming = Incoming::new(listener, Some(Identity::internal_server(&own)));
        tokio::spawn(Server::builder().add_service(server).serve_with_incoming(incoming));
        let channels = Channels::secured(caller);
        Self { channels, address, waiting, close, is_caller_revoked, _dir: dir }
    }

    /// Starts a node to which an idle stream is open.
    async fn with_stream() -> Self {
        let node = Self::start(true).await;
        node.await_stream().await;
        node
    }

    async fn await_stream(&self) {
        let opening = async { while self.call("").await.unwrap() != "stream" {} };
        timeout(PATIENCE, opening).await.unwrap();
    }

    fn begin_call(&self, body: &str) -> JoinHandle<Result<String, Status>> {
        let request = RaftRequest { body: body.to_owned().into(), ..RaftRequest::default() };
        let channels = self.channels.clone();
        let address = self.address.clone();
        tokio::spawn(async move {
            let reply = APPEND.call_within(&channels, &address, request, PATIENCE).await?;
            Ok(String::from_utf8(reply.body.to_vec()).unwrap())
        })
    }

    async fn call(&self, body: &str) -> Result<String, RpcError> {
        Ok(self.begin_call(body).await.unwrap()?)
    }

    async fn waiting_handler(&mut self) -> oneshot::Sender<()> {
        timeout(PATIENCE, self.waiting.recv()).await.unwrap().unwrap()
    }
}

#[tokio::test]
async fn only_small_calls_use_a_stream_and_errors_keep_their_code() {
    let node = TestNode::with_stream().await;
    assert_eq!(node.call(&"x".repeat(REQUEST_BYTES_MAX)).await.unwrap(), "single");
    assert_eq!(node.call("fail").await, Err(RpcError::new(Code::Reserved, "stream")));
    node.await_stream().await;
}

#[tokio::test]
async fn a_node_without_streams_gets_single_calls() {
    let node = TestNode::start(false).await;
    for _ in 0..10 {
        assert_eq!(node.call("").await.unwrap(), "single");
    }
}

#[tokio::test]
async fn a_slow_call_holds_up_no_other_and_ends_with_its_caller() {
    let mut node = TestNode::with_stream().await;
    let slow = node.begin_call("wait");
    let mut handler = node.waiting_handler().await;
    node.await_stream().await;
    slow.abort();
    timeout(PATIENCE, handler.closed()).await.expect("the handler is cancelled");
}

#[tokio::test]
async fn a_call_that_may_have_run_is_neither_repeated_nor_taken_for_refused() {
    let mut node = TestNode::with_stream().await;
    let broken = node.begin_call("wait");
    drop(node.waiting_handler().await);
    let status = broken.await.unwrap().unwrap_err();
    assert!(!status.metadata().contains_key(CODE_KEY));
    assert_eq!(RpcError::from(status).code, Code::Unavailable);
    assert!(node.waiting.is_empty());
}

#[tokio::test]
async fn a_revocation_applies_to_an_open_stream() {
    let node = TestNode::with_stream().await;
    node.is_caller_revoked.store(true, Ordering::SeqCst);
    assert_eq!(node.call("").await.unwrap_err().code, Code::Denied);
}

#[tokio::test]
async fn a_stopping_node_answers_running_calls_and_ends_its_streams() {
    let mut node = TestNode::with_stream().await;
    let running = node.begin_call("wait");
    let handler = node.waiting_handler().await;
    node.await_stream().await;
    node.close.send_replace(true);
    assert_eq!(node.call("").await.unwrap(), "single");
    handler.send(()).unwrap();
    assert_eq!(running.await.unwrap().unwrap(), "stream");
    assert_eq!(node.call("").await.unwrap(), "single");
}
