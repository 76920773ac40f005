//! Describes the scan of a table.

use hypertide_distributed::{CHUNK_COLUMN, ChunkScanExec, ScanSpec, scalar::scalar_of};
use hypertide_meta::catalog::Catalog;
use hypertide_proto::{
    predicate::{Term, Test, Value},
    schema::Column,
};
use hypertide_sql::{functions::quote_identifier, pg_types::text_output::TextStyle};

use super::{
    plan_node::{ChunkReads, PlanNode},
    plan_reader::DescribedStep,
    sql_text::{ComparisonKeys, SqlText},
};

/// Describes a scan. The steps above it qualify its columns by `alias`.
pub(super) fn describe_scan(
    scan: &ChunkScanExec,
    alias: Option<&str>,
    catalog: &Catalog,
    style: TextStyle,
) -> DescribedStep {
    let spec = scan.spec();
    let table = catalog.table(spec.table);
    let find = |name: &str| table.and_then(|table| table.columns.column(name));
    let print_terms = |are_tested: bool| {
        let is_tested = |term: &Term| spec.tested.iter().any(|column| column.name == term.column);
        let terms = spec.predicate.terms.iter().filter(|term| is_tested(term) == are_tested);
        let print = |term: &Term| print_term(term, find(&term.column), catalog, style);
        terms.map(print).reduce(|all, next| all.binary("AND", &next))
    };
    let read = spec.columns.iter().filter(|_| !spec.rows_only);
    let names: Vec<SqlText> = read.map(|column| name_column(&column.name)).collect();
    let mut node = PlanNode::new("Chunk Scan")
        .with_text("Alias", alias.filter(|alias| *alias != spec.name))
        .with_list("Columns", &names)
        .with_list("Indexes", &spec.used_indexes())
        .with_text("Filter", print_terms(true))
        .with_text("Block Filter", print_terms(false))
        .with_list("Reads Only", &list_shortcuts(spec));
    node.table = Some(spec.name.clone());
    if spec.chunks.is_empty() {
        node.chunks = Some(ChunkReads { excluded: scan.plan().excluded, nodes: Vec::new() });
    }
    let qualify = |name: SqlText| match alias {
        Some(alias) => SqlText::operand(format!("{}.{name}", quote_identifier(alias))),
        None => name,
    };
    let keys = spec.columns.iter().map(|column| enum_keys(find(&column.name), catalog));
    (node, names.into_iter().zip(keys).map(|(name, keys)| qualify(name).with_keys(keys)).collect())
}

fn enum_keys(column: Option<&Column>, catalog: &Catalog) -> Option<ComparisonKeys> {
    let id = column?.column_type.enum_oid().filter(|own| !own.is_composite)?.id;
    Some(ComparisonKeys::Enum(catalog.user_type(id)?.labels().into()))
}

fn name_column(name: &str) -> SqlText {
    SqlText::operand(match name {
        CHUNK_COLUMN => "(chunk)".into(),
        // The usual name of the time column is a key word that needs no quotes in an expression.
        "time" => name.into(),
        _ => quote_identifier(name),
    })
}

fn print_term(
    term: &Term,
    column: Option<&Column>,
    catalog: &Catalog,
    style: TextStyle,
) -> SqlText {
    let name = name_column(&term.column).with_keys(enum_keys(column, catalog));
    let print = |value: &Value| match column
        .and_then(|column| scalar_of(value, &column.column_type.to_arrow()))
    {
        Some(constant) => {
            name.decode_key(&constant).unwrap_or_else(|| SqlText::constant(&constant, style))
        }
        None => SqlText::operand(value.to_string()),
    };
    match &term.test {
        Test::Lt(value) => name.binary("<", &print(value)),
        Test::LtEq(value) => name.binary("<=", &print(value)),
        Test::Gt(value) => name.binary(">", &print(value)),
        Test::GtEq(value) => name.binary(">=", &print(value)),
        Test::In(values) => match values.as_slice() {
            [value] => name.binary("=", &print(value)),
            _ => name.among("IN", &values.iter().map(print).collect::<Vec<_>>()),
        },
        Test::IsNull => name.is("NULL"),
        Test::IsNotNull => name.is("NOT NULL"),
    }
}

/// Lists the reasons for which the scan may leave out rows that pass its filter.
fn list_shortcuts(spec: &ScanSpec) -> Vec<String> {
    let mut all: Vec<_> = spec.key_filters.iter().map(ToString::to_string).collect();
    if spec.chunks.iter().any(|chunk| chunk.since.is_some()) {
        all.push("rows that the continuous aggregate lacks".to_owned());
    }
    all.extend(spec.order.iter().map(|order| {
        let end = if order.descending { "last" } else { "first" };
        format!("{end} rows by {}", name_column(&order.column))
    }));
    all.extend(spec.buckets.map(|top| {
        format!("{} {} groups", if top.descending { "newest" } else { "oldest" }, top.groups)
    }));
    all.extend(spec.limit.map(|rows| format!("any rows up to {rows}")));
    all.extend(spec.latest.iter().map(ToString::to_string));
    all
}
