//! Chooses how a program joins an input that it computes as a whole, such as groups, a union, or the side of an outer join.
//!
//! ```text
//! SELECT * FROM users u JOIN (SELECT user_id, count(*) FROM orders GROUP BY 1) s ON s.user_id = u.id WHERE u.email = $1
//!
//! join    look up users by email in ($1)
//! join    with $2 := the values of u.id: look up orders by user_id = ANY ($2), and count
//! filter  s.user_id = u.id
//! ```

use hypertide_sql::{
    binder::tree::{
        Aggregate, ColumnId, Comparison, Join, JoinKind, ProcedureRef, Relation, Scalar,
        ScalarKind, SubqueryKind,
    },
    pg_types::{
        catalog::{catalog, resolve_operator},
        pg_type::PgType,
    },
};

use super::{ColumnLayout, ExpectedRows, JoinChoice, ProgramCompiler};
use crate::row_program::{
    condition_moves::{ColumnTest, defined_columns, filter_input, test_below},
    join_tree::is_volatile,
    steps::JoinSource,
    subprogram::{KeyedProgram, plain_type},
};

impl ProgramCompiler<'_> {
    pub(super) fn choose_nested(
        &mut self,
        relation: &Relation,
        conditions: &[Scalar],
        earlier: &ColumnLayout,
    ) -> Option<JoinChoice> {
        let (nested, remaining) = filter_input(relation, conditions);
        let own = defined_columns(&nested);
        let mut keys: Vec<_> = conditions.iter().flat_map(ColumnTest::all_in).collect();
        keys.retain(|test| {
            let read: Vec<_> = test.values.iter().flat_map(Scalar::outer_columns).collect();
            test.is_equality
                && own.contains(&test.column)
                && !read.is_empty()
                && !read.iter().any(|id| own.contains(id))
        });
        if let Some(choice) = self.choose_by_keys(nested.clone(), &keys, earlier) {
            return Some(JoinChoice { remaining, ..choice });
        }
        let scans = self.table_scans;
        let (pipeline, columns) = self.compile(&nested, None)?.close(None)?;
        let all = pipeline.outputs.clone();
        let choice = JoinChoice::new(JoinSource::Nested(pipeline), all, columns, &remaining);
        // It waits for an input that may spare it the scan.
        let waits = self.table_scans > scans && !keys.is_empty();
        Some(JoinChoice {
            size: if waits { ExpectedRows::RangeOfKeys } else { choice.size },
            ..choice
        })
    }

    /// Lets a relation compute only its rows with the keys of the earlier ones; `None` if it can take none of them.
    fn choose_by_keys(
        &mut self,
        mut relation: Relation,
        tests: &[ColumnTest<'_>],
        earlier: &ColumnLayout,
    ) -> Option<JoinChoice> {
        let mut keys = Vec::new();
        for test in tests {
            let [value] = test.values else { continue };
            let computed = self.typed_value(value, earlier).filter(|own| {
                own.expression.data_type().is_ok_and(|own| own == plain_type(value.pg_type))
            });
            let listed =
                equals_element(test.operand, value.pg_type, self.next_parameter() + keys.len());
            if let Some((computed, listed)) = computed.zip(listed)
                && test_below(&mut relation, test.column, &listed)
            {
                keys.push((computed, test.operand));
            }
        }
        let (first, operand) = keys.first()?.clone();
        let (mut program, columns) =
            self.compile_subprogram(relation, None, self.next_parameter() + keys.len())?;
        // The enclosing program has them.
        program.constants.clear();
        let paired_by = Some([first, self.typed_value(operand, &columns)?]);
        let keys = keys.into_iter().map(|(own, _)| own.expression).collect();
        let all = Vec::from_iter(0..columns.len());
        let mut choice =
            JoinChoice::new(JoinSource::Keyed(KeyedProgram { program, keys }), all, columns, &[]);
        choice.step.paired_by = paired_by;
        Some(choice)
    }

    /// Turns a condition `(a, b) IN (SELECT …)` into a join with the distinct rows of its subquery; `None` if there is none.
    pub(super) fn join_subquery(&mut self, relation: &Relation) -> Option<Relation> {
        let Relation::Filter { input, conditions } = relation else { return None };
        let (at, (rows, pairs)) = conditions
            .iter()
            .enumerate()
            .find_map(|(at, own)| Some((at, as_row_membership(own)?)))?;
        let (mut keys, mut equal) = (Vec::new(), Vec::new());
        for [outer, inner] in pairs {
            let id: ColumnId = self.new_column_id();
            let key = Scalar { kind: ScalarKind::Column(id), pg_type: inner.pg_type };
            let kind = ScalarKind::Compare(Comparison::Equal, outer.clone().into(), key.into());
            equal.push(Scalar { kind, pg_type: PgType::BOOL });
            keys.push((id, inner.clone()));
        }
        let right = Relation::Aggregate(Box::new(Aggregate {
            input: rows.clone(),
            keys,
            grouping_sets: None,
            grouping_calls: Vec::new(),
            aggregates: Vec::new(),
        }));
        let join =
            Join { left: Relation::clone(input), right, kind: JoinKind::Inner, conditions: equal };
        let mut conditions = conditions.clone();
        conditions.remove(at);
        Some(Relation::Filter { input: Box::new(Relation::Join(Box::new(join))), conditions })
    }
}

/// Returns the rows of an uncorrelated IN of several values, and the pairs of an outer value and one of these rows.
fn as_row_membership(condition: &Scalar) -> Option<(&Relation, Vec<[&Scalar; 2]>)> {
    let ScalarKind::Subquery(subquery) = &condition.kind else { return None };
    let SubqueryKind::Quantified { condition: compared, all: false } = &subquery.kind else {
        return None;
    };
    let own = defined_columns(&subquery.relation);
    let pairs = compared.conjuncts().into_iter().map(|part| {
        let ScalarKind::Compare(Comparison::Equal, left, right) = &part.kind else { return None };
        [[&**left, &**right], [&**right, &**left]].into_iter().find(|[outer, inner]| {
            outer.outer_columns().is_disjoint(&own) && inner.outer_columns().is_subset(&own)
        })
    });
    let pairs: Vec<_> = pairs.collect::<Option<_>>()?;
    (pairs.len() > 1 && subquery.relation.outer_columns().is_empty() && !is_volatile(condition))
        .then_some((&subquery.relation, pairs))
}

/// Returns `operand = ANY ($n)` for a parameter with an array of this type.
fn equals_element(operand: &Scalar, element: PgType, parameter: usize) -> Option<Scalar> {
    let (_, call) = resolve_operator("=", Some(operand.pg_type), element).ok()?;
    call.arguments.iter().map(|own| own.oid).eq([operand.pg_type.oid, element.oid]).then_some(())?;
    let array = Scalar {
        kind: ScalarKind::Parameter(parameter),
        pg_type: catalog().array_of(PgType::of(element.oid))?,
    };
    let kind = ScalarKind::AnyElement {
        value: Box::new(operand.clone()),
        array: Box::new(array),
        operator: ProcedureRef(call.procedure),
        all: false,
    };
    Some(Scalar { kind, pg_type: PgType::BOOL })
}
