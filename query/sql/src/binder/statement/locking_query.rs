//! A SELECT with FOR UPDATE or a weaker clause, as a step of its statement.

use std::sync::{Arc, Weak};

use datafusion::common::ScalarValue;
use hypertide_proto::row_lock::LockStrength;

use super::{Part, StatementWith, Step};
use crate::{
    Error,
    binder::{
        is_volatile_call,
        operand::Bound,
        schema::TableDefinition,
        tree::{BoundQuery, Limit, OutputColumn, Relation, Scalar, ScalarKind},
    },
    parser::locking_clause::WaitPolicy,
    pg_types::pg_type::PgType,
};

/// A query whose rows are locked before the statement reads them. The caller applies OFFSET and LIMIT, since skipped rows do not
/// count for them.
#[derive(Debug)]
pub struct LockingQuery {
    /// The tables. Their columns are the last ones of the candidates, in this order.
    pub tables: Vec<LockedTable>,
    /// One row with the values of OFFSET and LIMIT; NULL stands for none.
    pub counts: BoundQuery,
    pub(in crate::binder) candidates: BoundQuery,
    /// True if a clause has no OF.
    pub(in crate::binder) locks_all_tables: bool,
    /// The table of the locked rows, which lives as long as a query reads it.
    pub(in crate::binder) readers: Weak<TableDefinition>,
}

/// A table whose rows a query locks.
#[derive(Debug)]
pub struct LockedTable {
    /// The table.
    pub table: Arc<TableDefinition>,
    /// The columns by which its rows are locked.
    pub columns: Vec<OutputColumn>,
    /// Strength of the locks.
    pub strength: LockStrength,
    /// The treatment of rows that another transaction holds.
    pub policy: WaitPolicy,
}

impl LockingQuery {
    /// Returns the query for the first `count` matching rows in their order, or for all.
    #[must_use]
    pub fn first_candidates(&self, count: Option<i64>) -> BoundQuery {
        self.candidates_up_to(count.map(|_| ScalarKind::Constant(ScalarValue::Int64(count))))
    }

    /// Like [`Self::first_candidates`], for an expression of type bigint.
    #[must_use]
    pub fn candidates_up_to(&self, count: Option<ScalarKind>) -> BoundQuery {
        let mut query = self.candidates.clone();
        let mut limit = match query.relation {
            Relation::Limit(limit) if limit.skip.is_none() && limit.fetch.is_none() => limit,
            // The rows are in order without a sort.
            input => Box::new(Limit {
                input,
                order: Vec::new(),
                skip: None,
                fetch: None,
                with_ties: false,
            }),
        };
        limit.fetch = count.map(|kind| Scalar { kind, pg_type: PgType::INT8 });
        query.relation = Relation::Limit(limit);
        query
    }

    /// Returns the row of [`LockingQuery::counts`], if that needs no computation.
    #[must_use]
    pub fn plain_counts(&self, parameters: &[ScalarValue]) -> Option<[Option<i64>; 2]> {
        let Relation::Map { add, .. } = &self.counts.relation else { return None };
        let [(_, skip), (_, fetch)] = add.as_slice() else { return None };
        let plain = |count: &Scalar| {
            let value = match &count.kind {
                ScalarKind::Constant(value) => value,
                ScalarKind::Parameter(at) => parameters.get(*at)?,
                _ => return None,
            };
            if let ScalarValue::Int64(count) = value { Some(*count) } else { None }
        };
        Some([plain(skip)?, plain(fetch)?])
    }
}

impl StatementWith {
    /// Refuses a lock of the rows of a subquery, unless its own clause locks them at least as strongly.
    pub(in crate::binder) fn check_locked_already(
        &self,
        rows: &Arc<TableDefinition>,
        strength: LockStrength,
        policy: WaitPolicy,
    ) -> Bound<()> {
        let suffices = |table: &LockedTable| table.strength >= strength && table.policy >= policy;
        for step in &self.steps {
            if let Part::Lock(query) = &step.part
                && query.readers.ptr_eq(&Arc::downgrade(rows))
                && !(query.locks_all_tables && query.tables.iter().all(suffices))
            {
                let what = format_args!("{strength} of a subquery with another locking clause");
                return Err(Error::unsupported(what).into());
            }
        }
        Ok(())
    }
}

/// Removes the locking queries that nothing reads, which PostgreSQL does not run either, and checks the others.
pub(super) fn finish_locks(steps: &mut Vec<Step>) -> Bound<()> {
    let is_unread =
        |step: &Step| matches!(&step.part, Part::Lock(query) if query.readers.strong_count() == 0);
    while let Some(at) = steps.iter().rposition(is_unread) {
        steps.remove(at);
    }
    for step in steps {
        if let Part::Lock(query) = &step.part
            && shares_volatile_rows(&query.candidates.relation)
        {
            let what = "a locking clause in one of several uses of a volatile WITH query";
            return Err(Error::unsupported(what).into());
        }
    }
    Ok(())
}

/// Returns true if a relation reads rows that another step would compute differently.
fn shares_volatile_rows(relation: &Relation) -> bool {
    if let Relation::Shared { definition, .. } = relation {
        return Arc::strong_count(definition) > 1 && definition.relation.any(&mut is_volatile_call)
            || shares_volatile_rows(&definition.relation);
    }
    let mut is_found = false;
    relation.each_input(&mut |input| is_found |= shares_volatile_rows(input));
    relation.each_scalar(&mut |scalar| {
        scalar.each_subquery(&mut |subquery| is_found |= shares_volatile_rows(&subquery.relation));
    });
    is_found
}
