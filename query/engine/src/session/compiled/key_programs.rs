//! Compiled expressions of the unique keys of tables.

use std::sync::Arc;

use datafusion::logical_expr::Expr;
use hypertide_meta::catalog::Table;
use hypertide_planner::{compiled_expression::CompiledQuery, table_lookup::TableLookup};
use hypertide_proto::schema::Key;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{statement::RowRule, tree::Relation},
    lower::lower_per_row,
    parser::parse_expression,
    pg_types::pg_type::PgType,
};
use hypertide_system_catalog::row_expression::KeyTexts;

use crate::session::{
    Frame, frame::CatalogUse, plan_query, statement_cache::table_parts::TablePart,
};

/// The programs of the keys that are partial or computed.
#[derive(Debug, Default)]
pub(crate) struct KeyPrograms {
    pub(crate) all: Vec<KeyProgram>,
    /// True if they call a function that belongs to their session.
    pub(crate) use_session: bool,
}

/// The lookups of a table's rows by unique keys.
#[derive(Debug)]
pub(crate) struct KeyLookups {
    /// `None` for a key whose values data nodes cannot test.
    pub(crate) by_key: Vec<Option<TableLookup>>,
}

/// The expressions of a key: its condition, and then its elements.
#[derive(Debug)]
pub(crate) struct KeyProgram {
    pub(crate) key: Key,
    pub(crate) program: CompiledQuery,
    /// The same expressions for a scan of the table.
    pub(crate) scanned: Vec<Expr>,
    pub(crate) types: Vec<PgType>,
}

impl KeyPrograms {
    pub(crate) async fn compile(frame: &Frame, table: &Table) -> Result<Arc<Self>, Error> {
        let place = frame.place_of_part(table, TablePart::KeyPrograms);
        if let Some(known) = place.find() {
            return Ok(known);
        }
        // A frame of its own tells what these expressions alone need of the catalog.
        let own = frame.with_stored_names().with_own_catalog_use();
        let mut all = Vec::new();
        for key in table.columns.keys.iter().filter(|key| !key.is_total()) {
            all.push(KeyProgram::new(&own, table, key).await?);
        }
        let use_session = own.catalog_use() == CatalogUse::Content;
        let programs = Self { all, use_session };
        Ok(if use_session { Arc::new(programs) } else { place.keep(programs) })
    }
}

impl KeyProgram {
    async fn new(frame: &Frame, table: &Table, key: &Key) -> Result<Self, Error> {
        let texts = KeyTexts::of(&table.columns, key);
        let mut rules = Vec::new();
        for text in [texts.condition()].into_iter().chain(texts.guarded_elements()) {
            rules.push(RowRule::Indexed(parse_expression(&text)?));
        }
        let mut query = plan_query::bind_row_rules(frame, table, rules).await?.query;
        if let Relation::Map { input, .. } = &mut query.relation {
            **input = Relation::Filter { input: input.clone(), conditions: Vec::new() };
        }
        let lowered = lower_per_row(&query, &plan_query::lowering_environment(frame, &[]))?;
        let lowered = lowered.expect("rules have no subqueries");
        let names: Vec<&str> =
            table.columns.columns.iter().map(|column| column.name.as_str()).collect();
        let scanned = lowered.outputs.iter().map(|output| output.with_column_names(&names));
        Ok(Self {
            key: key.clone(),
            scanned: scanned.collect::<Option<_>>().expect("they read only columns"),
            program: CompiledQuery::of_planned(lowered, &frame.ctx)?,
            types: query.output.iter().map(|column| column.pg_type).collect(),
        })
    }
}
