//! Compiled checks and generated columns of tables.

use std::sync::Arc;

use hypertide_meta::catalog::{Table, UserType};
use hypertide_planner::{compiled_expression::CompiledQuery, stored_table::StoredTable};
use hypertide_proto::schema::TableSchema;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{Binder, statement::RowRule},
    pg_types::pg_type::PgType,
};
use hypertide_system_catalog::{
    routine_ddl::reachable_objects, row_expression, user_types::types_of_table,
};
use sqlparser::ast::{Expr, Ident};

use super::{NameContext, or_planned};
use crate::session::{Frame, plan_query::bind};

/// The rules of a table that are evaluated together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum RuleKind {
    /// The values of its generated columns.
    Generated,
    /// The constraints of the domain of the column at this position.
    Domain(usize),
    /// The conditions of its checks.
    Check,
}

/// The outcome of compiling rules, with the definition that they belong to.
#[derive(Debug)]
pub(super) struct CompiledRules {
    columns: TableSchema,
    /// The enums whose labels they may hold, and the domains.
    types: Vec<UserType>,
    /// If they call routines: the context in which their bodies were inlined.
    definitions: Option<NameContext>,
    /// `None` if they need a plan.
    query: Option<Arc<CompiledQuery>>,
}

impl RuleKind {
    /// Returns the kinds of which a table has rules, in the order in which they apply.
    pub(crate) fn all_of(table: &Table) -> impl Iterator<Item = Self> + use<> {
        let mut columns = table.columns.columns.iter();
        let generates = columns.any(|column| column.generation_expression().is_some());
        let checks = !table.columns.checks.is_empty();
        let domains = |are_generated: bool| {
            let columns = table.columns.columns.iter().enumerate();
            columns
                .filter(move |(_, own)| {
                    own.has_domain_rules() && own.generation_expression().is_some() == are_generated
                })
                .map(|(at, _)| Self::Domain(at))
        };
        let all = domains(false).chain(generates.then_some(Self::Generated)).chain(domains(true));
        all.chain(checks.then_some(Self::Check)).collect::<Vec<_>>().into_iter()
    }

    /// Parses the rules of this kind, in the order of the columns or checks.
    pub(crate) fn parse(self, table: &Table) -> Result<Vec<RowRule>, Error> {
        let parse = |stored| row_expression::parse(&table.columns, stored);
        match self {
            Self::Generated => (table.columns.columns.iter().enumerate())
                .filter_map(|(at, column)| Some((at, column.generation_expression()?)))
                .map(|(at, value)| Ok(RowRule::Generated(at, parse(value)?)))
                .collect(),
            Self::Domain(at) => {
                let column = table.columns.columns.get(at).expect("it is the position of a column");
                let value = Expr::Identifier(Ident::with_quote('"', &column.name));
                Ok(vec![RowRule::Domain(value, PgType::declared_for(column))])
            }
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
            && known.definitions.as_ref().is_none_or(|names| names.holds_in(frame))
        {
            return known.query.clone();
        }
        let ids = types_of_table(catalog, table).map(|own| own.id).chain([table.id]);
        let called: Vec<_> = ids.flat_map(|id| reachable_objects(catalog, id)).collect();
        let query = or_planned(Box::pin(self.bind_query(frame, table)).await).map(Arc::new);
        let rules = CompiledRules {
            columns: table.columns.clone(),
            types: types_of_table(catalog, table).cloned().collect(),
            definitions: (!called.is_empty()).then(|| NameContext::of(frame)),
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
        bind(
            &frame.with_stored_names(),
            Vec::<Expr>::new(),
            Vec::new(),
            move |_, schema, environment| {
                let mut binder = Binder::new(schema, environment);
                let bound = binder.bind_row_rules(&table, &rules)?;
                match binder.reads_clock() {
                    true => Ok(None),
                    false => CompiledQuery::new(&bound.query, owned.text_style(), &owned.ctx),
                }
            },
        )
        .await
    }
}
