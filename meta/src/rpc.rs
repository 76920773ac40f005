//! The `Meta` gRPC service, which other access nodes, data nodes and tools call.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{AccessId, CertificateId, ChunkId, ClusterId, Csn, DiskId, Rid, TxnId},
    tls::{Caller, Holder},
    version::ClusterVersion,
    wire::{
        check_cluster,
        meta::{
            ChangeMemberReply, ChangeMemberRequest, CreateTokenReply, CreateTokenRequest,
            Definitions, EnrollReply, EnrollRequest, HeartbeatReply, HeartbeatRequest,
            IdentityReply, IdentityRequest, InitReply, InitRequest, JoinReply, JoinRequest,
            ProposeReply, ProposeRequest, ReadBarrierReply, ReadBarrierRequest, RegisterReply,
            RegisterRequest, RenewReply, RenewRequest, ResolveReply, ResolveRequest, Revocations,
            RevokeReply, RevokeRequest, SessionsReply, SessionsRequest, SqlAddressesReply,
            SqlAddressesRequest, StatusReply, StatusRequest, StillOpenReply, StillOpenRequest,
            meta_server::Meta,
        },
        required, types,
    },
};
use tokio::sync::Semaphore;
use tonic::{Request, Response, Status};

use crate::{
    Error,
    abandoned::CoordinatorWatch,
    catalog::{Catalog, Command, Outcome, Reject},
    commit::{Failure, Origin, UNIT_COMMANDS_MAX},
    definitions::HeldDefinitions,
    encoding::{decode, encode},
    enter::Claim,
    members::members_of,
    memory::now_ms,
    node::{CatalogWriter, Image, Member, MetaNode},
    once::Once,
};

/// Time limits for requests of a data node that wait for the log.
const REGISTER_TIMEOUT: Duration = Duration::from_secs(5);
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(3);
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum deadline that another node may request for a proposal.
const PROPOSE_TIMEOUT_MAX: Duration = Duration::from_secs(30);
/// Maximum number of new nodes that enroll at the same time. Anybody may send such a request.
const ENROLLING_MAX: usize = 8;

/// The service implementation.
#[derive(Debug)]
pub(crate) struct MetaService {
    node: Arc<MetaNode>,
    proposals: Once,
    coordinators: Arc<CoordinatorWatch>,
    enrolling: Semaphore,
}

impl From<Error> for RpcError {
    fn from(error: Error) -> Self {
        match error {
            Error::Unavailable(message) => Self::new(Code::Unavailable, message),
            Error::NoMajority => Self::new(Code::Unavailable, Error::NoMajority),
            Error::Undecided => Self::new(Code::DeadlineExceeded, Error::Undecided),
            Error::Unknown(message) => Self::new(Code::DeadlineExceeded, message),
            Error::Identity(message) | Error::InUse(message) => Self::new(Code::WrongNode, message),
            Error::Storage(message) => Self::new(Code::Internal, message),
            Error::Rpc(error) => error,
        }
    }
}

impl MetaService {
    pub(crate) fn new(node: Arc<MetaNode>) -> Self {
        Self {
            coordinators: CoordinatorWatch::new(Arc::clone(&node)),
            node,
            proposals: Once::default(),
            enrolling: Semaphore::new(ENROLLING_MAX),
        }
    }

    /// Returns the node's membership, or an error if the message names another cluster.
    fn member(&self, cluster: &[u8]) -> Result<&Member, RpcError> {
        let member = self.node.member()?;
        check_cluster(cluster, member.leader.group().cluster())?;
        Ok(member)
    }

    fn cluster(&self) -> Result<ClusterId, RpcError> {
        Ok(self.node.member()?.leader.group().cluster())
    }

    /// Refuses a caller whose program is too old for the cluster.
    fn admit_caller(&self, caller: &str, program_version: u32) -> Result<(), RpcError> {
        self.node
            .image()
            .catalog
            .cluster_version()
            .admit_node(caller, ClusterVersion(program_version))
    }

    /// Refuses a data node whose program is too old, with a code that makes it stop. Only a node whose own registration has
    /// passed the log may do that: the majority may run the data node's program, and this node be the one that does not fit.
    /// A read barrier is no such proof, because programs without versions answer it.
    fn admit_data_node(&self, program_version: u32, code: Code) -> Result<(), RpcError> {
        let code = if self.node.is_registered() { code } else { Code::Unavailable };
        self.admit_caller("this data node", program_version)
            .map_err(|refusal| RpcError::new(code, refusal))
    }

    /// Decodes a forwarded command. One that this node does not know is refused alone, because the others of its group
    /// belong to other clients.
    fn read_command(&self, bytes: &[u8]) -> Result<Command, Reject> {
        decode(bytes).map_err(|error| {
            Reject::NotSupported(format!(
                "access node {} cannot read a command: {error}",
                self.node.id()
            ))
        })
    }

    async fn put(&self, request: ProposeRequest) -> Result<ProposeReply, RpcError> {
        let member = self.member(&request.cluster)?;
        self.admit_caller("this access node", request.program_version)?;
        member.leader.group().note_waiting(AccessId(request.from));
        if request.commands.is_empty() || request.commands.len() > UNIT_COMMANDS_MAX {
            let message = format_args!("a proposal has 1 to {UNIT_COMMANDS_MAX} commands");
            return Err(RpcError::new(Code::TooLarge, message));
        }
        let name: [u8; 16] = request.name.as_ref().try_into().map_err(|_| {
            RpcError::new(Code::Invalid, "field name of a proposal does not have 16 bytes")
        })?;
        if !self.proposals.first(u128::from_le_bytes(name), Instant::now()) {
            // The outcome of the first call is unknown here. `Stale` keeps the sender from treating the proposal as
            // refused.
            return Err(RpcError::new(Code::Stale, "the proposal was already received"));
        }
        let mut commands = Vec::new();
        let mut refused = Vec::new();
        for (position, bytes) in request.commands.iter().enumerate() {
            match self.read_command(bytes) {
                Ok(command) => commands.push(command),
                Err(reject) => refused.push((position, reject)),
            }
        }
        let within = Duration::from_millis(request.deadline_ms.into()).min(PROPOSE_TIMEOUT_MAX);
        let origin = if request.forwarded { Origin::Final } else { Origin::Passed };
        let written = match commands.is_empty() {
            true => Ok((self.node.image().applied, Vec::new())),
            false => member.committer.submit(commands, origin, Instant::now() + within).await,
        };
        let (index, mut answers) = written.map_err(|failure| match failure {
            Failure::NotApplied(reason) => RpcError::new(Code::NotLeader, reason),
            Failure::Unknown(reason) => RpcError::new(Code::DeadlineExceeded, reason),
        })?;
        for (position, reject) in refused {
            answers.insert(position, Err(reject));
        }
        let answers: Result<Vec<Bytes>, _> =
            answers.iter().map(|answer| encode(answer).map(Bytes::from)).collect();
        // The commands were applied. `Internal` makes the sender treat the outcome as unknown.
        let answers = answers.map_err(|error| RpcError::new(Code::Internal, error))?;
        Ok(ProposeReply { index, answers })
    }

    async fn enter(
        &self,
        request: RegisterRequest,
        certificate: Option<CertificateId>,
    ) -> Result<RegisterReply, RpcError> {
        let cluster = self.cluster()?;
        if !request.cluster.is_empty() {
            check_cluster(&request.cluster, cluster)?;
        }
        if self.node.image().catalog.data_nodes().next().is_none()
            && request.program_version >= self.node.tuning().program_version.0
        {
            // A new cluster would otherwise wait for the first heartbeat of this node.
            crate::upgrade::raise_version(&self.node).await;
        }
        self.admit_data_node(request.program_version, Code::Version)?;
        let disk = DiskId::from_slice(&request.disk)
            .ok_or_else(|| RpcError::new(Code::Invalid, "field disk does not have 16 bytes"))?;
        let was = request.rid.map(Rid::from).filter(|rid| *rid != Rid::default());
        let deadline = Instant::now() + REGISTER_TIMEOUT;
        let claim = Claim { rid: was, disk, certificate };
        let rid = crate::enter::admit(&self.node, claim, &request, deadline).await?;
        let (name, rpc, http) = (request.name.clone(), request.rpc.clone(), request.http.clone());
        // A disk that joins beside its successor keeps the name that it has just received.
        let is_renamed = was.zip(rid).is_some_and(|(was, rid)| was.node != rid.node);
        let name = if is_renamed { String::new() } else { name };
        // Otherwise the leader takes the zone from heartbeats, once the version has risen.
        let zone = request.zone.clone().filter(|_| self.node.image().catalog.has_zones());
        let command = Command::RegisterData { rid, name, disk, rpc, http, certificate, zone };
        let (index, answer) = self.node.propose(command, deadline).await?;
        let data = match answer {
            Ok(Outcome::Data(data)) => data,
            Ok(other) => {
                let message =
                    format_args!("unexpected outcome of registering a data node: {other:?}");
                return Err(RpcError::new(Code::Internal, message));
            }
            Err(reject) => return Err(RpcError::new(Code::WrongNode, reject)),
        };
        let image = self.node.applied(index, deadline).await?;
        let kept = match was {
            Some(was) if was != data.rid => crate::enter::kept(&image.catalog, data.rid, &request),
            _ => Vec::new(),
        };
        Ok(RegisterReply {
            cluster: Bytes::copy_from_slice(&cluster.0),
            rid: Some(data.rid.into()),
            name: data.name,
            access: members_of(&image),
            csn: image.snapshot().0,
            kept: kept.into_iter().map(|chunk| chunk.0).collect(),
            revoked: Some(revocations(&image.catalog)),
            program_version: self.node.tuning().program_version.0,
            cluster_version: image.catalog.cluster_version().0,
        })
    }

    async fn hear(
        &self,
        request: HeartbeatRequest,
        certificate: Option<CertificateId>,
    ) -> Result<HeartbeatReply, RpcError> {
        let member = self.member(&request.cluster)?;
        let rid = Rid::from(required(request.rid, "rid")?);
        // After `Stale` the node registers again, and stops with the refusal.
        self.admit_data_node(request.program_version, Code::Stale)?;
        let mut image = self.node.image();
        let is_registered = |image: &Image| {
            let node = image.catalog.data_node(rid.node).filter(|node| node.rid == rid);
            node.is_some_and(|node| certificate.is_none() || node.certificate == certificate)
        };
        if !is_registered(&image) {
            // The node may have registered at another access node a moment ago.
            image = self.node.barrier(Instant::now() + HEARTBEAT_TIMEOUT).await?;
        }
        if !is_registered(&image) {
            return Err(RpcError::new(
                Code::Stale,
                format_args!("data node {rid} is not registered"),
            ));
        }
        let held = HeldDefinitions::of(&request);
        let is_informed = request.revocations_version == image.catalog.revocations_version();
        let resync = !self.node.fleet().hear(rid, request);
        let leader = member.leader.view().leader;
        let (dropped, dropped_csn) = self.dropped(rid).await;
        Ok(HeartbeatReply {
            resync,
            access: members_of(&image),
            leader: leader.unwrap_or(AccessId(0)).0,
            dropped: dropped.into_iter().map(|chunk| chunk.0).collect(),
            dropped_csn: dropped_csn.0,
            is_leader: member.leader.here(),
            archive_lease: image.catalog.archive_lease().map(|csn| csn.0),
            // They are at least as new as the drops.
            definitions: self.definitions(member, &self.node.image(), held),
            revoked: (!is_informed).then(|| revocations(&image.catalog)),
            program_version: self.node.tuning().program_version.0,
            cluster_version: image.catalog.cluster_version().0,
        })
    }

    /// Returns a piece of the definitions for a data node that stores an older copy. Only the leader does so, because its catalog
    /// is the newest.
    fn definitions(
        &self,
        member: &Member,
        image: &Image,
        held: HeldDefinitions,
    ) -> Option<Definitions> {
        if !member.leader.here() {
            return None;
        }
        self.node.definitions().of(image, Instant::now()).next_piece(held)
    }

    /// Returns the chunks that a node reported and must delete, and a snapshot from which on the catalog has no replica
    /// of them there.
    ///
    /// A chunk exists in the catalog, or its id is reserved there, before any node holds it. So if a catalog read after the node's report lacks the
    /// replica, the chunk was dropped or the replica was removed. The node itself keeps chunks that it is copying at
    /// the moment.
    async fn dropped(&self, rid: Rid) -> (Vec<ChunkId>, Csn) {
        let fleet = self.node.fleet();
        if !fleet.begin_search(rid) {
            return (Vec::new(), Csn(0));
        }
        let strange = fleet.strange(rid, &self.node.image().catalog);
        if strange.is_empty() {
            return (strange, Csn(0));
        }
        let Ok(image) = self.node.barrier(Instant::now() + HEARTBEAT_TIMEOUT).await else {
            return (Vec::new(), Csn(0));
        };
        let still = fleet.strange(rid, &image.catalog);
        let is_still = |id: &ChunkId| still.binary_search(id).is_ok();
        let dropped: Vec<ChunkId> = strange.into_iter().filter(is_still).collect();
        fleet.forget(rid.node, &dropped);
        (dropped, image.snapshot())
    }

    async fn decide(&self, request: ResolveRequest) -> Result<ResolveReply, RpcError> {
        self.member(&request.cluster)?;
        let deadline = Instant::now() + RESOLVE_TIMEOUT;
        let image = self.node.barrier(deadline).await?;
        let (mut decisions, mut undecided) = (Vec::new(), Vec::new());
        for pending in request.pending {
            let txn = TxnId::from(required(pending.txn, "pending.txn")?);
            match image.catalog.fate(txn) {
                Some(decision) => decisions.push(types::Decision::from(decision)),
                None => undecided.push((txn, Duration::from_millis(pending.age_ms.into()))),
            }
        }
        let abandoned = self.coordinators.find_abandoned(&request.cluster, undecided).await;
        let aborts = abandoned.into_iter().map(|txn| self.abort(txn, deadline));
        decisions.extend(futures::future::join_all(aborts).await.into_iter().flatten());
        Ok(ResolveReply { decisions })
    }

    /// Aborts an abandoned transaction, and returns the outcome that the log then has for it.
    async fn abort(&self, txn: TxnId, deadline: Instant) -> Option<types::Decision> {
        let (index, _) = self.node.propose(Command::Abort { txn }, deadline).await.ok()?;
        let image = self.node.applied(index, deadline).await.ok()?;
        image.catalog.fate(txn).map(types::Decision::from)
    }
}

/// Returns the id in the certificate of a calling data node; `None` in an open cluster.
fn certificate_of<T>(request: &Request<T>) -> Option<CertificateId> {
    match Caller::of(request)?.holder()? {
        Holder::Data(id) => Some(*id),
        Holder::Access(_) | Holder::Operator | Holder::Role(_) => None,
    }
}

fn revocations(catalog: &Catalog) -> Revocations {
    let data = catalog.revoked_certificates();
    Revocations {
        version: catalog.revocations_version(),
        operator_cutoff_ms: catalog.cutoff_ms(&Holder::Operator),
        access: catalog.retired_access().map(|id| id.0).collect(),
        data: data.map(|id| Bytes::copy_from_slice(&id.0)).collect(),
    }
}

#[tonic::async_trait]
impl Meta for MetaService {
    async fn sql_addresses(
        &self,
        _: Request<SqlAddressesRequest>,
    ) -> Result<Response<SqlAddressesReply>, Status> {
        let config = self.node.config();
        Ok(Response::new(SqlAddressesReply {
            pg: config.pg.clone(),
            flight: config.flight.clone(),
        }))
    }

    async fn identity(
        &self,
        request: Request<IdentityRequest>,
    ) -> Result<Response<IdentityReply>, Status> {
        let config = self.node.config();
        let cluster = self.node.formed().map(|formed| Bytes::copy_from_slice(&formed.cluster.0));
        let asker = AccessId(request.into_inner().asker);
        let image = self.node.image();
        let asker = image.catalog.access_node(asker);
        let group = self.node.member().ok().map(|member| member.leader.group());
        Ok(Response::new(IdentityReply {
            access: config.id.0,
            cluster: cluster.unwrap_or_default(),
            rpc: config.rpc.clone(),
            pg: config.pg.clone(),
            flight: config.flight.clone(),
            http: config.http.clone(),
            pid: std::process::id(),
            knows_asker: asker.is_some(),
            asker_removed: asker.is_some_and(|known| known.retired),
            clock_ms: now_ms(),
            program_version: self.node.tuning().program_version.0,
            catalog_hash: group.and_then(|group| group.comparison_points().hash()),
        }))
    }

    async fn init(&self, request: Request<InitRequest>) -> Result<Response<InitReply>, Status> {
        let formed = crate::init::accept(&self.node, request.into_inner()).await?;
        Ok(Response::new(InitReply { formed }))
    }

    async fn propose(
        &self,
        request: Request<ProposeRequest>,
    ) -> Result<Response<ProposeReply>, Status> {
        Ok(Response::new(self.put(request.into_inner()).await?))
    }

    async fn read_barrier(
        &self,
        request: Request<ReadBarrierRequest>,
    ) -> Result<Response<ReadBarrierReply>, Status> {
        let ReadBarrierRequest { cluster, from, vote } = request.into_inner();
        let member = self.member(&cluster)?;
        let group = member.leader.group();
        group.note_waiting(AccessId(from));
        if let Some(vote) = vote
            && let Some(index) = group.read_index_with(AccessId(from), vote).await
        {
            return Ok(Response::new(ReadBarrierReply { index }));
        }
        Ok(Response::new(ReadBarrierReply { index: member.barrier.leading().await? }))
    }

    async fn register(
        &self,
        request: Request<RegisterRequest>,
    ) -> Result<Response<RegisterReply>, Status> {
        let certificate = certificate_of(&request);
        Ok(Response::new(self.enter(request.into_inner(), certificate).await?))
    }

    async fn heartbeat(
        &self,
        request: Request<HeartbeatRequest>,
    ) -> Result<Response<HeartbeatReply>, Status> {
        let certificate = certificate_of(&request);
        Ok(Response::new(self.hear(request.into_inner(), certificate).await?))
    }

    async fn resolve(
        &self,
        request: Request<ResolveRequest>,
    ) -> Result<Response<ResolveReply>, Status> {
        Ok(Response::new(self.decide(request.into_inner()).await?))
    }

    async fn still_open(
        &self,
        request: Request<StillOpenRequest>,
    ) -> Result<Response<StillOpenReply>, Status> {
        let request = request.into_inner();
        self.member(&request.cluster)?;
        let txns = request.txns.into_iter().map(TxnId::from).collect();
        let open = self.node.still_open(txns).into_iter().map(types::TxnId::from).collect();
        Ok(Response::new(StillOpenReply { open }))
    }

    async fn sessions(
        &self,
        request: Request<SessionsRequest>,
    ) -> Result<Response<SessionsReply>, Status> {
        let request = request.into_inner();
        self.member(&request.cluster)?;
        let body = crate::session_peers::answer(&self.node, request).await?;
        Ok(Response::new(SessionsReply { body }))
    }

    async fn join(&self, request: Request<JoinRequest>) -> Result<Response<JoinReply>, Status> {
        let joined = crate::members::accept(&self.node, request.into_inner()).await?;
        Ok(Response::new(JoinReply { joined }))
    }

    async fn change_member(
        &self,
        request: Request<ChangeMemberRequest>,
    ) -> Result<Response<ChangeMemberReply>, Status> {
        let request = request.into_inner();
        self.member(&request.cluster)?;
        Ok(Response::new(crate::members::change(&self.node, request).await?))
    }

    async fn enroll(
        &self,
        request: Request<EnrollRequest>,
    ) -> Result<Response<EnrollReply>, Status> {
        let Ok(_permit) = self.enrolling.try_acquire() else {
            let message = "this access node is enrolling other nodes";
            return Err(RpcError::new(Code::Overloaded, message).into());
        };
        Ok(Response::new(crate::enroll::enroll(&self.node, request.into_inner()).await?))
    }

    async fn renew(&self, request: Request<RenewRequest>) -> Result<Response<RenewReply>, Status> {
        let holder = Caller::of(&request).and_then(Caller::holder).cloned();
        let request = request.into_inner();
        Ok(Response::new(crate::enroll::renew(&self.node, holder.as_ref(), request).await?))
    }

    async fn revoke(
        &self,
        request: Request<RevokeRequest>,
    ) -> Result<Response<RevokeReply>, Status> {
        Ok(Response::new(crate::enroll::revoke(&self.node, request.into_inner()).await?))
    }

    async fn create_token(
        &self,
        request: Request<CreateTokenRequest>,
    ) -> Result<Response<CreateTokenReply>, Status> {
        Ok(Response::new(crate::enroll::create_token(&self.node, request.into_inner()).await?))
    }

    async fn status(
        &self,
        request: Request<StatusRequest>,
    ) -> Result<Response<StatusReply>, Status> {
        let reply = if request.into_inner().forwarded {
            crate::status::own(&self.node).await
        } else {
            self.node.status().await
        };
        Ok(Response::new(reply))
    }
}
