//! Transaction blocks with DDL, in golden scripts and with random commands. In a script, a line with a prefix belongs to
//! the block of that name: its commands are staged, `commit` commits them with the rows, and `rollback` forgets them.

use std::collections::BTreeMap;

use goldenscript::{Command as Line, Context, Runner as _};
use hypertide_proto::ids::{AccessId, Boot, ChunkId, Csn, Epoch, JobId, TableId, TxnId};
use proptest::{collection::vec, prelude::*};

use super::{
    Kept, laws,
    relations::{self, PLAIN, take},
    script::{Answer, Script},
};
use crate::catalog::{
    Catalog, Changes, Chunk, Command, CommitRecord, Counters, Health, LastIds, Outcome, Policy,
    Reject, RelationChange, Schedule, Span, StagedChange, StagedCommit, apply::Step,
};

/// The open blocks by name.
pub(super) type Blocks = BTreeMap<String, OpenBlock>;

/// An open transaction block with DDL.
#[derive(Clone)]
pub(super) struct OpenBlock {
    /// The transaction that reserves its ids.
    owner: TxnId,
    changes: Vec<StagedChange>,
    /// The replicated catalog at the last look, without and with the changes.
    seen: Option<(Catalog, Catalog)>,
    told: Vec<Told>,
}

/// A statement of a block that changed something, as its session was told.
#[derive(Clone)]
struct Told {
    command: Command,
    /// The counters before it reserved its ids.
    counters: Counters,
    outcome: Outcome,
}

impl OpenBlock {
    fn new(owner: TxnId) -> Self {
        Self { owner, changes: Vec::new(), seen: None, told: Vec::new() }
    }

    /// Returns the catalog as the block sees it. Reusing the result of the last look must make no difference.
    fn look(&mut self, newest: &Catalog) -> Result<Catalog, Reject> {
        let (mut repeated, mut changes) = (newest.clone(), self.changes.clone());
        let expected = repeated.restage(&mut changes, None).map(|()| shown(&repeated));
        let mut seen = newest.clone();
        let earlier = self.seen.as_ref().map(|(base, staged)| (base, staged));
        let restaged = seen.restage(&mut self.changes, earlier);
        assert_eq!(restaged.clone().map(|()| shown(&seen)), expected);
        assert_eq!(self.changes, changes);
        restaged?;
        seen.check().unwrap_or_else(|broken| panic!("as a block sees it: {broken}"));
        self.seen = Some((newest.clone(), seen.clone()));
        Ok(seen)
    }

    /// Repeats what the session was told on another catalog, without using the staged changes: DDL by the ordinary
    /// commands, and each new chunk with those of its replicas that have not failed.
    fn replay(&self, kept: &Kept) -> Result<Catalog, Reject> {
        let mut catalog = kept.catalog.clone();
        for Told { command, counters, outcome } in &self.told {
            let Counters { table, dimension, chunk, job, .. } = *counters;
            catalog.counters =
                Counters { table, dimension, chunk, job, ..catalog.counters.clone() };
            if let Outcome::Chunks(chunks) = outcome {
                let made: BTreeMap<ChunkId, &Chunk> =
                    chunks.iter().filter(|at| at.id > chunk).map(|at| (at.id, at)).collect();
                made.into_values().for_each(|made| add_chunk(&mut catalog, made));
            } else {
                let (csn, changes) = (kept.csn.next(), &mut Changes::default());
                catalog.apply(command, csn, kept.at_ms, changes)?;
            }
        }
        Ok(catalog)
    }

    /// Commits the block. Returns an error if the commit was accepted, but the catalog is not what the session was
    /// told.
    fn commit(self, kept: &mut Kept, txn: TxnId) -> Result<Result<Outcome, Reject>, String> {
        let replayed = self.replay(kept);
        let record = CommitRecord::new(txn, None, Vec::new());
        let commit = StagedCommit { owner: self.owner, changes: self.changes, record };
        let answer = kept.apply(&Command::CommitStaged(Box::new(commit)));
        if let Ok(Outcome::Committed { .. }) = &answer {
            let expected = replayed.map_err(|reject| format!("not refused: {reject}"))?;
            let (expected, found) = (without_epochs(&expected), without_epochs(&kept.catalog));
            if found != expected {
                return Err(format!("committed {found:#?}\ninstead of {expected:#?}"));
            }
        }
        Ok(answer)
    }
}

fn add_chunk(catalog: &mut Catalog, told: &Chunk) {
    let mut step =
        Step { csn: Csn(0), at_ms: 0, clock_ms: 0, wall_ms: 0, changes: Changes::default() };
    let mut chunk = told.clone();
    chunk.in_sync.retain(|rid| {
        let node = catalog.data_node(rid.node).filter(|node| node.rid == *rid);
        node.is_some_and(|node| node.health != Health::Down)
    });
    chunk.name = catalog.next_chunk_name(chunk.table, chunk.id, &mut step);
    catalog.put_chunk(chunk, &mut step);
}

fn shown(catalog: &Catalog) -> Vec<String> {
    let definitions = catalog.tables().map(ToString::to_string);
    let definitions = definitions.chain(catalog.jobs().map(ToString::to_string));
    definitions.chain(catalog.chunks().map(ToString::to_string)).collect()
}

/// Like [`shown`], but without the epochs of chunks. They depend on how often a block looked at the catalog.
fn without_epochs(catalog: &Catalog) -> Vec<String> {
    let mut catalog = catalog.clone();
    let chunks: Vec<Chunk> = catalog.chunks().cloned().collect();
    for chunk in chunks {
        catalog.chunks.insert(chunk.id, Chunk { epoch: Epoch(0), ..chunk });
    }
    shown(&catalog)
}

/// Runs a line of a block.
pub(super) fn run(script: &mut Script, name: &str, line: &Line, context: &Context) -> Answer {
    // CSNs never repeat, so neither do the numbers made from them.
    let seq = 1000 + script.kept.csn.0;
    let owner = TxnId { access: AccessId(1), boot: Boot(1), seq };
    let mut block = script.blocks.get(name).cloned().unwrap_or_else(|| OpenBlock::new(owner));
    if line.name == "rollback" {
        script.blocks.remove(name);
        return Ok(script.kept.apply(&Command::Abort { txn: block.owner })?.to_string());
    }
    let mut seen = Script { kept: script.kept.clone(), ..Script::default() };
    seen.kept.catalog = block.look(&script.kept.catalog)?;
    if matches!(line.name.as_str(), "show" | "columns" | "chunk_at") {
        let mut context = context.clone();
        context.prefix = None;
        return seen.run(line, &context);
    }
    let command = seen.command(line, context)?;
    if let Command::Commit(record) = command {
        let OpenBlock { owner, changes, .. } = block;
        let commit = Command::CommitStaged(Box::new(StagedCommit { owner, changes, record }));
        let outcome = script.kept.apply(&commit)?;
        if matches!(outcome, Outcome::Committed { .. }) {
            script.blocks.remove(name);
        }
        return Ok(outcome.to_string());
    }
    let outcome = stage(&mut script.kept, &mut block, &command)?;
    script.blocks.insert(name.to_owned(), block);
    Ok(outcome.to_string())
}

/// Runs a command in a block.
fn stage(kept: &mut Kept, block: &mut OpenBlock, command: &Command) -> Result<Outcome, Reject> {
    let mut seen = block.look(&kept.catalog)?;
    let (counts, counters) = (seen.count_ids(command)?, kept.catalog.counters.clone());
    let mut ids = LastIds::default();
    if !counts.is_empty() {
        let reserve = Command::ReserveIds { owner: block.owner, counts };
        let Outcome::Reserved(last) = kept.apply(&reserve)? else { panic!("no ids") };
        ids = last;
        seen = block.look(&kept.catalog)?;
    }
    let (outcome, made) = seen.stage(command, ids, counts)?;
    seen.check().unwrap_or_else(|broken| panic!("after {command} in a block: {broken}"));
    made.into_iter().for_each(|change| change.append_to(&mut block.changes));
    block.seen = Some((kept.catalog.clone(), seen));
    // Without an option such as IF NOT EXISTS, every accepted statement changes something.
    if !matches!(outcome, Outcome::Table(_, false)) {
        block.told.push(Told { command: command.clone(), counters, outcome: outcome.clone() });
    }
    Ok(outcome)
}

fn txn(seq: u64) -> TxnId {
    TxnId { access: AccessId(1), boot: Boot(1), seq }
}

fn add_job(table: TableId) -> Command {
    Command::AddJob {
        table,
        owner: "ann".to_owned(),
        policy: Policy::Retention { drop_after: Span::default() },
        // A job without a first time starts with the log time, which differs between the looks of a block.
        schedule: Schedule::new(1_000, Some(5)),
        if_not_exists: false,
    }
}

fn draft() -> impl Strategy<Value = laws::Draft> {
    let add = (1u64..5).prop_map(|table| add_job(TableId(table)));
    let remove = (1_000u64..1_004).prop_map(|job| Command::RemoveJob { job: JobId(job) });
    let jobs = prop_oneof![add, remove].prop_map(laws::Draft::Whole);
    prop_oneof![9 => laws::draft(), 1 => jobs]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(128))]

    /// The commit gives everybody the tables, jobs and chunks that the transaction saw, whatever others did meanwhile.
    /// It is refused only if others did something, for the reason that the transaction itself would have noticed.
    #[test]
    fn a_commit_publishes_what_its_block_saw(
        alone in any::<bool>(),
        drafts in vec((any::<bool>(), draft()), 1..60),
    ) {
        let (mut kept, mut block, mut disturbed) = (laws::founded(), OpenBlock::new(txn(900)), false);
        for (inside, draft) in &drafts {
            let Some(command) = laws::finish(draft, &mut kept) else { continue };
            let ddl = command.can_be_staged() || matches!(command, Command::EnsureChunks { .. });
            let begun = !block.told.is_empty();
            // Refused commands are part of the game.
            if *inside && ddl {
                drop(stage(&mut kept, &mut block, &command));
            } else if !(alone && begun) {
                disturbed |= kept.apply(&command).is_ok() && begun;
            }
        }
        let seen = block.look(&kept.catalog);
        let fenced = kept.catalog.fate(block.owner).is_some();
        let answer = block.commit(&mut kept, txn(901)).map_err(TestCaseError::fail)?;
        match seen {
            _ if fenced => prop_assert!(matches!(answer, Err(Reject::Fenced(_)))),
            Err(reject) => {
                prop_assert!(disturbed, "refused without a reason: {}", reject);
                prop_assert_eq!(answer, Err(reject));
            }
            Ok(seen) => {
                prop_assert!(matches!(answer, Ok(Outcome::Committed { .. })), "{:?}", answer);
                prop_assert_eq!(shown(&seen), shown(&kept.catalog));
            }
        }
    }
}

/// Returns a catalog with two hypertables, and a block that changes both and creates a table.
fn changed_tables() -> (Kept, OpenBlock) {
    let (mut kept, mut block) = (laws::founded(), OpenBlock::new(txn(900)));
    let tables = ["one", "two"].map(|name| laws::hypertable(&mut kept, name, 10, Some(4)));
    let ensure = |table, time: i64| Command::EnsureChunks { table, points: vec![vec![time, 0]] };
    tables.iter().for_each(|table| drop(kept.apply(&ensure(*table, 0)).expect("a chunk")));
    let Ok(Outcome::Job(job, true)) = kept.apply(&add_job(tables[1])) else { panic!("no job") };
    let statements = [
        laws::new_table("new", false),
        Command::TruncateTables { tables: vec![tables[0]] },
        ensure(tables[0], 0),
        Command::SetReplicationFactor { table: tables[1], factor: 3 },
        Command::RemoveJob { job: job.id },
    ];
    for command in &statements {
        stage(&mut kept, &mut block, command).expect("it is accepted");
    }
    (kept, block)
}

/// Shows that the comparison above can fail.
#[test]
fn a_commit_that_loses_a_change_is_noticed() {
    let (kept, block) = changed_tables();
    assert!(matches!(block.clone().commit(&mut kept.clone(), txn(901)), Ok(Ok(_))));
    for lost in 0..block.changes.len() {
        let mut block = block.clone();
        block.changes.remove(lost);
        let answer = block.commit(&mut kept.clone(), txn(901));
        assert!(!matches!(answer, Ok(Ok(_))), "without change {lost}");
    }
}

#[test]
fn changes_are_repeated_only_if_others_touched_the_same_tables() {
    let (mut kept, mut block) = changed_tables();
    let other = laws::hypertable(&mut kept, "three", 10, Some(4));
    let ensure = Command::EnsureChunks { table: other, points: vec![vec![0, 0]] };
    kept.apply(&ensure).expect("a chunk");
    block.look(&kept.catalog).expect("nothing in its way");
    let reuses = |kept: &Kept, block: &OpenBlock| {
        let (base, staged) = block.seen.as_ref().expect("it has looked");
        kept.catalog.merge_staged(base, staged, &block.changes).is_some()
    };
    let write = |kept: &mut Kept, table: TableId| {
        let chunk = kept.catalog.chunks_of(table).next().expect("a chunk").id;
        let txn = txn(kept.csn.0);
        let commit = laws::Draft::Commit { txn, chunks: vec![chunk.0], write: None, lazy: false };
        let command = laws::finish(&commit, kept).expect("a command");
        kept.apply(&command).expect("a commit");
    };
    write(&mut kept, other);
    let counts = crate::catalog::IdCounts { chunks: 5, ..Default::default() };
    kept.apply(&Command::ReserveIds { owner: block.owner, counts }).expect("ids");
    assert!(reuses(&kept, &block), "rows of another table, and ids");
    block.look(&kept.catalog).expect("nothing in its way");
    let changed = kept.catalog.table_named("public", "two").expect("a table").id;
    write(&mut kept, changed);
    assert!(!reuses(&kept, &block), "rows of a table that it changes");
    block.look(&kept.catalog).expect("nothing in its way");
    kept.apply(&laws::new_table("four", false)).expect("a table");
    assert!(!reuses(&kept, &block), "another table");
}

#[test]
fn a_block_that_alters_a_sequence_shares_no_value_with_others() {
    for restart in [None, Some(1)] {
        let (mut kept, mut block) = (laws::founded(), OpenBlock::new(txn(900)));
        let sequence = relations::create_sequence(&mut kept, PLAIN);
        let alter =
            RelationChange::AlterSequence { sequence, options: PLAIN, owned_by: None, restart };
        for command in [relations::command(alter), take(sequence, 2)] {
            stage(&mut kept, &mut block, &command).expect("it is accepted");
        }
        let changes = block.changes.len();
        stage(&mut kept, &mut block, &take(sequence, 1)).expect("it is accepted");
        assert_eq!(block.changes.len(), changes, "the moves are one change");
        let mut alone = kept.clone();
        assert!(matches!(block.clone().commit(&mut alone, txn(901)), Ok(Ok(_))));
        assert_eq!(
            alone.apply(&take(sequence, 1)),
            Ok(Outcome::Values { first: 4, increment: 1, count: 1 })
        );
        kept.apply(&take(sequence, 1)).expect("the block holds no lock");
        assert_eq!(
            block.commit(&mut kept, txn(901)),
            Ok(Err(Reject::ChangedConcurrently("s".to_owned())))
        );
    }
}
