//! Generates the statements that create a table again: columns, constraints, sequences, comments, dimensions,
//! replicas, compression and policies.
//!
//! They omit what applies only to this cluster: ids, names of nodes, and the placement of chunks. If a table does not
//! use all data nodes, a comment says so.

pub mod storage_clauses;

use std::collections::BTreeMap;

use hypertide_meta::{
    Image,
    catalog::{
        Catalog, Chunk, Compression, DEFAULT_CHUNK_SCHEMA, Hypertable, Relation, Rule, Span, Table,
        default_min_in_sync,
    },
};
use hypertide_proto::{
    ids::NodeId,
    row_security::SecuritySwitch,
    schema::{CheckConstraint, Column, ColumnType, Generated, Key},
    time::{DAY_MICROS, TimeRange},
};
use hypertide_sql::{
    pg_types::{pg_type::PgType, text_output, time_zone::Zone, uuid_v7::uuid_at},
    quoting::{qualified, quoted, standard_literal},
};

use super::{
    indexes::constraint_keys, job_ddl::job_statements, relation_ddl, routine_ddl, row_expression,
    user_routines::named_routines, user_types, view_query::policy_text::switch_statement,
};

const SECOND_MICROS: i64 = 1_000_000;
/// Number of dimensions that `create_hypertable` takes.
const CREATED_DIMENSIONS: usize = 2;
/// Timestamps of the years 1 to 9999, in microseconds. Outside of this range their text differs between systems.
const PLAIN_MICROS: std::ops::Range<i64> = -62_135_596_800_000_000..253_402_300_800_000_000;

/// A statement of a table's definition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Definition {
    /// Text of the statement, without a final semicolon.
    pub(crate) statement: String,
    /// True if it must run after the rows are loaded, since it acts on rows, would drop them, or needs other tables.
    pub(crate) after_data: bool,
}

/// Returns the statements that create a table again, in order.
pub(crate) fn definitions(image: &Image, table: &Table) -> Vec<Definition> {
    let early = |statement| Definition { statement, after_data: false };
    let late = |statement| Definition { statement, after_data: true };
    let (before, after) = relation_ddl::sequences_of(&image.catalog, table);
    let comments = relation_ddl::comments(&image.catalog, Relation::Table(table));
    let (needed, needed_later) = routine_ddl::needed_by_table(&image.catalog, table);
    let all = needed
        .into_iter()
        .chain(before)
        .chain([create_table(&image.catalog, table)])
        .chain(after)
        .chain(comments)
        .chain(storage_clauses::alter_statement(table, image.catalog.storage_hints(table.id)));
    let mut all: Vec<Definition> = all.map(early).collect();
    all.extend(hypertable_statements(image, table).into_iter().map(early));
    all.extend(
        table
            .security
            .is_enabled
            .then(|| early(switch_statement(table, SecuritySwitch::Enable(true)))),
    );
    all.extend(compressed(image, table).into_iter().map(late));
    all.extend(needed_later.into_iter().chain(late_checks(&image.catalog, table)).map(late));
    all.extend(late_defaults(&image.catalog, table).into_iter().map(late));
    all.extend(super::trigger_ddl::statements(&image.catalog, table).into_iter().map(late));
    all.extend(job_statements(&image.catalog, table).into_iter().map(late));
    all
}

/// Returns the statements that make an empty table the hypertable that it was, or give another table its replicas.
pub(super) fn hypertable_statements(image: &Image, table: &Table) -> Vec<String> {
    let set_factor =
        |factor: u16| format!("SELECT set_replication_factor({}, {factor})", relation(table));
    let Some(made) = table.hypertable() else {
        return Vec::from_iter(
            table.copies.filter(|own| *own != image.catalog.default_copies()).map(set_factor),
        );
    };
    let mut all = vec![create_hypertable(image, table, made)];
    all.extend(added_dimensions(table, made));
    // As an argument of `create_hypertable`, the factor would make the table a distributed one.
    if !made.distributed && names_factor(image, table, made) {
        all.push(set_factor(made.replication_factor));
    }
    if made.min_in_sync != default_min_in_sync(made.replication_factor) {
        all.push(format!("SELECT set_min_in_sync({}, {})", relation(table), made.min_in_sync));
    }
    all.extend(made.compression.iter().map(|how| compression(table, made, how)));
    all
}

/// Returns false if the restored table is to follow the default replication factor of its new cluster.
fn names_factor(image: &Image, table: &Table, made: &Hypertable) -> bool {
    !image.catalog.has_default_factor(table) || made.factor_floor() > 1
}

/// The table's name as a literal, for arguments of functions.
fn relation(table: &Table) -> String {
    standard_literal(&qualified(&table.schema, &table.name))
}

fn list<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.map(quoted).collect::<Vec<_>>().join(", ")
}

pub(super) fn create_table(catalog: &Catalog, table: &Table) -> String {
    let columns = table.columns.columns.iter().map(|column| {
        let Column { name, column_type, nullable, .. } = column;
        let column_type = match &column.domain {
            Some(domain) => user_types::sql_name(catalog, PgType::of(domain.oid)),
            None => user_types::declared_name(catalog, *column_type),
        };
        let default = value_clause(catalog, table, column);
        let null = if *nullable { "" } else { " NOT NULL" };
        let hints = catalog.storage_hints(table.id).columns.get(column.stored_name());
        let collation = hints.and_then(|hints| hints.collation.as_deref());
        let collation =
            collation.map_or_else(String::new, |own| format!(" COLLATE {}", quoted(own)));
        format!("    {} {column_type}{collation}{default}{null}", quoted(name))
    });
    let keys = constraint_keys(catalog, table).map(|(_, key)| {
        let Key { name, primary, .. } = key;
        let positions = table.columns.key_positions(key).into_iter();
        let columns = positions.filter_map(|at| table.columns.columns.get(at));
        let kind = if *primary { "PRIMARY KEY" } else { "UNIQUE" };
        let columns = list(columns.map(|column| column.name.as_str()));
        format!("    CONSTRAINT {} {kind}{} ({columns})", quoted(name), key.nulls_clause())
            + &storage_clauses::key_clause(catalog.storage_hints(table.id), name)
    });
    let checks =
        table.columns.checks.iter().filter(|check| !is_late_check(catalog, check)).map(|check| {
            let condition = row_expression::current_text(&table.columns, &check.condition);
            format!("    CONSTRAINT {} CHECK ({condition})", quoted(&check.name))
        });
    let lines = columns.chain(keys).chain(checks).collect::<Vec<_>>().join(",\n");
    format!("CREATE TABLE {} (\n{lines}\n)", qualified(&table.schema, &table.name))
}

/// Returns the DEFAULT or GENERATED clause of a column, with a blank before it.
fn value_clause(catalog: &Catalog, table: &Table, column: &Column) -> String {
    match &column.generated {
        None if relation_ddl::has_late_default(catalog, column) => String::new(),
        None => column.default.iter().map(|default| format!(" DEFAULT {default}")).collect(),
        Some(Generated::Stored(value)) => {
            format!(
                " GENERATED ALWAYS AS ({}) STORED",
                row_expression::current_text(&table.columns, value)
            )
        }
        Some(Generated::Identity { always }) => {
            let mut owned = catalog.owned_sequences(table.id).map(|(sequence, _)| sequence);
            let sequence =
                owned.find(|sequence| column.default == Some(sequence.next_value_call()));
            let sequence = sequence.expect("an identity column owns its sequence");
            let (name, options) =
                (quoted(&sequence.header.name), relation_ddl::sequence_options(&sequence.options));
            let when = if *always { "ALWAYS" } else { "BY DEFAULT" };
            format!(" GENERATED {when} AS IDENTITY (SEQUENCE NAME {name} {options})")
        }
    }
}

/// Returns the statements that add the checks which rows may violate.
fn late_checks(catalog: &Catalog, table: &Table) -> impl Iterator<Item = String> {
    table.columns.checks.iter().filter(|check| is_late_check(catalog, check)).map(|check| {
        format!(
            "ALTER TABLE {} ADD CONSTRAINT {} CHECK ({}){}",
            qualified(&table.schema, &table.name),
            quoted(&check.name),
            row_expression::current_text(&table.columns, &check.condition),
            if check.is_unvalidated { " NOT VALID" } else { "" }
        )
    })
}

/// Returns true if old rows may violate a check, or if it calls a routine, which may read other tables.
fn is_late_check(catalog: &Catalog, check: &CheckConstraint) -> bool {
    check.is_unvalidated || !named_routines(catalog, &check.condition.text).is_empty()
}

/// Returns the statements that set the defaults which CREATE TABLE leaves out.
fn late_defaults(catalog: &Catalog, table: &Table) -> Vec<String> {
    let name = qualified(&table.schema, &table.name);
    let columns = table
        .columns
        .columns
        .iter()
        .filter(|column| relation_ddl::has_late_default(catalog, column));
    let set = |column: &Column| {
        Some(format!(
            "ALTER TABLE {name} ALTER COLUMN {} SET DEFAULT {}",
            quoted(&column.name),
            column.default.as_ref()?
        ))
    };
    columns.filter_map(set).collect()
}

fn create_hypertable(image: &Image, table: &Table, made: &Hypertable) -> String {
    let mut arguments = vec![relation(table)];
    for dimension in made.dimensions.iter().take(CREATED_DIMENSIONS) {
        let column = standard_literal(&dimension.column);
        match &dimension.rule {
            Rule::Time { interval, .. } => {
                arguments.push(column);
                arguments.push(format!("chunk_time_interval => {}", width(table, made, *interval)));
            }
            Rule::Hash { buckets } => {
                arguments.push(format!("partitioning_column => {column}"));
                arguments.push(format!("number_partitions => {}", buckets.len()));
            }
        }
    }
    if made.distributed && names_factor(image, table, made) {
        arguments.push(format!("replication_factor => {}", made.replication_factor));
    }
    if made.chunk_schema != DEFAULT_CHUNK_SCHEMA {
        arguments
            .push(format!("associated_schema_name => {}", standard_literal(&made.chunk_schema)));
    }
    if ![format!("_dist_hyper_{}", table.id.0), format!("_hyper_{}", table.id.0)]
        .contains(&made.chunk_prefix)
    {
        arguments
            .push(format!("associated_table_prefix => {}", standard_literal(&made.chunk_prefix)));
    }
    // Each index has a statement of its own.
    arguments.push("create_default_indexes => false".to_owned());
    let function =
        if made.distributed { "create_distributed_hypertable" } else { "create_hypertable" };
    format!("{}SELECT {function}({})", placement(image, made), arguments.join(", "))
}

fn added_dimensions(table: &Table, made: &Hypertable) -> impl Iterator<Item = String> {
    let name = relation(table);
    made.dimensions.iter().skip(CREATED_DIMENSIONS).map(move |dimension| {
        let Rule::Hash { buckets } = &dimension.rule else {
            unreachable!("only the first dimension is time")
        };
        format!(
            "SELECT add_dimension({name}, {}, {})",
            standard_literal(&dimension.column),
            buckets.len()
        )
    })
}

/// Returns a comment if the table is not attached to all data nodes, or if some are blocked for its new chunks.
fn placement(image: &Image, made: &Hypertable) -> String {
    let named = |nodes: &[NodeId]| {
        let nodes = nodes.iter().filter_map(|node| image.catalog.data_node(*node));
        nodes.map(|node| node.name.replace(char::is_control, " ")).collect::<Vec<_>>().join(", ")
    };
    let mut comment = String::new();
    if made.data_nodes.len() < image.catalog.data_nodes().count() {
        comment += &format!("-- Attached only to these data nodes: {}\n", named(&made.data_nodes));
    }
    if !made.blocked.is_empty() {
        comment +=
            &format!("-- New chunks blocked on these data nodes: {}\n", named(&made.blocked));
    }
    comment
}

/// Type of the time column.
fn time_type(table: &Table, made: &Hypertable) -> Option<ColumnType> {
    let time = made.dimensions.first()?;
    table.columns.column(&time.column).map(|column| column.column_type.without_precision())
}

/// Formats the width of a slice as an argument of a function.
fn width(table: &Table, made: &Hypertable, width: i64) -> String {
    match time_type(table, made).is_some_and(ColumnType::integer) {
        true => width.to_string(),
        false => format!("INTERVAL {}", span(Span { micros: width, ..Span::default() })),
    }
}

/// Formats a length of time as a literal. All units have a fixed length, except for months and days that were given as
/// such.
pub(super) fn span(Span { months, days, micros }: Span) -> String {
    let mut parts = Vec::new();
    let mut push = |value: i64, unit: &str| {
        if value != 0 {
            parts.push(format!("{value} {unit}"));
        }
    };
    push(months.into(), "months");
    match (days, micros % DAY_MICROS, i32::try_from(micros / DAY_MICROS)) {
        // An interval of whole days is written in days.
        (0, 0, Ok(whole)) => push(whole.into(), "days"),
        _ => {
            push(days.into(), "days");
            push(micros / SECOND_MICROS, "seconds");
            push(micros % SECOND_MICROS, "microseconds");
        }
    }
    match parts.is_empty() {
        true => "'0 seconds'".to_owned(),
        false => format!("'{}'", parts.join(" ")),
    }
}

fn compression(table: &Table, made: &Hypertable, how: &Compression) -> String {
    let mut options = vec!["timescaledb.compress".to_owned()];
    let mut push = |name: &str, value: &str| {
        options.push(format!("timescaledb.compress_{name} = {}", standard_literal(value)));
    };
    if !how.segment_by.is_empty() {
        push("segmentby", &list(how.segment_by.iter().map(String::as_str)));
    }
    if !how.order_by.is_empty() {
        let columns = how.order_by.iter().map(|by| {
            let order = if by.descending { "DESC" } else { "ASC" };
            let nulls = if by.nulls_first { "FIRST" } else { "LAST" };
            format!("{} {order} NULLS {nulls}", quoted(&by.column))
        });
        push("orderby", &columns.collect::<Vec<_>>().join(", "));
    }
    if let Some(interval) = how.chunk_interval {
        let whole = width(table, made, interval);
        push("chunk_time_interval", whole.trim_start_matches("INTERVAL ").trim_matches('\''));
    }
    let name = qualified(&table.schema, &table.name);
    format!("ALTER TABLE {name} SET ({})", options.join(", "))
}

pub(super) fn moment(micros: i64, zoned: bool) -> String {
    let mut shown = Vec::new();
    text_output::write_timestamp(micros, zoned.then_some(Zone::UTC), &mut shown);
    String::from_utf8_lossy(&shown).into_owned()
}

/// Formats a point of the time dimension as a literal of the column's type; `None` if it is outside of
/// [`PLAIN_MICROS`]. For a date column, this is the first day at or after the point.
pub(super) fn point(column_type: ColumnType, point: i64) -> Option<String> {
    if column_type.integer() {
        return Some(point.to_string());
    }
    if !PLAIN_MICROS.contains(&point) {
        return None;
    }
    Some(match column_type {
        ColumnType::TimestampTz => format!("TIMESTAMPTZ '{}'", moment(point, true)),
        ColumnType::Uuid => format!("UUID '{}'", uuid_at(point, 0).ok()?),
        ColumnType::Timestamp => format!("TIMESTAMP '{}'", moment(point, false)),
        _ => {
            let days = point.div_euclid(DAY_MICROS) + i64::from(point.rem_euclid(DAY_MICROS) > 0);
            let mut shown = Vec::new();
            text_output::write_date(i32::try_from(days).ok()?, &mut shown);
            format!("DATE '{}'", String::from_utf8_lossy(&shown))
        }
    })
}

/// Time slice of a chunk.
fn slice(chunk: &Chunk) -> TimeRange {
    chunk.slices.first().copied().unwrap_or(TimeRange::ALL)
}

/// Returns conditions that split a table into parts, so that a large table can be read part by part. Every row meets
/// exactly one of them. The parts begin at the boundaries of chunks; the oldest comes first.
pub(crate) fn parts(image: &Image, table: &Table) -> Vec<String> {
    let whole = || vec!["true".to_owned()];
    let Some(made) = table.hypertable() else { return whole() };
    let Some(column) = made.dimensions.first().map(|time| quoted(&time.column)) else {
        return whole();
    };
    let Some(column_type) = time_type(table, made) else { return whole() };
    let mut starts: Vec<i64> =
        image.catalog.chunks_of(table.id).map(|chunk| slice(chunk).start()).collect();
    starts.sort_unstable();
    starts.dedup();
    // The first chunk needs no boundary, since nothing is older.
    let mut edges: Vec<String> =
        starts.iter().skip(1).filter_map(|start| point(column_type, *start)).collect();
    edges.dedup();
    let Some(first) = edges.first() else { return whole() };
    let mut all = vec![format!("{column} < {first}")];
    for pair in edges.array_windows() {
        let [start, end] = pair;
        all.push(format!("{column} >= {start} AND {column} < {end}"));
    }
    all.extend(edges.last().map(|last| format!("{column} >= {last}")));
    all
}

/// Generates statements that compress the chunks again, for all spans of time in which every chunk is compressed.
pub(super) fn compressed(image: &Image, table: &Table) -> Vec<String> {
    let Some(column_type) = table.hypertable().and_then(|made| time_type(table, made)) else {
        return Vec::new();
    };
    // Changes in the number of compressed and of uncompressed chunks, by their position in time.
    let mut edges: BTreeMap<i64, (i64, i64)> = BTreeMap::new();
    for chunk in image.catalog.chunks_of(table.id) {
        for (edge, change) in [(slice(chunk).start(), 1), (slice(chunk).end(), -1)] {
            let (compressed, plain) = edges.entry(edge).or_default();
            *(if chunk.compressed.is_some() { compressed } else { plain }) += change;
        }
    }
    let mut spans: Vec<(i64, i64)> = Vec::new();
    let (mut compressed, mut plain) = (0, 0);
    let ends = edges.keys().skip(1).copied();
    for ((start, change), end) in edges.iter().zip(ends) {
        (compressed, plain) = (compressed + change.0, plain + change.1);
        match spans.last_mut() {
            _ if compressed == 0 || plain > 0 => {}
            Some((_, last)) if *last == *start => *last = end,
            _ => spans.push((*start, end)),
        }
    }
    spans.into_iter().map(|span| compress(table, column_type, span)).collect()
}

/// Generates the statement that compresses all chunks within a span of time.
fn compress(table: &Table, column_type: ColumnType, (start, end): (i64, i64)) -> String {
    let bound = |name: &str, edge: i64| {
        let kind = match column_type {
            ColumnType::Date | ColumnType::Uuid => ColumnType::TimestampTz,
            other => other,
        };
        point(kind, edge).map(|edge| format!(", {name} => {edge}")).unwrap_or_default()
    };
    let (newer, older) = (bound("newer_than", start), bound("older_than", end));
    format!(
        "SELECT compress_chunk(chunk, if_not_compressed => true) FROM show_chunks({}{newer}{older}) AS chunk",
        relation(table)
    )
}
