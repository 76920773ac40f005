//! Writes a chunk again as its transaction sees it, in place of the lists of rows that many small changes have deleted.
//!
//! ```text
//! reserve the whole chunk --> its rows to a spool --> undo the lists, delete all rows --> write the spool
//! ```

use std::{collections::BTreeMap, sync::Arc};

use datafusion::{common::TableReference, logical_expr::LogicalPlanBuilder};
use futures::TryStreamExt as _;
use hypertide_meta::catalog::{Chunk, Table};
use hypertide_planner::{chosen_chunks::ChosenChunks, query_task};
use hypertide_runtime::Error;
use hypertide_storage::Tombstone;
use hypertide_write::{
    batches::join_small_batches,
    deliver::contended,
    kept_rows::KeptRows,
    spool::SpoolFile,
    writer::{ListedParts, Writer},
};

use super::matched_rows::stream_in_types_of;
use crate::{Session, dml::change::Attempts, session::Frame, triggers::writer_loan::WriterLoan};

/// Rewrites chunks between two statements of a block, if their lists exceed their share of the memory.
pub(crate) async fn bound_block_lists(session: &mut Session) -> Result<(), Error> {
    let Some(writer) = session.block.writer() else { return Ok(()) };
    let excess =
        writer.excess_lists(session.engine.config.memory_bytes, session.block.saved_mark());
    for parts in excess {
        Box::pin(rewrite_in_block(session, parts)).await?;
    }
    Ok(())
}

/// Like [`bound_block_lists`], between two batches of an upsert. After a conflict, that statement runs again.
pub(crate) async fn bound_statement_lists(frame: &Frame, writer: &mut Writer) -> Result<(), Error> {
    // The attempts of the statement have pinned a mark behind all savepoints.
    for parts in writer.excess_lists(frame.engine.config.memory_bytes, None) {
        let rewrite = Box::pin(ChunkRewrite::read(frame, writer, parts)).await?;
        Box::pin(rewrite.write(writer)).await?;
    }
    Ok(())
}

/// Like [`bound_block_lists`], between two rows of a change. It takes a new snapshot, since triggers may have deleted rows that
/// the statement's own lacks.
pub(super) async fn bound_triggered_lists(
    session: &mut Session,
    writer: &mut Writer,
) -> Result<(), Error> {
    if writer
        .excess_lists(session.engine.config.memory_bytes, session.block.saved_mark())
        .is_empty()
    {
        return Ok(());
    }
    let loan = Box::pin(WriterLoan::new(session, writer)).await?;
    bound_block_lists(loan.session).await
}

async fn rewrite_in_block(session: &mut Session, parts: ListedParts) -> Result<(), Error> {
    let mut attempts = Attempts::mark(session).await?;
    loop {
        let snapshot = session.fresh_snapshot().await?;
        let frame = session.frame_of(snapshot)?;
        let mut writer = session.block.lend_writer(&session.engine);
        match ChunkRewrite::read(&frame, &mut writer, parts).await {
            Ok(rewrite) => {
                // No attempt can follow this step, which undoes earlier statements.
                rewrite.write(&mut writer).await?;
                writer.end_statement().await;
                session.block.keep_writer(writer.into_inner());
                return Ok(());
            }
            Err(error) => {
                drop(writer);
                attempts.retry_after(session, error).await?;
            }
        }
    }
}

/// The rows of a reserved chunk.
struct ChunkRewrite {
    frame: Frame,
    table: Arc<Table>,
    chunk: Chunk,
    parts: ListedParts,
    rows: KeptRows,
}

impl ChunkRewrite {
    /// Reserves and reads a chunk. If new keys of the transaction will move to a later generation, it reserves that one too:
    /// once the chunk is sealed, other writers no longer look there for reservations.
    async fn read(frame: &Frame, writer: &mut Writer, parts: ListedParts) -> Result<Self, Error> {
        let frame = frame.with_writes_of(writer).await?;
        let catalog = &frame.snapshot.image.catalog;
        let chunk = catalog.chunk(parts.chunk).cloned();
        let chunk =
            chunk.ok_or_else(|| contended("A chunk was dropped by a concurrent command."))?;
        let table = catalog.table(chunk.table).expect("every chunk has a table");
        let table = Arc::new(table.clone().for_writers());
        let whole = Tombstone::reserving(frame.snapshot.csn, None);
        writer.replace(&table, vec![(chunk.clone(), whole.clone())], &[], frame.deadline).await?;

        let source =
            Arc::clone(&ChosenChunks::definition_of_chunk(&table, &table.schema, &chunk).source);
        let plan =
            LogicalPlanBuilder::scan(TableReference::bare(table.name.as_str()), source, None)?;
        let found = query_task::execute(&frame.ctx, plan.build()?).await?;
        let columns = (0..table.columns.columns.len()).collect();
        let mut found = join_small_batches(stream_in_types_of(&table, columns, found));
        let file = SpoolFile::create(&frame.engine.temp_files).await?;
        let mut rows = KeptRows::default();
        let mut later = BTreeMap::new();
        while let Some(batch) = found.try_next().await? {
            if parts.has_rows && !table.columns.keys.is_empty() {
                let targets = writer.chunks_for(&table, &batch, frame.deadline).await?;
                let others = targets.into_iter().filter(|(target, _)| target.id != chunk.id);
                later.extend(others.map(|(target, _)| (target.id, (target, whole.clone()))));
            }
            rows.push_to(&file, batch).await?;
        }
        writer.replace(&table, later.into_values().collect(), &[], frame.deadline).await?;
        Ok(Self { frame, table, chunk, parts, rows })
    }

    async fn write(self, writer: &mut Writer) -> Result<(), Error> {
        let Self { frame, table, chunk, parts, rows } = self;
        writer.clear_chunk(&table, &chunk, parts, frame.snapshot.csn, frame.deadline).await?;
        let mut rows = rows.joined();
        while let Some(batch) = rows.try_next().await? {
            writer.write_unchecked(&table, batch, frame.deadline).await?;
        }
        writer.flush_for_reading(frame.deadline).await.map(drop)
    }
}
