//! Compiled checks and generated columns of tables.

use std::sync::Arc;

use hypertide_meta::catalog::{Table, UserType};
use hypertide_proto::schema::TableSchema;
use hypertide_sql::binder::{Binder, statement::RowRule};
use sqlparser::ast::Expr;

use super::or_planned;
use crate::{
    Error,
    planner::{compiled_expression::CompiledQuery, stored_table::StoredTable},
    session::{Frame, plan_query::bind},
    system_catalog::{row_expression, user_types::types_of_table},
};

/// The rules of a table that are evaluated together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum RuleKind {
    /// The values of its generated columns.
    Generated,
    /// The conditions of its checks.
    Check,
}

/// The outcome of compiling rules, with the definition that they belong to.
#[derive(Debug)]
pub(super) struct CompiledRules {
    columns: TableSchema,
    /// The enums whose labels they may hold.
    types: Vec<UserType>,
    /// `None` if they need a plan.
    query: Option<Arc<CompiledQuery>>,
}

impl RuleKind {
    /// Returns the kinds of which a table has rules, in the order in which they apply.
    pub(crate) fn all_of(table: &Table) -> impl Iterator<Item = Self> + use<> {
        let mut columns = table.columns.columns.iter();
        let generates = columns.any(|column| column.generation_expression().is_some());
        let checks = !table.columns.checks.is_empty();
        generates.then_some(Self::Generated).into_iter().chain(checks.then_some(Self::Check))
    }

    /// Parses the rules of this kind, in the order of the columns or checks.
    pub(crate) fn parse(self, table: &Table) -> Result<Vec<RowRule>, Error> {
        let parse = |stored| row_expression::parse(&table.columns, stored);
        match self {
            Self::Generated => (table.columns.columns.iter().enumerate())
                .filter_map(|(at, column)| Some((at, column.generation_expression()?)))
                .map(|(at, value)| Ok(RowRule::Generated(at, parse(value)?)))
                .collect(),
            Self::Check => (table.columns.checks.iter())
                .map(|check| parse(&check.condition).map(RowRule::Check))
                .collect(),
        }
    }

    /// Returns a query with a column for each rule of this kind; `None` if they need a plan.
    pub(crate) async fn compile(self, frame: &Frame, table: &Table) -> Option<Arc<CompiledQuery>> {
        let cache = frame.ctx.statement().caches_plans.then_some(&frame.engine.compiled.rules)?;
        let key = (table.id, self, frame.text_style().to_string());
        let catalog = &frame.snapshot.image.catalog;
        if let Some(known) = cache.get(&key).filter(|known| known.columns == table.columns)
            && known.types.iter().all(|own| catalog.user_type(own.id) == Some(own))
        {
            return known.query.clone();
        }
        let query = or_planned(Box::pin(self.bind_query(frame, table)).await).map(Arc::new);
        let rules = CompiledRules {
            columns: table.columns.clone(),
            types: types_of_table(catalog, table).cloned().collect(),
            query: query.clone(),
        };
        cache.insert(key, Arc::new(rules));
        query
    }

    async fn bind_query(
        self,
        frame: &Frame,
        table: &Table,
    ) -> Result<Option<CompiledQuery>, Error> {
        let rules = self.parse(table)?;
        let table = StoredTable::definition(table);
        let owned = frame.clone();
        // Rules name no other tables.
        bind(frame, Vec::<Expr>::new(), Vec::new(), move |_, schema, environment| {
            let mut binder = Binder::new(schema, environment);
            let bound = binder.bind_row_rules(&table, &rules)?;
            match binder.reads_clock() {
                true => Ok(None),
                false => CompiledQuery::new(&bound.query, owned.text_style(), &owned.ctx),
            }
        })
        .await
    }
}
