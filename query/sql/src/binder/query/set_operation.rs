//! UNION, INTERSECT and EXCEPT.

use sqlparser::ast::{SetExpr, SetOperator, SetQuantifier};

use super::{
    Rows, Tail, map, ordered,
    select::{Arrangement, Distinctness},
    target::{Target, Targets},
};
use crate::{
    Error,
    binder::{
        Binder, Origin,
        names::syntax_error,
        operand::{BindError, Bound, NOWHERE, Operand, PointTo as _},
        query_level::QueryLevel,
        scope::{Reach, ScopeColumn, ScopeTable, Visible},
        tree::{Relation, Scalar, ScalarKind, SetColumn, SetKind, SetOperation, SortKey},
    },
    pg_types::{catalog::common_type, pg_type::PgType},
};

impl Binder<'_> {
    /// Binds a set operation with the clauses that follow it.
    pub(super) fn bind_set_operation(
        &mut self,
        left: &SetExpr,
        operator: SetOperator,
        quantifier: SetQuantifier,
        right: &SetExpr,
        tail: Tail<'_>,
    ) -> Bound<Rows> {
        let (kind, name) = match operator {
            SetOperator::Union => (SetKind::Union, "UNION"),
            SetOperator::Intersect => (SetKind::Intersect, "INTERSECT"),
            SetOperator::Except => (SetKind::Except, "EXCEPT"),
            SetOperator::Minus => return Err(syntax_error("minus")),
        };
        let all = match quantifier {
            SetQuantifier::All => true,
            SetQuantifier::None | SetQuantifier::Distinct => false,
            _ => return Err(syntax_error("by")),
        };
        let is_chain = matches!(left, SetExpr::SetOperation { .. });
        let mut left = self.nested(|binder| binder.bind_body(left, Tail::default()))?;
        let mut right = self.nested(|binder| binder.bind_body(right, Tail::default()))?;
        if kind != SetKind::Union {
            if all || kind == SetKind::Except {
                self.check_recursion(&right.relation, name)?;
            }
            if all {
                self.check_recursion(&left.relation, name)?;
            }
        }
        let width = left.outputs.len();
        let is_correlated = !self.levels.is_empty() && [&left, &right].into_iter().any(reads_outer);
        let mut order = match kind == SetKind::Union && all && is_correlated {
            true => self.output_orders(&mut left, &mut right, is_chain),
            false => Vec::new(),
        };
        let (relation, mut targets) = self.combine(left, right, kind, all, name)?;
        for (key, target) in order.iter_mut().zip(targets.split_off(width)) {
            key.expression = target.value.scalar;
        }
        self.arrange_outputs(relation, targets, order, tail)
    }

    /// Adds outputs to both sides by which their rows can be put in order again after a join with outer rows: the number of
    /// the side, and the sort keys of each. Returns a key for each new output. In a chain, the left side may have numbers.
    fn output_orders(&mut self, left: &mut Rows, right: &mut Rows, is_chain: bool) -> Vec<SortKey> {
        let side_number = |number: u32| {
            let kind = ScalarKind::Constant(i64::from(number).into());
            let expression = Scalar { kind, pg_type: PgType::INT8 };
            SortKey { expression, descending: false, nulls_first: false }
        };
        let output = |key: &SortKey| {
            let Scalar { kind, pg_type } = key.expression.clone();
            (String::new(), Operand::new(kind, pg_type, NOWHERE))
        };
        let null = |_: &SortKey| (String::new(), Operand::null(NOWHERE));
        let mut keys = std::mem::take(&mut left.order);
        if !is_chain || keys.is_empty() {
            keys.insert(0, side_number(0));
        }
        // The ids of columns rise along the statement.
        let later = self.add_column_at(self.levels.len(), Origin::Input, None).0 + 1;
        left.outputs.extend(keys.iter().map(output).chain(right.order.iter().map(null)));
        right.outputs.push(output(&side_number(later)));
        right.outputs.extend(keys.iter().skip(1).map(null).chain(right.order.iter().map(output)));
        keys.append(&mut right.order);
        keys
    }

    /// Joins two sides whose columns get common types.
    pub(super) fn combine(
        &mut self,
        left: Rows,
        right: Rows,
        kind: SetKind,
        all: bool,
        name: &str,
    ) -> Bound<(Relation, Targets)> {
        if left.outputs.len() != right.outputs.len() {
            let message = format_args!("each {name} query must have the same number of columns");
            let start = right.outputs.first().map_or(NOWHERE, |(_, value)| value.start);
            return Err(BindError::new(start, Error::of("42601", message)));
        }
        let level = self.levels.len();
        let (mut left_add, mut right_add) = (Vec::new(), Vec::new());
        let mut columns = Vec::with_capacity(left.outputs.len());
        let mut targets = Vec::with_capacity(left.outputs.len());
        for ((output, left), (_, right)) in left.outputs.into_iter().zip(right.outputs) {
            let start = left.start;
            let common = common_type(&[left.pg_type(), right.pg_type()], name).at(right.start)?;
            if !all {
                self.check_equality(common).at(start)?;
            }
            let lineage = self.merged_lineage([&left.scalar, &right.scalar]);
            let (left, right) = (self.agree(left, common)?, self.agree(right, common)?);
            let id = self.add_column_at(level, Origin::Input, None);
            self.facts_mut(id).lineage = lineage;
            self.facts_mut(id).bucket_alignment =
                self.common_alignment(&left.scalar, &right.scalar);
            columns.push(SetColumn {
                id,
                left: self.column_for(left.scalar, level, &mut left_add),
                right: self.column_for(right.scalar, level, &mut right_add),
                pg_type: common,
            });
            let value = Operand::column(id, common, start);
            targets.push(Target { name: output, value, is_hidden: false });
        }
        // The rows of UNION ALL keep the orders of both sides.
        let side = |relation, add: Vec<(_, Scalar)>, order: Vec<SortKey>| {
            let relation =
                self.sort_for_calls(relation, &order, add.iter().map(|(_, value)| value));
            match (kind, all) {
                (SetKind::Union, true) => ordered(map(relation, add), order),
                _ => map(relation, add),
            }
        };
        let operation = SetOperation {
            kind,
            all,
            left: side(left.relation, left_add, left.order),
            right: side(right.relation, right_add, right.order),
            columns,
        };
        Ok((Relation::SetOperation(Box::new(operation)), targets))
    }

    /// Applies ORDER BY and LIMIT to rows whose output columns have no tables behind them.
    fn arrange_outputs(
        &mut self,
        relation: Relation,
        targets: Targets,
        source_order: Vec<SortKey>,
        tail: Tail<'_>,
    ) -> Bound<Rows> {
        let mut targets = targets;
        self.levels.push(QueryLevel { source_order, ..QueryLevel::default() });
        self.add_outputs(&targets);
        let count = targets.len();
        let sort = self.bind_order(tail.order, &mut targets)?;
        if let Some(hidden) = targets.get(count) {
            let error = Error::of("0A000", "invalid UNION/INTERSECT/EXCEPT ORDER BY clause")
                .with_detail("Only result column names can be used, not expressions or functions.")
                .with_hint("Add the expression/function to every SELECT, or move the UNION into a FROM clause.");
            return Err(BindError::new(hidden.value.start, error));
        }
        let limits = self.bind_limits(tail)?;
        let arrangement = Arrangement { distinct: Distinctness::All, sort, limits };
        let rows = self.arrange(relation, targets, arrangement)?;
        self.levels.pop();
        Ok(rows)
    }

    /// Lets expressions of the current query name its output columns.
    pub(super) fn add_outputs(&mut self, targets: &Targets) {
        let column = |target: &Target| {
            let ScalarKind::Column(id) = target.value.scalar.kind else { return None };
            Some(ScopeColumn { name: target.name.clone(), id, pg_type: target.value.pg_type() })
        };
        let table = ScopeTable {
            name: String::new(),
            definition: None,
            has_alias: false,
            columns: targets.iter().filter_map(column).collect(),
            marker: None,
            is_value: false,
            field_names: Vec::new(),
        };
        let scope = &mut self.level_mut().scope;
        let table = scope.add(table);
        let reach = Reach::Everywhere;
        scope.visible.push(Visible { table, by_name: false, by_column: true, reach });
    }
}

/// Returns true if rows or their outputs read columns of an outer query.
fn reads_outer(rows: &Rows) -> bool {
    let mut columns = rows.relation.outer_columns();
    columns.extend(rows.outputs.iter().flat_map(|(_, value)| value.scalar.outer_columns()));
    rows.relation.each_definition(&mut |id| _ = columns.remove(&id));
    !columns.is_empty()
}
