//! One-line text forms of commands and outcomes, for logs and golden scripts.

use std::fmt;

use super::{Chunk, Command, CommitPart, CommitRecord, Held, HypertableSpec, Outcome};

/// The text contains no secrets of roles and tokens.
impl fmt::Display for Command {
    #[expect(clippy::too_many_lines, reason = "a line or two for each command")]
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::RegisterAccess { id, rpc, .. } => write!(f, "register access {id} rpc={rpc}"),
            Self::RegisterData { rid, name, disk, rpc, .. } => {
                let rid = rid.map_or_else(|| "new".to_owned(), |rid| rid.to_string());
                write!(f, "register data {rid} name={name} disk={disk} rpc={rpc}")
            }
            Self::CreateTable { schema, name, columns, .. } => {
                write!(f, "create table {schema}.{name} columns={}", columns.columns.len())
            }
            Self::CreateHypertable { table, spec, .. } => {
                write!(f, "create hypertable {table} {spec}")
            }
            Self::AlterTable { table, changes } => {
                write!(f, "alter {table}")?;
                changes.iter().try_for_each(|change| write!(f, " [{change}]"))
            }
            Self::DropTables { tables } => write!(f, "drop tables {}", list(tables)),
            Self::TruncateTables { tables } => write!(f, "truncate tables {}", list(tables)),
            Self::ChangeDatabase(change) => change.fmt(f),
            Self::InScope { scope, command } => write!(f, "{command} in {}", scope.database),
            Self::ChangeArchive(change) => change.fmt(f),
            Self::ChangeLocks(change) => change.fmt(f),
            Self::ChangeObject(change) => change.fmt(f),
            Self::ChangeRelation(change) => change.fmt(f),
            Self::MoveSequence { sequence, how } => write!(f, "sequence {sequence} {how}"),
            Self::EnsureChunks { table, points } => {
                write!(f, "ensure chunks {table} points={}", points.len())
            }
            Self::DropChunks { table, chunks, .. } => {
                write!(f, "drop chunks {table} {}", list(chunks))
            }
            Self::Commit(record) => write!(f, "commit {record}"),
            Self::Abort { txn } => write!(f, "abort {txn}"),
            Self::Progress { rid, applied } => {
                write!(f, "progress {rid}")?;
                applied.iter().try_for_each(|(chunk, csn)| write!(f, " {chunk}={csn}"))
            }
            Self::BlockNewChunks(block) => block.fmt(f),
            Self::SetHealth { rid, health } => write!(f, "health {rid} {health}"),
            Self::SetLearner { id, learner } => write!(f, "learner {id} {learner}"),
            Self::SetZone { rid, zone } => {
                write!(f, "zone {rid} {}", zone.as_deref().unwrap_or("-"))
            }
            Self::SetDiskState { rid, state } => write!(f, "disk {rid} {state}"),
            Self::NodeReset { rid, disk, held } => {
                write!(f, "reset {rid} disk={disk} {}", list(held))
            }
            Self::Shrink { rid, chunks } => write!(f, "shrink {rid} {}", list(chunks)),
            Self::Return { rid, held } => write!(f, "return {rid} {}", list(held)),
            Self::StartJoin { chunk, rid } => write!(f, "start join {chunk} {rid}"),
            Self::DropJoin { chunk, rid } => write!(f, "drop join {chunk} {rid}"),
            Self::FinishJoin { rid, held } => write!(f, "finish join {rid} {held}"),
            Self::RemoveReplica { chunk, rid } => write!(f, "remove replica {chunk} {rid}"),
            Self::RemoveReplicas { rid, chunks } => {
                write!(f, "remove replicas {rid} {}", list(chunks))
            }
            Self::MoveBuckets(moves) => write!(f, "move buckets {}", list(moves)),
            Self::PinChunks { chunks, pinned } => write!(f, "pin {} {pinned}", list(chunks)),
            Self::AcceptLoss { rid, held, rows } => {
                write!(f, "accept loss {rid} {held} rows={rows}")
            }
            Self::BeginSeal { chunk, epoch } => write!(f, "begin seal {chunk} {epoch}"),
            Self::Seal { chunk, epoch } => write!(f, "seal {chunk} {epoch}"),
            Self::SetDraining { node, draining: true } => write!(f, "drain {node}"),
            Self::SetDraining { node, draining: false } => write!(f, "undrain {node}"),
            Self::AlterDataNode { node, rpc, available } => {
                write!(f, "alter {node}")?;
                rpc.iter().try_for_each(|rpc| write!(f, " rpc={rpc}"))?;
                available.iter().try_for_each(|available| write!(f, " available={available}"))
            }
            Self::AttachDataNode { node, table, .. } => write!(f, "attach {node} {table}"),
            Self::DetachDataNode { node, table, how } => {
                let table = table.map_or_else(|| "all".to_owned(), |table| table.to_string());
                write!(f, "detach {node} {table} force={}", how.force)
            }
            Self::DeleteDataNode { node, how, .. } => {
                write!(f, "delete {node} force={}", how.force)
            }
            Self::RecordBackup => f.write_str("record backup"),
            Self::SetDefaultReplicationFactor(factor) => write!(f, "default factor {factor}"),
            Self::SetReplicationFactor { table, factor } => write!(f, "factor {table} {factor}"),
            Self::ChangeDimension { table, change } => write!(f, "dimension {table} {change}"),
            Self::ReplaceChunks { table, snapshot } => write!(f, "replace {table} at {snapshot}"),
            Self::RequireChunks { table, chunks } => write!(f, "require {table} {}", list(chunks)),
            Self::SetMinInSync { table, replicas } => write!(f, "min in sync {table} {replicas}"),
            Self::SetCompression { table, compression: Some(how) } => {
                write!(f, "set compression {table} {how}")
            }
            Self::SetCompression { table, .. } => write!(f, "set compression {table} none"),
            Self::AskCompression { chunks, compress: true } => {
                write!(f, "compress {}", list(chunks))
            }
            Self::AskCompression { chunks, .. } => write!(f, "decompress {}", list(chunks)),
            Self::SetChunkCompressed { chunk, bytes: (before, after), csn } => {
                write!(f, "compressed {chunk}@{csn} {before}->{after}")
            }
            Self::AddJob { table, policy, schedule, .. } => {
                write!(f, "add job {table} {policy:?} every={}", schedule.every_ms)
            }
            Self::AddRoutineJob { call, .. } => write!(f, "add job that calls {}", call.routine),
            Self::ClaimJob { job } => write!(f, "claim job {job}"),
            Self::AlterJob { job, changes } => write!(f, "alter job {job} {changes:?}"),
            Self::FinishJob { job, report } => write!(f, "finish job {job} {report:?}"),
            Self::RemoveJob { job } => write!(f, "remove job {job}"),
            Self::RunJob { job, at_once } => write!(f, "run job {job} at_once={at_once}"),
            Self::OrderCopy(order) => write!(f, "order {order}"),
            Self::CancelOrder { operation } => write!(f, "cancel {operation}"),
            Self::SetRebalancing(wanted) => write!(f, "set {wanted}"),
            Self::AdvanceTime { access, at_ms } => write!(f, "clock {access} {at_ms}"),
            Self::RemoveAccess { id } => write!(f, "remove access {id}"),
            Self::ReserveIds { owner, .. } => write!(f, "reserve ids for {owner}"),
            Self::CommitStaged(commit) => {
                write!(f, "commit {} with {} changes", commit.record, commit.changes.len())
            }
            Self::CreateRole { name, changes } => {
                write!(f, "create role {name} {}", list(changes))
            }
            Self::AlterRole { name, changes } => write!(f, "alter role {name} {}", list(changes)),
            Self::DropRole { names, .. } => write!(f, "drop role {}", list(names)),
            Self::ReassignOwned { from, to } => write!(f, "reassign {} to {to}", list(from)),
            Self::GrantPrivileges { roles, privileges, grant } => {
                let privileges: Vec<_> = privileges.iter().collect();
                let verb = if *grant { "grant" } else { "revoke" };
                write!(f, "{verb} {} {}", list(&privileges), list(roles))
            }
            Self::ChangeAccess(change) => change.fmt(f),
            Self::SetFirstPassword { .. } => write!(f, "set first password"),
            Self::AddToken { hash, expires_ms } => write!(f, "add token {hash} {expires_ms}"),
            Self::UseToken { hash, request } => write!(f, "use token {hash} {request}"),
            Self::RevokeCertificates(target) => write!(f, "revoke certificates {target:?}"),
            Self::RaiseVersion { to } => write!(f, "raise version to {to}"),
        }
    }
}

impl fmt::Display for Held {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { chunk, csn, chain } = self;
        write!(f, "{chunk}@{csn}:{chain:x}")
    }
}

impl fmt::Display for HypertableSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "time={} interval={}", self.time_column, self.interval)?;
        if let Some((column, partitions)) = &self.space {
            write!(f, " space={column}")?;
            partitions.iter().try_for_each(|number| write!(f, " partitions={number}"))?;
        }
        write!(f, " rf={}", self.replication_factor)?;
        self.data_nodes.iter().try_for_each(|nodes| write!(f, " nodes={}", list(nodes)))
    }
}

impl fmt::Display for CommitRecord {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.txn)?;
        if let Some((id, hash)) = &self.write {
            write!(f, " write={id}:{hash:x}")?;
        }
        for write in &self.member_writes {
            write!(f, " member={}:{:x}:{}", write.id, write.hash, write.rows)?;
        }
        if let Some(claim) = &self.locks {
            write!(f, " owner={} ends={}", claim.owner, list(&claim.ending))?;
        }
        if let Some(fold) = &self.fold {
            write!(f, " fold={}{}@{}", fold.cagg, fold.buckets, fold.snapshot)?;
        }
        self.parts.iter().try_for_each(|part| write!(f, " [{part}]"))
    }
}

impl fmt::Display for CommitPart {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { chunk, epoch, acks, hash, rows, table_version, keyed } = self;
        write!(f, "{chunk} {epoch} acks={} hash={hash:x} rows={rows}", list(acks))?;
        write!(f, " v{table_version}{}", if *keyed { " keyed" } else { "" })
    }
}

impl fmt::Display for Outcome {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Done => write!(f, "done"),
            Self::Boot(boot) => write!(f, "boot {boot}"),
            Self::Data(node) => node.fmt(f),
            Self::Table(table, true) => table.fmt(f),
            Self::Table(table, false) => write!(f, "existing {table}"),
            Self::Chunks(chunks) => lines(f, chunks),
            Self::Dropped(chunks) => write!(f, "dropped {}", list(chunks)),
            Self::Committed { decision, .. } => decision.fmt(f),
            Self::Duplicate { csn, rows } => write!(f, "duplicate csn={csn} rows={rows}"),
            Self::Aborted => write!(f, "aborted"),
            Self::Changed(chunks) => write!(f, "changed {}", list(chunks)),
            Self::LossAccepted { chunk, loss } => write!(f, "lost {chunk} {loss}"),
            Self::Job(job, true) => job.fmt(f),
            Self::Job(job, false) => write!(f, "existing {job}"),
            Self::Nodes { changed, notices } | Self::Roles { changed, notices } => {
                write!(f, "changed {changed}")?;
                notices.iter().try_for_each(|notice| write!(f, "\n{notice}"))
            }
            Self::Values { first, increment, count } => {
                write!(f, "values first={first} increment={increment} count={count}")
            }
            Self::Reserved(_) => write!(f, "reserved"),
        }
    }
}

/// Joins values with commas, without spaces. An empty list is a dash.
pub(crate) fn list<T: fmt::Display>(values: &[T]) -> String {
    if values.is_empty() {
        return "-".to_owned();
    }
    values.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

fn lines(f: &mut fmt::Formatter<'_>, chunks: &[Chunk]) -> fmt::Result {
    chunks.iter().enumerate().try_for_each(|(at, chunk)| {
        let end = if at == 0 { "" } else { "\n" };
        write!(f, "{end}{chunk}")
    })
}
