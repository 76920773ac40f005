//! The functions `compress_chunk`, `decompress_chunk` and `recompress_chunk`, also under the names of the columnstore.
//!
//! The catalog first stores the requested state of the chunk, then every in-sync replica is asked to rewrite the chunk,
//! and finally the catalog records that all replicas have done so. If this access node, the statement or a replica
//! fails in between, the Raft leader completes the request.

use std::{
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
    time::{Duration, Instant},
};

use bytes::Bytes;
use futures::{StreamExt as _, stream};
use hypertide_meta::{
    catalog::{Chunk, Command, DataNode, Outcome, Table},
    reconcile::compress_request,
};
use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, Csn, Rid},
    wire::storage::{ChunkReport, DecompressRequest},
};
use hypertide_runtime::{Error, access::Right};
use hypertide_sql::{parser::regclass, quoting::quote_identifier};
use hypertide_system_catalog::{
    typed_row::cell_types::Text,
    views::timescale::{STATUS_COMPRESSED, compression_status},
};

use super::descriptor::{
    AdminFunction, FunctionEffect,
    parameters::{Arguments, ParameterType as Type, flag, optional, required},
    result_shape::OneValue,
    returning,
};
use crate::{
    Engine, Session,
    session::{Frame, transaction_block::Rewritten},
};

/// Another name of the parameter `chunk`.
const CHUNK_ALIAS: &str = "uncompressed_chunk";
/// Number of chunks that a statement rewrites at the same time, unless they lie on more data nodes.
const CHUNKS_AT_ONCE: usize = 4;
/// Pause before a failed replica, or its replacement, is asked again.
const RETRY_DELAY: Duration = Duration::from_millis(200);

pub(super) const COMPRESS_CHUNK: AdminFunction = AdminFunction {
    name: "compress_chunk",
    summary: "Compresses a chunk.",
    parameters: &[
        required("chunk", Type::Regclass),
        flag("if_not_compressed", true),
        optional(CHUNK_ALIAS, Type::Regclass),
        flag("recompress", false),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(
        OneValue<Option<Text>>,
        all_calls = run,
        ChunkFunction::new(Change::Compress, "if_not_compressed")
    ),
};

pub(super) const DECOMPRESS_CHUNK: AdminFunction = AdminFunction {
    name: "decompress_chunk",
    summary: "Decompresses a chunk.",
    parameters: &[
        required("chunk", Type::Regclass),
        flag("if_compressed", true),
        optional(CHUNK_ALIAS, Type::Regclass),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(
        OneValue<Option<Text>>,
        all_calls = run,
        ChunkFunction::new(Change::Decompress, "if_compressed")
    ),
};

pub(super) const RECOMPRESS_CHUNK: AdminFunction = AdminFunction {
    name: "recompress_chunk",
    summary: "Compresses a chunk again after its rows have changed.",
    parameters: &[
        required("chunk", Type::Regclass),
        flag("if_not_compressed", false),
        optional(CHUNK_ALIAS, Type::Regclass),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(
        OneValue<Option<Text>>,
        all_calls = run,
        ChunkFunction::new(Change::Recompress, "if_not_compressed")
    ),
};

pub(super) const CONVERT_TO_COLUMNSTORE: AdminFunction = AdminFunction {
    name: "convert_to_columnstore",
    summary: "Compresses a chunk, as compress_chunk does.",
    parameters: &[
        required("chunk", Type::Regclass),
        flag("if_not_columnstore", true),
        flag("recompress", false),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(
        OneValue<Option<Text>>,
        all_calls = run,
        ChunkFunction::new(Change::Compress, "if_not_columnstore")
    ),
};

pub(super) const CONVERT_TO_ROWSTORE: AdminFunction = AdminFunction {
    name: "convert_to_rowstore",
    summary: "Decompresses a chunk, as decompress_chunk does.",
    parameters: &[required("chunk", Type::Regclass), flag("if_columnstore", true)],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(
        OneValue<Option<Text>>,
        all_calls = run,
        ChunkFunction::new(Change::Decompress, "if_columnstore")
    ),
};

/// The function that was called.
#[derive(Clone, Copy, Debug)]
struct ChunkFunction {
    change: Change,
    /// Name of the flag that makes a chunk in the wrong state a notice instead of an error.
    lenient_flag: &'static str,
}

impl ChunkFunction {
    const fn new(change: Change, lenient_flag: &'static str) -> Self {
        Self { change, lenient_flag }
    }
}

/// The change that a function makes to a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Change {
    /// `compress_chunk`.
    Compress,
    /// `decompress_chunk`.
    Decompress,
    /// `recompress_chunk`.
    Recompress,
}

/// Runs a function for several chunks. Returns the name of each chunk; `None` where the argument was NULL.
async fn run(
    session: &mut Session,
    frame: &Frame,
    calls: &[Arguments],
    function: ChunkFunction,
) -> Result<Vec<Option<String>>, Error> {
    let by_name = by_name(frame);
    let mut names = Vec::with_capacity(calls.len());
    let mut wanted: Vec<Rewritten> = Vec::new();
    let compress = function.change != Change::Decompress;
    let after_commit = session.engine.has_staged_ddl().then_some(compress);
    for arguments in calls {
        let uses_alias = arguments.get("chunk").is_none() && arguments.declares(CHUNK_ALIAS);
        let Some(text) = arguments.text(if uses_alias { CHUNK_ALIAS } else { "chunk" })? else {
            names.push(None);
            continue;
        };
        let (schema, name) = regclass(&text)?;
        let found = by_name.get(name.as_str()).into_iter().flatten();
        let mut found = found.filter(|(_, table)| {
            let made = table.hypertable();
            schema.is_none() || made.is_some_and(|m| schema.as_ref() == Some(&m.chunk_schema))
        });
        let missing = || Error::of("42P01", format_args!("chunk \"{text}\" does not exist"));
        let (chunk, table) = found.next().ok_or_else(missing)?;
        let schema = table.hypertable().map_or("", |made| made.chunk_schema.as_str());
        names.push(Some(format!("{}.{}", quote_identifier(schema), quote_identifier(&chunk.name))));
        let compressed = chunk.compressed.is_some();
        let before = Rewritten { chunk: chunk.id, compressed, after_commit };
        let state = match session.block.pending_compression(chunk.id) {
            Some(true) => STATUS_COMPRESSED,
            Some(false) => 0,
            None => compression_status(chunk),
        };
        if judge(session, function, (chunk, table, state), arguments)? && !wanted.contains(&before)
        {
            wanted.push(before);
        }
    }
    if !wanted.is_empty() {
        let chunks = wanted.iter().map(|before| before.chunk).collect();
        session.block.note_rewritten(wanted);
        if after_commit.is_none() {
            settle_all(session, compress, chunks, session.deadline()).await?;
        }
    }
    Ok(names)
}

/// Compresses and decompresses the chunks that had to wait for the COMMIT of their block, of which `rewritten` has the
/// last request first. If a replica does not respond in time, the leader completes the request later.
pub(crate) async fn finish_block(
    session: &mut Session,
    rewritten: &[Rewritten],
) -> Result<(), Error> {
    let mut wanted = BTreeMap::new();
    for request in rewritten {
        if let Some(compress) = request.after_commit {
            wanted.entry(request.chunk).or_insert(compress);
        }
    }
    if wanted.is_empty() {
        return Ok(());
    }
    // Neither a cancel request nor a timeout ends a COMMIT, so it needs a deadline of its own.
    let deadline = session.commit_deadline();
    let image = session.engine.catalog.applied(session.last_index, deadline).await?;
    // The block may have dropped some of them again.
    wanted.retain(|chunk, _| image.catalog.chunk(*chunk).is_some());
    for compress in [true, false] {
        let chunks: Vec<ChunkId> =
            wanted.iter().filter(|(_, asked)| **asked == compress).map(|(id, _)| *id).collect();
        if !chunks.is_empty() {
            settle_all(session, compress, chunks, deadline).await?;
        }
    }
    Ok(())
}

/// Restores the compression state that a chunk had before a block that is rolled back. Does nothing if the chunk is
/// already in this state or was dropped.
pub(crate) async fn bring_back(session: &mut Session, before: Rewritten) -> Result<(), Error> {
    let image = session.engine.catalog.image();
    let Some(chunk) = image.catalog.chunk(before.chunk) else { return Ok(()) };
    if chunk.wants_compression() == before.compressed {
        return Ok(());
    }
    settle_all(session, before.compressed, vec![before.chunk], session.deadline()).await
}

/// All chunks of hypertables, by name. A name is unique only within its schema.
fn by_name(frame: &Frame) -> HashMap<&str, Vec<(&Chunk, &Table)>> {
    let catalog = &frame.snapshot.image.catalog;
    let mut found: HashMap<&str, Vec<(&Chunk, &Table)>> = HashMap::new();
    for table in catalog.tables().filter(|table| table.hypertable().is_some()) {
        for chunk in catalog.chunks_of(table.id) {
            found.entry(&chunk.name).or_default().push((chunk, table));
        }
    }
    found
}

/// Returns true if the chunk must be rewritten; refuses requests that are not possible.
fn judge(
    session: &mut Session,
    function: ChunkFunction,
    (chunk, table, state): (&Chunk, &Table, i64),
    arguments: &Arguments,
) -> Result<bool, Error> {
    let name = &chunk.name;
    let lenient = arguments.flag(function.lenient_flag)?;
    let (code, message) = match function.change {
        Change::Compress | Change::Recompress
            if table.hypertable().is_none_or(|made| made.compression.is_none()) =>
        {
            let message = format_args!("compression not enabled on \"{}\"", table.name);
            return Err(Error::of("0A000", message).with_hint(
                "Enable compression using ALTER TABLE with the timescaledb.compress option.",
            ));
        }
        Change::Compress if !arguments.flag("recompress")? && state == STATUS_COMPRESSED => {
            ("42710", format!("chunk \"{name}\" is already compressed"))
        }
        // A chunk whose compression has only started can be decompressed, too.
        Change::Decompress
            if state == 0
                && (!chunk.wants_compression()
                    || session.block.pending_compression(chunk.id).is_some()) =>
        {
            ("42710", format!("chunk \"{name}\" is not compressed"))
        }
        Change::Recompress if state == 0 => {
            ("55000", "call compress_chunk instead of recompress_chunk".to_owned())
        }
        Change::Recompress if state == STATUS_COMPRESSED => {
            ("55000", format!("nothing to recompress in chunk \"{name}\""))
        }
        _ => return Ok(true),
    };
    if !lenient {
        return Err(Error::of(code, message));
    }
    session.notice("NOTICE", "00000", message);
    Ok(false)
}

/// Stores the requested state of the chunks in the catalog and rewrites them. Returns the first error, after all chunks
/// have finished.
async fn settle_all(
    session: &mut Session,
    compress: bool,
    chunks: Vec<ChunkId>,
    deadline: Instant,
) -> Result<(), Error> {
    let asked = session.propose(Command::AskCompression { chunks, compress }).await?;
    let Outcome::Chunks(chunks) = asked else {
        return Err(Error::of("XX000", "unexpected reply from the catalog: no chunks"));
    };
    let engine = &session.engine;
    let nodes = BTreeSet::from_iter(chunks.iter().flat_map(|chunk| &chunk.in_sync)).len();
    let settling = chunks.into_iter().map(|chunk| {
        let settler = Settler { engine: Arc::clone(engine), chunk, deadline };
        settler.run()
    });
    let ended: Vec<Result<u64, Error>> =
        stream::iter(settling).buffered(CHUNKS_AT_ONCE.max(nodes)).collect().await;
    for result in ended {
        session.changed_at(result?);
    }
    Ok(())
}

/// Brings all replicas of a chunk into the requested state.
struct Settler {
    engine: Arc<Engine>,
    /// The chunk at the time of the request.
    chunk: Chunk,
    deadline: Instant,
}

impl Settler {
    /// Returns the log index of the last change of the catalog; 0 if there was none.
    async fn run(self) -> Result<u64, Error> {
        let mut done: BTreeMap<Rid, ChunkReport> = BTreeMap::new();
        // A chunk that was never written to has no replicas on disk yet.
        if self.chunk.last_csn > Csn(0) {
            while let Some(error) = self.round(&mut done).await? {
                if Instant::now() + RETRY_DELAY >= self.deadline {
                    return Err(error);
                }
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
        if !self.chunk.wants_compression() {
            return Ok(0);
        }
        let csn = done.values().map(|report| Csn(report.compressed_csn)).min();
        let report = done.values().next();
        let bytes = report.map_or((0, 0), |report| (report.before_bytes, report.after_bytes));
        let (chunk, csn) = (self.chunk.id, csn.unwrap_or_default());
        let command = Command::SetChunkCompressed { chunk, bytes, csn };
        let deadline = self.deadline.min(Instant::now() + self.engine.config.commit_deadline);
        let (index, answer) = self.engine.catalog.propose(command, deadline).await?;
        answer?;
        self.engine.catalog.applied(index, deadline).await?;
        Ok(index)
    }

    /// Asks all in-sync replicas that are not done yet. Returns an error if any of them failed.
    async fn round(&self, done: &mut BTreeMap<Rid, ChunkReport>) -> Result<Option<Error>, Error> {
        let image = self.engine.catalog.image();
        let id = self.chunk.id;
        let gone = || Error::of("55000", format_args!("chunk \"{}\" was dropped", self.chunk.name));
        let now = image.catalog.chunk(id).ok_or_else(gone)?;
        if now.asked.map(|asked| asked.up_to) != self.chunk.asked.map(|asked| asked.up_to) {
            let name = &self.chunk.name;
            let message =
                format_args!("chunk \"{name}\" was concurrently compressed or decompressed");
            return Err(Error::of("40001", message));
        }
        let left = now.in_sync.iter().copied().filter(|rid| !done.contains_key(rid));
        let nodes = left.map(|rid| (rid, image.catalog.data_node(rid.node)));
        let asked = nodes.map(async |(rid, node)| match node.filter(|node| node.rid == rid) {
            Some(node) => (rid, self.ask(now, node).await),
            None => (
                rid,
                Err(RpcError::new(
                    Code::Stale,
                    "the disk of the data node is no longer registered",
                )),
            ),
        });
        let mut failed = None;
        for (rid, answer) in futures::future::join_all(asked).await {
            match answer {
                Ok(report) => drop(done.insert(rid, report)),
                Err(error) => {
                    let name = image.catalog.data_node(rid.node).map(|node| node.name.clone());
                    let fatal = matches!(error.code, Code::Invalid | Code::DiskFull);
                    let mut error = Error::from(error);
                    error.message = format!("[{}]: {}", name.unwrap_or_default(), error.message);
                    if fatal {
                        return Err(error);
                    }
                    failed = Some(error);
                }
            }
        }
        done.retain(|rid, _| now.in_sync.contains(rid));
        Ok(failed)
    }

    async fn ask(&self, chunk: &Chunk, node: &DataNode) -> Result<ChunkReport, RpcError> {
        let image = self.engine.catalog.image();
        let cluster = self.engine.catalog.cluster();
        let cluster = cluster.map_or_else(Bytes::new, |cluster| Bytes::copy_from_slice(&cluster.0));
        let mut client = self.engine.channels.linked_storage(&node.rpc)?;
        let deadline = tokio::time::Instant::from_std(self.deadline);
        let late = |_| RpcError::new(Code::DeadlineExceeded, "no reply in time");
        let report = match compress_request(&image.catalog, chunk, cluster.clone()) {
            Some(request) => {
                let answer = tokio::time::timeout_at(deadline, client.compress(request)).await;
                answer.map_err(late)??.into_inner().chunk
            }
            None => {
                let request = DecompressRequest { cluster, chunk: chunk.id.0 };
                let answer = tokio::time::timeout_at(deadline, client.decompress(request)).await;
                answer.map_err(late)??.into_inner().chunk
            }
        };
        report.ok_or_else(|| RpcError::new(Code::Invalid, "the reply contains no chunk"))
    }
}
