//! The parts that DataFusion's join operators have in common, and the bounds in their filters.

use std::{collections::BTreeSet, sync::Arc};

use arrow::datatypes::DataType;
use datafusion::{
    common::{
        JoinSide, JoinType, NullEquality,
        tree_node::{Transformed, TreeNode as _},
    },
    logical_expr::Operator,
    physical_expr::{
        PhysicalExprRef, ScalarFunctionExpr,
        expressions::{BinaryExpr, CastExpr, Column, Literal},
        split_conjunction,
    },
    physical_plan::joins::{
        CrossJoinExec, NestedLoopJoinExec, PartitionMode, SortMergeJoinExec,
        utils::{JoinFilter, JoinOnRef},
    },
};
use hypertide_distributed::{KeyMatch, is_countable};
use hypertide_sql::functions::KERNEL_PREFIX;

use super::{
    Plan,
    column_source::{before_projection, read_columns},
    prepare_expression,
    spilling_join::find_hash_join,
};

/// The kernels of `=` for the types whose equal values have equal bytes. Those of integers have any widths.
const PLAIN_EQUALITIES: [&str; 15] = [
    "int2eq",
    "int4eq",
    "int8eq",
    "int24eq",
    "int28eq",
    "int42eq",
    "int48eq",
    "int82eq",
    "int84eq",
    "texteq",
    "byteaeq",
    "uuid_eq",
    "date_eq",
    "timestamp_eq",
    "timestamptz_eq",
];

/// A join of any method.
pub struct JoinParts<'a> {
    /// PostgreSQL's name.
    pub method: &'static str,
    pub kind: JoinType,
    pub sides: [&'a Plan; 2],
    pub keys: JoinOnRef<'a>,
    pub filter: Option<&'a JoinFilter>,
    pub projection: Option<&'a [usize]>,
    /// True if it reads its whole first side as one partition before the other, and NULLs have no partners.
    pub(super) reads_first_side: bool,
}

/// A comparison that all pairs of a join pass.
#[derive(Clone)]
pub(super) struct JoinComparison {
    pub(super) probe: PhysicalExprRef,
    pub(super) matching: KeyMatch,
    pub(super) build: PhysicalExprRef,
}

/// An integer or a time of the probe side that lies between two of the build side in all pairs.
#[derive(Clone)]
pub(super) struct JoinRange {
    pub(super) value: PhysicalExprRef,
    pub(super) bounds: [PhysicalExprRef; 2],
}

impl<'a> JoinParts<'a> {
    /// Returns `None` for another operator.
    pub fn of(plan: &'a Plan) -> Option<Self> {
        let sides = plan.children().try_into().ok()?;
        let cross = Self {
            method: "Nested Loop",
            kind: JoinType::Inner,
            sides,
            keys: &[],
            filter: None,
            projection: None,
            reads_first_side: true,
        };
        Some(if let Some(join) = find_hash_join(plan) {
            Self {
                method: "Hash Join",
                kind: *join.join_type(),
                sides,
                keys: join.on(),
                filter: join.filter(),
                projection: join.projection.as_deref(),
                reads_first_side: *join.partition_mode() == PartitionMode::CollectLeft
                    && join.null_equality() == NullEquality::NullEqualsNothing
                    && !join.null_aware,
            }
        } else if let Some(join) = plan.downcast_ref::<SortMergeJoinExec>() {
            Self {
                method: "Merge Join",
                kind: join.join_type(),
                sides,
                keys: join.on(),
                filter: join.filter().as_ref(),
                projection: join.projection.as_deref(),
                reads_first_side: false,
            }
        } else if let Some(join) = plan.downcast_ref::<NestedLoopJoinExec>() {
            let projection = join.projection().as_deref();
            Self { kind: *join.join_type(), filter: join.filter(), projection, ..cross }
        } else {
            plan.is::<CrossJoinExec>().then_some(cross)?
        })
    }

    /// Returns `probe < build` and its kin in the filter, if this side is the build side.
    pub(super) fn bounds(&self, build: JoinSide) -> Vec<JoinComparison> {
        let conditions =
            self.filter.into_iter().flat_map(|own| split_conjunction(own.expression()));
        conditions.filter_map(|own| self.bound_of(own, build)).collect()
    }

    /// Returns each `probe = ANY (build)` in the filter, if the first side is the build side.
    pub(super) fn memberships(&self) -> Vec<JoinComparison> {
        let conditions =
            self.filter.into_iter().flat_map(|own| split_conjunction(own.expression()));
        let membership = |condition: &PhysicalExprRef| {
            let call = condition.downcast_ref::<ScalarFunctionExpr>()?;
            let ("pg.any_element", [value, array, operator, ..]) = (call.name(), call.args())
            else {
                return None;
            };
            let operator = operator.downcast_ref::<Literal>()?.value().try_as_str()??;
            let found = self.compare_sides(value, KeyMatch::Element, (array, JoinSide::Left))?;
            let is_list =
                matches!(found.build.data_type(&self.sides[0].schema()), Ok(DataType::List(_)));
            (is_list && PLAIN_EQUALITIES.contains(&operator)).then_some(found)
        };
        conditions.filter_map(membership).collect()
    }

    /// Returns the range that a row of this side has for its partners.
    pub(super) fn range(&self, build: JoinSide) -> Option<JoinRange> {
        let bounds = self.bounds(build);
        let schema = self.side(build.negate()).schema();
        let is_plain = |key: &PhysicalExprRef| {
            key.data_type(&self.sides[0].schema())
                .is_ok_and(|own| !own.is_nested() && !own.is_floating())
        };
        self.keys.iter().all(|(key, _)| is_plain(key)).then_some(())?;
        bounds.iter().filter(|own| own.matching == KeyMatch::AtLeast).find_map(|lower| {
            let upper = bounds
                .iter()
                .find(|own| own.matching == KeyMatch::AtMost && own.probe.eq(&lower.probe))?;
            // Another expression could fail for a row without a partner.
            let column = lower.probe.downcast_ref().map_or(&lower.probe, CastExpr::expr);
            let fits = column.is::<Column>() && is_countable(&lower.probe.data_type(&schema).ok()?);
            fits.then(|| JoinRange {
                value: Arc::clone(&lower.probe),
                bounds: [&lower.build, &upper.build].map(Arc::clone),
            })
        })
    }

    /// Returns the input of a column of the result, and its position there; `None` for a mark.
    pub(super) fn source_of(&self, at: usize) -> Option<(JoinSide, usize)> {
        use JoinType::{
            Full, Inner, Left, LeftAnti, LeftMark, LeftSemi, Right, RightAnti, RightMark, RightSemi,
        };
        let width = |side| self.side(side).schema().fields().len();
        let at = before_projection(at, self.projection)?;
        let (side, at) = match (self.kind, at.checked_sub(width(JoinSide::Left))) {
            (Inner | Left | Right | Full, Some(at)) => (JoinSide::Right, at),
            (Inner | Left | Right | Full | LeftSemi | LeftAnti | LeftMark, _) => {
                (JoinSide::Left, at)
            }
            (RightSemi | RightAnti | RightMark, _) => (JoinSide::Right, at),
        };
        (at < width(side)).then_some((side, at))
    }

    /// Returns the positions of the columns of an input that the keys and the filter read.
    pub(super) fn compared_columns(&self, side: JoinSide) -> BTreeSet<usize> {
        let mut columns = read_columns(
            self.keys.iter().map(|(left, right)| if side == JoinSide::Left { left } else { right }),
        );
        columns.extend(
            self.filter
                .into_iter()
                .flat_map(JoinFilter::column_indices)
                .filter(|own| own.side == side)
                .map(|own| own.index),
        );
        columns
    }

    pub(super) fn side(&self, side: JoinSide) -> &'a Plan {
        if side == JoinSide::Left { self.sides[0] } else { self.sides[1] }
    }

    fn bound_of(&self, condition: &PhysicalExprRef, side: JoinSide) -> Option<JoinComparison> {
        let comparison = condition.downcast_ref::<BinaryExpr>()?;
        let (lower, upper) = match comparison.op() {
            Operator::Lt | Operator::LtEq => (comparison.left(), comparison.right()),
            Operator::Gt | Operator::GtEq => (comparison.right(), comparison.left()),
            _ => return None,
        };
        let sides = [(upper, KeyMatch::AtLeast, lower), (lower, KeyMatch::AtMost, upper)];
        sides
            .into_iter()
            .find_map(|(probe, matching, build)| self.compare_sides(probe, matching, (build, side)))
    }

    /// Returns the comparison of two parts of the filter, if each reads only its side.
    fn compare_sides(
        &self,
        probe: &PhysicalExprRef,
        matching: KeyMatch,
        (build, side): (&PhysicalExprRef, JoinSide),
    ) -> Option<JoinComparison> {
        let probe = self.over_side(probe, side.negate())?;
        let build = prepare_expression(&self.over_side(build, side)?, &self.side(side).schema());
        Some(JoinComparison { probe, matching, build: build.ok()?.data })
    }

    /// Returns a part of the filter as an expression over one input; `None` if it reads the other, or if anybody could tell
    /// that it is computed once more.
    fn over_side(&self, expr: &PhysicalExprRef, side: JoinSide) -> Option<PhysicalExprRef> {
        let sources = self.filter?.column_indices();
        let mut fits = true;
        let moved = Arc::clone(expr).transform_up(|part| {
            let call = part.downcast_ref::<ScalarFunctionExpr>();
            fits &= !part.is_volatile_node()
                && call.is_none_or(|call| call.name().starts_with(KERNEL_PREFIX));
            let Some(column) = part.downcast_ref::<Column>() else {
                return Ok(Transformed::no(part));
            };
            let source = sources.get(column.index()).expect("each column has a source");
            fits &= source.side == side;
            Ok(Transformed::yes(Arc::new(Column::new(column.name(), source.index)) as _))
        });
        fits.then_some(moved.ok()?.data)
    }
}
