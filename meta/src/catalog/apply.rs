//! Application of commands: one entry point that dispatches to the module of each command.

use hypertide_proto::ids::Csn;

use super::{
    Catalog, Changes, ChunkState, Command, Outcome, Reject, RowKey, clock::LeaderTime,
    nodes::access::Endpoints, nodes::data::Arrival, relations::table::NewTable,
};

/// State of one command while it is applied: its position in the log, and the rows that it changed.
#[derive(Debug)]
pub(crate) struct Step {
    /// CSN of the command, used if it is a commit.
    pub(crate) csn: Csn,
    /// Log time in milliseconds.
    pub(crate) at_ms: u64,
    /// The leader's clock in milliseconds, or log time if that is less. Data must not be dropped before its time
    /// because log time is ahead.
    pub(crate) clock_ms: u64,
    /// The leader's clock in milliseconds, also while log time lags. Only for comparisons with the clocks of others.
    pub(crate) wall_ms: u64,
    /// Rows changed so far.
    pub(crate) changes: Changes,
}

impl Catalog {
    /// Applies one command at `csn`, at the leader's time `at_ms`, and adds the rows that it changed to `changes`.
    ///
    /// Log time is the greatest `at_ms` so far: a leader whose clock is slow cannot turn it back, and one whose clock
    /// is far ahead is ignored (`clock.rs`). A refused command leaves the catalog and `changes` as they were.
    pub fn apply(
        &mut self,
        command: &Command,
        csn: Csn,
        at_ms: u64,
        changes: &mut Changes,
    ) -> Result<Outcome, Reject> {
        self.apply_at(command, csn, LeaderTime { clock_ms: at_ms, log_ms: None }, changes)
    }

    /// Like [`Self::apply`], for a leader that may have found log time ahead of its clock.
    pub(crate) fn apply_at(
        &mut self,
        command: &Command,
        csn: Csn,
        time: LeaderTime,
        changes: &mut Changes,
    ) -> Result<Outcome, Reject> {
        let at_ms = self.log_time_at(time);
        let clock_ms = time.clock_ms.min(at_ms);
        let wall_ms = time.clock_ms;
        let mut step = Step { csn, at_ms, clock_ms, wall_ms, changes: Changes::default() };
        let fenced = self.find_fenced_alterations(command);
        let outcome = self.run(command, &mut step)?;
        self.refuse_overtaken_writes(&fenced, &mut step);
        self.counters.time_ms = step.at_ms;
        step.changes.touch(RowKey::Counters);
        self.sweep(&mut step);
        hypertide_proto::self_check_eq!(
            self.check_touched(&step.changes),
            Ok(()),
            "after {command}"
        );
        changes.merge(step.changes);
        Ok(outcome)
    }

    /// Runs a command in the scope, if the cluster has its version.
    pub(crate) fn run(&mut self, command: &Command, step: &mut Step) -> Result<Outcome, Reject> {
        self.check_version_of(command)?;
        if self.scope.is_default() || !command.can_be_staged() {
            return self.dispatch(command, step);
        }
        self.check_scope()?;
        match self.scope.temporary {
            Some(_) => self.run_beside_temp_schema(command, step),
            None => self.dispatch(command, step),
        }
    }

    /// Dispatches the command. Each callee checks everything before it writes anything.
    #[expect(clippy::too_many_lines, reason = "a line or two for each command")]
    pub(super) fn dispatch(
        &mut self,
        command: &Command,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        match command {
            Command::RegisterAccess { id, rpc, pg, flight, http } => {
                self.register_access(*id, Endpoints { rpc, pg, flight, http }, step)
            }
            Command::RegisterData { rid, name, disk, rpc, http, certificate, zone } => {
                let arrival = Arrival {
                    name,
                    disk: *disk,
                    rpc,
                    http,
                    certificate: *certificate,
                    zone: zone.as_deref(),
                };
                match rid {
                    None => self.register_new_data(arrival, step),
                    Some(rid) => self.register_known_data(*rid, arrival, step),
                }
            }
            Command::CreateTable { schema, name, owner, columns, if_not_exists } => {
                let new = NewTable { schema, name, owner, columns };
                self.create_table(new, *if_not_exists, step)
            }
            Command::CreateHypertable { table, spec, if_not_exists } => {
                self.create_hypertable(*table, spec, *if_not_exists, step)
            }
            Command::AlterTable { table, changes } => self.alter_table(*table, changes, step),
            Command::ChangeDimension { table, change } => {
                self.change_dimension(*table, change, step)
            }
            &Command::ReplaceChunks { table, snapshot: at } => self.replace_chunks(table, at, step),
            Command::RequireChunks { table, chunks } => self.require_chunks(*table, chunks),
            Command::DropTables { tables } => self.drop_tables(tables, step),
            Command::TruncateTables { tables } => self.truncate_tables(tables, step),
            Command::ChangeObject(change) => self.change_object(change, step),
            Command::ChangeRelation(change) => self.change_relation(change, step),
            Command::MoveSequence { sequence, how } => self.move_sequence(*sequence, *how, step),
            Command::EnsureChunks { table, points } => self.ensure_chunks(*table, points, step),
            Command::DropChunks { table, chunks, force } => {
                self.drop_chunks(*table, chunks, *force, step)
            }
            Command::Commit(record) => self.commit(record, step),
            Command::Abort { txn } => self.abort(*txn, step),
            Command::Progress { rid, applied } => self.progress(*rid, applied, step),
            Command::BlockNewChunks(block) => self.block_new_chunks(*block, step),
            Command::AdvanceTime { access, at_ms } => self.advance_time(*access, *at_ms, step),
            Command::RemoveAccess { id } => self.remove_access(*id, step),
            Command::SetHealth { rid, health } => self.set_health(*rid, *health, step),
            Command::SetLearner { id, learner } => Ok(self.set_learner(*id, *learner, step)),
            Command::SetZone { rid, zone } => self.set_zone(*rid, zone.as_deref(), step),
            Command::SetDiskState { rid, state } => self.set_disk_state(*rid, *state, step),
            Command::NodeReset { rid, disk, held } => self.reset_node(*rid, (*disk, held), step),
            Command::SetDraining { node, draining } => self.set_draining(node, *draining, step),
            Command::AlterDataNode { node, rpc, available } => {
                self.alter_data_node(node, rpc.as_deref(), *available, step)
            }
            Command::AttachDataNode { node, table, if_not_attached, repartition } => {
                self.attach_data_node((node, *table), *if_not_attached, *repartition, step)
            }
            Command::DetachDataNode { node, table, how } => {
                self.detach_data_node(node, *table, *how, step)
            }
            Command::DeleteDataNode { node, if_exists, how } => {
                self.delete_data_node(node, *if_exists, *how, step)
            }
            Command::SetReplicationFactor { table, factor } => {
                self.set_replication_factor(*table, *factor, step)
            }
            Command::RecordBackup => Ok(self.record_backup(step)),
            Command::SetDefaultReplicationFactor(factor) => self.set_default_factor(*factor, step),
            Command::SetMinInSync { table, replicas } => {
                self.set_min_in_sync(*table, *replicas, step)
            }
            Command::SetCompression { table, compression } => {
                self.set_compression(*table, compression.as_ref(), step)
            }
            Command::SetRebalancing(wanted) => self.set_rebalancing(wanted, step),
            Command::Shrink { rid, chunks } => self.shrink(*rid, chunks, step),
            Command::Return { rid, held } => self.return_replicas(*rid, held, step),
            Command::StartJoin { chunk, rid } => self.start_join(*chunk, *rid, step),
            Command::DropJoin { chunk, rid } => self.drop_join(*chunk, *rid, step),
            Command::FinishJoin { rid, held } => self.finish_join(*rid, held, step),
            Command::RemoveReplica { chunk, rid } => self.remove_replica(*chunk, *rid, step),
            Command::RemoveReplicas { rid, chunks } => Ok(self.remove_replicas(*rid, chunks, step)),
            Command::MoveBuckets(moves) => Ok(self.move_buckets(moves, step)),
            Command::PinChunks { chunks, pinned } => Ok(self.pin_chunks(chunks, *pinned, step)),
            Command::AcceptLoss { rid, held, rows } => self.accept_loss(*rid, (held, *rows), step),
            Command::Seal { chunk, epoch } => self.seal(*chunk, *epoch, ChunkState::Sealed, step),
            Command::BeginSeal { chunk, epoch } => {
                self.seal(*chunk, *epoch, ChunkState::Sealing, step)
            }
            Command::AskCompression { chunks, compress } => {
                self.ask_compression(chunks, *compress, step)
            }
            Command::SetChunkCompressed { chunk, bytes, csn } => {
                self.set_chunk_compressed(*chunk, *bytes, *csn, step)
            }
            Command::AddJob { table, owner, policy, schedule, if_not_exists } => {
                self.add_job((*table, owner), *policy, schedule.clone(), *if_not_exists, step)
            }
            Command::AddRoutineJob { call, owner, schedule } => {
                self.add_routine_job(call, owner, schedule, step)
            }
            Command::ClaimJob { job } => self.claim_job(*job, step),
            Command::AlterJob { job, changes } => self.alter_job(*job, changes, step),
            Command::FinishJob { job, report } => self.finish_job(*job, report, step),
            Command::RemoveJob { job } => self.remove_job(*job, step),
            Command::RunJob { job, at_once } => self.run_job(*job, *at_once, step),
            Command::OrderCopy(order) => self.order_copy(order, step),
            Command::CancelOrder { operation } => self.cancel_order(operation, step),
            Command::ReserveIds { owner, counts } => self.reserve_ids(*owner, *counts, step),
            Command::CommitStaged(commit) => self.commit_staged(commit, step),
            Command::CreateRole { name, changes } => self.create_role(name, changes, step),
            Command::AlterRole { name, changes } => self.alter_role(name, changes, step),
            Command::DropRole { names, if_exists } => self.drop_roles(names, *if_exists, step),
            Command::ReassignOwned { from, to } => self.reassign_owned(from, to, step),
            Command::GrantPrivileges { roles, privileges, grant } => {
                self.grant_privileges(roles, privileges, *grant, step)
            }
            Command::SetFirstPassword { verifier } => self.set_first_password(verifier, step),
            Command::AddToken { hash, expires_ms } => self.add_token(*hash, *expires_ms, step),
            Command::UseToken { hash, request } => self.use_token(*hash, *request, step),
            Command::RevokeCertificates(target) => self.revoke_clients(target, step),
            Command::ChangeAccess(change) => self.change_access(change, step),
            Command::ChangeDatabase(change) => self.change_database(change, step),
            Command::InScope { scope, command } => {
                self.run_in_scope(*scope, |catalog| catalog.run(command, step))
            }
            Command::ChangeArchive(change) => self.change_archive(change, step),
            Command::ChangeLocks(change) => self.change_locks(change, step),
            Command::RaiseVersion { to } => Ok(self.raise_version(*to, step)),
        }
    }
}
