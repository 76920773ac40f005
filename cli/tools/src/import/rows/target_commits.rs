//! Proof that a piece has not changed at the target since it was read back.
//!
//! The catalog knows the last commit of each chunk. If none that can have rows of the piece is later than the comparison, rows
//! can only have vanished with whole chunks, which their count shows.

use std::collections::BTreeMap;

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
        SELECT attrelid, string_agg(concat_ws(' ', attnum, attname, atttypid, atttypmod), ' ' ORDER BY attnum) AS columns
        FROM pg_catalog.pg_attribute GROUP BY attrelid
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
    tables: BTreeMap<String, TableCommits>,
    /// False if the role may not see the commits.
    pub(super) are_known: bool,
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
        let snapshot = target.query_one("SELECT hypertide_snapshot()", &[]).await?.try_get(0)?;
        let rows = match target.query(CHUNKS, &[]).await {
            Err(error) if error.code() == Some(&SqlState::INSUFFICIENT_PRIVILEGE) => None,
            rows => Some(rows?),
        };
        let mut chunks = BTreeMap::<Option<u32>, Vec<ChunkCommit>>::new();
        for row in rows.iter().flatten() {
            let range =
                KeyRange { column: row.try_get(1)?, start: row.try_get(2)?, end: row.try_get(3)? };
            let chunk = ChunkCommit {
                span: range.to_span(),
                time_column: range.column,
                csn: row.try_get(4)?,
            };
            chunks.entry(row.try_get(0)?).or_default().push(chunk);
        }
        let mut tables = BTreeMap::new();
        for row in target.query(TABLES, &[&names]).await? {
            let identity = xxh3_64(row.try_get::<_, &str>(2)?.as_bytes()).cast_signed();
            let chunks = chunks.remove(&row.try_get::<_, Option<u32>>(1)?).unwrap_or_default();
            tables.insert(row.try_get(0)?, TableCommits { identity, chunks });
        }
        Ok(Self { snapshot, tables, are_known: rows.is_some() })
    }

    fn table(&self, name: &str) -> &TableCommits {
        self.tables.get(name).expect("the query returns each name")
    }

    /// Returns the stamp for rows that are read from now on.
    pub(super) fn stamp(&self, table: &str) -> TargetStamp {
        TargetStamp { snapshot: self.snapshot, table: self.table(table).identity }
    }

    /// Returns true if no commit since the comparison of a piece can have touched its rows.
    pub(super) fn is_untouched(&self, piece: &Piece) -> bool {
        let Some(compared) = piece.compared.filter(|_| self.are_known) else { return false };
        let table = self.table(&piece.table);
        let span = piece.range.to_span();
        compared.table == table.identity
            && table.chunks.iter().all(|chunk| {
                chunk.csn.is_some_and(|csn| csn <= compared.snapshot)
                    || (chunk.time_column == piece.range.column && !chunk.span.overlaps(span))
            })
    }

    /// Returns true if a write to this piece would touch chunks of all other pieces, as in an ordinary table.
    pub(super) fn shares_chunks(&self, piece: &Piece) -> bool {
        self.table(&piece.table).chunks.iter().any(|chunk| chunk.time_column != piece.range.column)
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
        let snapshot =
            self.target.query_one("SELECT hypertide_last_commit()", &[]).await?.try_get(0)?;
        let stamp = TargetStamp { snapshot, ..self.before.stamp(self.table) };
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
