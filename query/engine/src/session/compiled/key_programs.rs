//! Compiled expressions of the unique keys of tables.

use std::sync::Arc;

use datafusion::{
    common::tree_node::{Transformed, TreeNode as _},
    logical_expr::{Expr, ident},
};
use hypertide_meta::catalog::Table;
use hypertide_planner::compiled_expression::CompiledQuery;
use hypertide_proto::schema::{Key, TableSchema};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{statement::RowRule, tree::Relation},
    lower::{ExpressionInput, OpenExpression, lower_per_row},
    parser::parse_expression,
    pg_types::pg_type::PgType,
};
use hypertide_system_catalog::row_expression::KeyTexts;

use crate::session::{Frame, frame::CatalogUse, plan_query};

/// The programs of the keys that are partial or computed.
#[derive(Debug, Default)]
pub(crate) struct KeyPrograms {
    pub(crate) all: Vec<KeyProgram>,
    /// The definition that they belong to.
    columns: Option<TableSchema>,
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
        let cache = frame.ctx.statement().caches_plans.then_some(&frame.engine.compiled.keys);
        let name = (table.id, frame.text_style().to_string());
        let known = cache.and_then(|cache| cache.get(&name));
        if let Some(known) = known.filter(|own| own.columns.as_ref() == Some(&table.columns)) {
            return Ok(known);
        }
        // A frame of its own tells what these expressions alone need of the catalog.
        let own = frame.with_stored_names().with_own_catalog_use();
        let mut all = Vec::new();
        for key in table.columns.keys.iter().filter(|key| !key.is_total()) {
            all.push(KeyProgram::new(&own, table, key).await?);
        }
        let programs = Arc::new(Self { all, columns: Some(table.columns.clone()) });
        // Types and routines of users change without the table, and a call of a routine belongs to its session.
        if let Some(cache) = cache.filter(|_| own.catalog_use() == CatalogUse::None) {
            cache.insert(name, Arc::clone(&programs));
        }
        Ok(programs)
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
        Ok(Self {
            key: key.clone(),
            scanned: lowered
                .outputs
                .iter()
                .map(|output| over_table(table, output))
                .collect::<Result<_, _>>()?,
            program: CompiledQuery::of_planned(lowered, &frame.ctx)?,
            types: query.output.iter().map(|column| column.pg_type).collect(),
        })
    }
}

/// Returns an expression with the names of the table's columns.
fn over_table(table: &Table, open: &OpenExpression) -> Result<Expr, Error> {
    let rename = |part: Expr| {
        let Expr::Column(column) = &part else { return Ok(Transformed::no(part)) };
        let input = open.inputs.get(open.schema.index_of_column(column)?);
        let Some(ExpressionInput::Column(at)) = input else {
            unreachable!("it reads only columns")
        };
        Ok(Transformed::yes(ident(
            &table.columns.columns.get(*at).expect("it is a column's position").name,
        )))
    };
    Ok(open.expr.clone().transform_up(rename)?.data)
}
