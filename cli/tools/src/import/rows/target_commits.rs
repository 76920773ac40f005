//! Proof that a piece has not changed at the target since it was read back.
//!
//! The catalog knows the last commit of each chunk. If none that can have rows of the piece is later than the comparison, rows
//! can only have vanished with whole chunks, which their count shows.

use std::collections::BTreeMap;

use hypertide_proto::ids::Csn;
use tokio_postgres::{Client, Error, error::SqlState};
use xxhash_rust::xxh3::xxh3_64;

use crate::import::{
    progress_tables::{Piece, TargetStamp, record_compared},
    source_table::{KeyRange, KeySpan},
};

/// The identity of each table, with all that changes the text of its rows without a commit.
const TABLES: &str = "
    SELECT name, oid, concat_ws(' ', hypertide_cluster(), oid, columns,
        (SELECT string_agg(concat(oid, quote_literal(enumlabel)), ' ' ORDER BY oid) FROM pg_catalog.pg_enum))
    FROM (SELECT name, to_regclass(name)::oid AS oid FROM unnest($1::text[]) AS name) AS named LEFT JOIN (
        SELECT attrelid, string_agg(concat_ws(' ', attname, stored_name, atttypid, atttypmod), ' ' ORDER BY attnum) AS columns
        FROM (SELECT to_regclass(format('%I.%I', table_schema, table_name))::oid AS relid, column_name, stored_name FROM hypertide.stored_columns) AS s
            JOIN pg_catalog.pg_attribute ON attrelid = relid AND attname = column_name GROUP BY attrelid
    ) AS described ON attrelid = oid";

const CHUNKS: &str = "
    SELECT to_regclass(format('%I.%I', r.hypertable_schema, r.hypertable_name))::oid, quote_ident(primary_dimension),
        coalesce(range_start::text, range_start_integer::text), coalesce(range_end::text, range_end_integer::text), csn
    FROM (
        SELECT hypertable_schema, hypertable_name, chunk_id, max(csn) FILTER (WHERE complete) AS csn FROM hypertide.replicas GROUP BY 1, 2, 3
    ) AS r LEFT JOIN timescaledb_information.chunks USING (chunk_id)";

/// The last commits to some tables.
pub(super) struct TargetCommits {
    /// A snapshot from before the list was read.
    snapshot: i64,
    /// Empty if the role may not see the commits, or the server is too old.
    tables: BTreeMap<String, TableCommits>,
}

struct TableCommits {
    identity: i64,
    chunks: Vec<ChunkCommit>,
}

struct ChunkCommit {
    time_column: Option<String>,
    span: KeySpan,
    /// `None` for a damaged chunk.
    csn: Option<i64>,
}

impl TargetCommits {
    pub(super) async fn read(target: &Client, names: &[&str]) -> Result<Self, Error> {
        let index: i64 = target.query_one("SELECT hypertide_snapshot()", &[]).await?.try_get(0)?;
        let snapshot = Csn::snapshot(index.cast_unsigned()).0.cast_signed();
        let mut tables = BTreeMap::new();
        let hidden = [SqlState::INSUFFICIENT_PRIVILEGE, SqlState::UNDEFINED_TABLE];
        let identities = match target.query(TABLES, &[&names]).await {
            Err(error) if error.code().is_some_and(|code| hidden.contains(code)) => {
                return Ok(Self { snapshot, tables });
            }
            rows => rows?,
        };
        let mut chunks = BTreeMap::<Option<u32>, Vec<ChunkCommit>>::new();
        for row in target.query(CHUNKS, &[]).await? {
            let range =
                KeyRange { column: row.try_get(1)?, start: row.try_get(2)?, end: row.try_get(3)? };
            let chunk = ChunkCommit {
                span: range.to_span(),
                time_column: range.column,
                csn: row.try_get(4)?,
            };
            chunks.entry(row.try_get(0)?).or_default().push(chunk);
        }
        for row in identities {
            let identity = xxh3_64(row.try_get::<_, &str>(2)?.as_bytes()).cast_signed();
            let chunks = chunks.remove(&row.try_get::<_, Option<u32>>(1)?).unwrap_or_default();
            tables.insert(row.try_get(0)?, TableCommits { identity, chunks });
        }
        Ok(Self { snapshot, tables })
    }

    pub(super) fn are_known(&self) -> bool {
        !self.tables.is_empty()
    }

    /// Returns the stamp for rows that are read from now on.
    pub(super) fn stamp(&self, table: &str) -> Option<TargetStamp> {
        Some(TargetStamp { snapshot: self.snapshot, table: self.tables.get(table)?.identity })
    }

    /// Returns true if no commit since the comparison of a piece can have touched its rows.
    pub(super) fn is_untouched(&self, piece: &Piece) -> bool {
        let Some((compared, table)) = piece.compared.zip(self.tables.get(&piece.table)) else {
            return false;
        };
        let span = piece.range.to_span();
        compared.table == table.identity
            && table.chunks.iter().all(|chunk| {
                chunk.csn.is_some_and(|csn| csn <= compared.snapshot)
                    || (chunk.time_column == piece.range.column && !chunk.span.overlaps(span))
            })
    }

    /// Returns true if a write to this piece would touch chunks of all other pieces, as in an ordinary table.
    pub(super) fn shares_chunks(&self, piece: &Piece) -> bool {
        self.tables
            .get(&piece.table)
            .into_iter()
            .flat_map(|table| &table.chunks)
            .any(|chunk| chunk.time_column != piece.range.column)
    }
}

/// A transaction that is the only writer of a table, so that the pieces which it leaves alone stay proven beyond its commit.
pub(super) struct ExclusiveWrite<'a> {
    target: &'a Client,
    table: &'a str,
    before: TargetCommits,
}

impl<'a> ExclusiveWrite<'a> {
    pub(super) async fn begin(target: &'a Client, table: &'a str) -> Result<Self, Error> {
        target.batch_execute(&format!("BEGIN; LOCK TABLE {table} IN EXCLUSIVE MODE")).await?;
        Ok(Self { target, table, before: TargetCommits::read(target, &[table]).await? })
    }

    /// Commits. The pieces that the transaction has written must not count as compared.
    pub(super) async fn commit(self, pieces: &mut [Piece]) -> Result<(), Error> {
        self.target.batch_execute("COMMIT").await?;
        let index: i64 =
            self.target.query_one("SELECT hypertide_last_commit()", &[]).await?.try_get(0)?;
        let mut stamp =
            self.before.stamp(self.table).expect("a refused query fails the transaction");
        // A later commit in the same log entry may be that of another writer.
        stamp.snapshot = Csn::at(index.cast_unsigned(), 0).0.cast_signed();
        let mut ids = Vec::new();
        for piece in pieces
            .iter_mut()
            .filter(|piece| piece.table == self.table && self.before.is_untouched(piece))
        {
            piece.compared = Some(stamp);
            ids.push(piece.id);
        }
        if !ids.is_empty() {
            self.target.batch_execute(&record_compared(&ids, stamp)).await?;
        }
        Ok(())
    }
}
