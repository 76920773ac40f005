//! Compiled checks and generated columns of tables.

use hypertide_meta::catalog::Table;
use hypertide_runtime::Error;
use hypertide_sql::{binder::statement::RowRule, pg_types::pg_type::PgType};
use hypertide_system_catalog::row_expression;
use sqlparser::ast::{Expr, Ident};

use super::rows_query::RowsQuery;
use crate::session::{
    Frame,
    plan_query::bind_row_rules,
    statement_cache::table_parts::{LinkedPart, TablePart},
};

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

    /// Returns a query with a column for each rule of this kind.
    pub(crate) async fn compile(
        self,
        frame: &Frame,
        table: &Table,
    ) -> Result<LinkedPart<RowsQuery>, Error> {
        let compile = |own: Frame| async move {
            let bound = bind_row_rules(&own.with_stored_names(), table, self.parse(table)?).await?;
            RowsQuery::new(&own, bound).await
        };
        frame.link_part(table, TablePart::Rules(self), |own| Box::pin(compile(own))).await
    }
}
