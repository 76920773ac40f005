//! Lets an EXISTS with few rows find those of its outer table, which a program would otherwise read whole.
//!
//! ```text
//! SELECT * FROM orders o WHERE EXISTS (SELECT FROM users u WHERE u.id = o.owner AND u.email = $1)
//!
//! join    look up orders by owner in (look up users by email in ($1), and take u.id)
//! filter  EXISTS (…)
//! ```

use std::collections::BTreeSet;

use hypertide_proto::predicate::Test;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::{ColumnId, Comparison, Relation, Scalar, ScalarKind, SubqueryKind},
    pg_types::pg_type::PgType,
};

use super::{
    compiler::ProgramCompiler,
    condition_moves::defined_columns,
    join_tree::is_volatile,
    key_tests::comparisons_in,
    steps::{Pipeline, ProgramRun},
    subprogram::first_rows,
};
use crate::{
    catalog_function::slot::is_slot_call,
    table_lookup::{NEEDS_SENT_ROWS, key_values},
};

/// Greatest number of rows. The EXISTS still runs for each value, so a plan does better for more.
const ROWS_MAX: u8 = 16;

/// The values that a key of the outer table can have.
#[derive(Debug)]
pub(super) struct ExistsKeys {
    values: Pipeline,
    pg_type: PgType,
}

impl ExistsKeys {
    /// Compiles a value of some [rows](uncorrelated_rows); `None` unless indexes find them.
    pub(super) fn new(
        compiler: &mut ProgramCompiler<'_>,
        rows: Relation,
        value: &Scalar,
    ) -> Option<Self> {
        let before = compiler.unindexed_lookups;
        let first = first_rows(rows, Vec::new(), i64::from(ROWS_MAX) + 1);
        let values = compiler.compile_values(&first, value)?;
        (compiler.unindexed_lookups == before).then_some(Self { values, pg_type: value.pg_type })
    }

    /// Returns `None` if the rows are many, as they may be for a small outer table. An error gives `None`, too: it may come from
    /// a row that no outer one needs, and the EXISTS meets any other again.
    pub(super) async fn find(&self, run: ProgramRun<'_>) -> Result<Option<Test>, Error> {
        let rows = match self.values.run(run).await {
            Ok(rows) if rows.count <= ROWS_MAX.into() => rows,
            Err(error) if error.state.0 == NEEDS_SENT_ROWS => return Err(error),
            Ok(_) | Err(_) => return Ok(None),
        };
        let keys = key_values(rows.columns.first().expect("it has one column"), self.pg_type)?;
        Ok(Some(Test::In(keys.into_iter().flatten().collect())))
    }
}

/// Returns the rows of an EXISTS without the conditions on outer columns, and the pairs of an outer value and an own one that
/// these require to be equal.
pub(super) fn uncorrelated_rows(condition: &Scalar) -> Option<(Relation, Vec<[&Scalar; 2]>)> {
    let ScalarKind::Subquery(subquery) = &condition.kind else { return None };
    let SubqueryKind::Exists = subquery.kind else { return None };
    let mut relation = &subquery.relation;
    // These have no row unless their input has one.
    let (input, conditions) = loop {
        relation = match relation {
            Relation::Map { input, .. } => input,
            Relation::Limit(limit) => &limit.input,
            Relation::Filter { input, conditions } => break (input, conditions),
            _ => return None,
        };
    };
    // A routine must not get rows for which the statement does not call it.
    let has_calls = is_volatile(condition) || condition.any(&mut is_slot_call);
    (!has_calls && input.outer_columns().is_empty()).then_some(())?;
    let own: BTreeSet<ColumnId> = defined_columns(input);
    let is_own = |scalar: &Scalar| scalar.outer_columns().is_subset(&own);
    let (kept, correlated): (Vec<&Scalar>, Vec<_>) =
        conditions.iter().flat_map(Scalar::conjuncts).partition(|part| is_own(part));
    let comparisons = correlated.into_iter().filter_map(comparisons_in).flatten();
    let pairs = comparisons.filter_map(|(comparison, outer, inner)| {
        (comparison == Comparison::Equal && is_own(inner)).then_some([outer, inner])
    });
    let conditions = kept.into_iter().cloned().collect();
    Some((Relation::Filter { input: input.clone(), conditions }, pairs.collect()))
}
