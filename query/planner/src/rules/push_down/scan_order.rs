//! Lets the scan below a sort with a limit read the first rows first, and skip those beyond the sort's threshold.

use std::{ptr, sync::Arc};

use datafusion::{
    common::{JoinSide, JoinType},
    error::Result,
    logical_expr::Operator,
    physical_expr::{
        LexOrdering, PhysicalExprRef, ScalarFunctionExpr,
        expressions::{BinaryExpr, Column},
        split_conjunction,
    },
    physical_plan::{filter::FilterExec, projection::ProjectionExec},
};
use hypertide_distributed::{ChunkScanExec, NullOrder, PageStart, ScanOrder};
use hypertide_proto::{
    predicate::{Term, Test},
    schema::{self, ColumnType},
};

use super::{scan_filters::term_of, scan_hints::scan_below};
use crate::rules::{
    JoinParts, Plan,
    column_source::{before_projection, with_changed_scan},
};

/// A column of a scan whose rows reach an operator while the scan runs, each regardless of the others.
pub(in crate::rules) struct StreamedColumn<'a> {
    pub(in crate::rules) scan: &'a ChunkScanExec,
    pub(in crate::rules) column: &'a schema::Column,
    /// The condition of a filter right above the scan.
    filter: Option<&'a PhysicalExprRef>,
}

impl<'a> StreamedColumn<'a> {
    pub(in crate::rules) fn of(expr: &PhysicalExprRef, plan: &'a Plan) -> Option<Self> {
        Self::at(expr.downcast_ref::<Column>()?.index(), plan, None)
    }

    fn at(at: usize, plan: &'a Plan, filter: Option<&'a PhysicalExprRef>) -> Option<Self> {
        use JoinType::{Inner, Right, RightAnti, RightSemi};
        if let Some(scan) = plan.downcast_ref::<ChunkScanExec>() {
            return Some(Self { scan, column: scan.spec().columns.get(at)?, filter });
        }
        if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
            return Self::of(&projection.expr().get(at)?.expr, projection.input());
        }
        plan.fetch().is_none().then_some(())?;
        if let Some(own) = plan.downcast_ref::<FilterExec>() {
            return Self::at(
                before_projection(at, own.projection().as_deref())?,
                own.input(),
                Some(own.predicate()),
            );
        }
        // A join by ranges tells its scan more than the order would.
        let join = JoinParts::of(plan).filter(|own| {
            matches!(own.kind, Inner | Right | RightSemi | RightAnti)
                && own.range(JoinSide::Left).is_none()
        })?;
        let (side, at) = join.source_of(at).filter(|(side, _)| *side == JoinSide::Right)?;
        Self::at(at, join.side(side), None)
    }

    pub(in crate::rules) fn is_time(&self) -> bool {
        self.scan.spec().time.as_ref() == Some(&self.column.name)
    }
}

/// Applies the rule to the input of a sort.
pub(super) fn ordered(plan: &Plan, sort: &LexOrdering, fetch: usize) -> Result<Plan> {
    let options = sort.first().options;
    let key = &sort.first().expr;
    let of_floats = key
        .downcast_ref::<ScalarFunctionExpr>()
        .filter(|own| matches!(own.name(), "pg.float_key" | "pg.unify_nans"));
    let key = of_floats.and_then(|own| own.args().first()).unwrap_or(key);
    let Some(first) = StreamedColumn::of(key, plan) else {
        return Ok(Arc::clone(plan));
    };
    let spec = first.scan.spec();
    // A cached plan must also fit an index that is created later.
    let is_ordinary = spec.time.is_none();
    if of_floats.is_some() && !is_ordinary {
        return Ok(Arc::clone(plan));
    }
    let by_time = sort.get(1).filter(|by| {
        StreamedColumn::of(&by.expr, plan)
            .is_some_and(|own| own.is_time() && ptr::eq(own.scan, first.scan))
    });
    let (page, bound) = by_time
        .and_then(|by| page_start(&first, options.descending, by.options.descending))
        .unzip();
    let has_first_nulls = options.nulls_first && !spec.never_null(first.column) && page.is_none();
    let fits = gives_order(first.column.column_type, is_ordinary || by_time.is_some())
        && (!has_first_nulls || is_ordinary);
    let nulls = NullOrder::new(has_first_nulls, sort.len() > 1);
    let rows = scan_below(plan, false).map(|_| fetch);
    let order = ScanOrder {
        column: first.column.name.clone(),
        descending: options.descending,
        rows,
        page,
        nulls,
    };
    with_changed_scan(plan, first.scan, &|spec| {
        spec.order = fits.then(|| order.clone());
        spec.predicate
            .terms
            .extend(bound.clone().filter(|own| !spec.predicate.terms.contains(own)));
    })
}

/// Recognizes `series > s OR series = s AND time > t`, which `(series, time) > (s, t)` means, and returns it with `series >= s`.
fn page_start(
    series: &StreamedColumn<'_>,
    series_descend: bool,
    descending: bool,
) -> Option<(PageStart, Term)> {
    let spec = series.scan.spec();
    let on_series = |test| Term { column: series.column.name.clone(), test };
    split_conjunction(series.filter?).into_iter().find_map(|part| {
        let either = part.downcast_ref::<BinaryExpr>().filter(|own| *own.op() == Operator::Or)?;
        [(either.left(), either.right()), (either.right(), either.left())].into_iter().find_map(
            |(later, same)| {
                let (bound, first) = match term_of(later, series.scan)
                    .filter(|own| own.column == series.column.name)?
                    .test
                {
                    Test::Lt(first) if series_descend => {
                        (on_series(Test::LtEq(first.clone())), first)
                    }
                    Test::Gt(first) if !series_descend => {
                        (on_series(Test::GtEq(first.clone())), first)
                    }
                    _ => return None,
                };
                let same: Vec<_> = split_conjunction(same)
                    .into_iter()
                    .filter_map(|own| term_of(own, series.scan))
                    .collect();
                let time =
                    same.iter().find(|own| Some(&own.column) == spec.time.as_ref())?.test.clone();
                let is_bounded = same.contains(&on_series(Test::In(vec![first.clone()])))
                    || spec.predicate.terms.contains(&bound);
                is_bounded.then_some((PageStart { series: first, time, descending }, bound))
            },
        )
    })
}

/// Returns true if the store can find the first rows by a column of this type. Texts, floats and times of day gain only if they have an
/// index, or name series.
pub(crate) fn gives_order(column_type: ColumnType, takes_all: bool) -> bool {
    use ColumnType::{
        BigInt, Date, Double, Integer, Numeric, Real, SmallInt, Text, Timestamp, TimestampTz, Uuid,
        Varchar,
    };
    match column_type.without_precision() {
        SmallInt | Integer | BigInt | Numeric { .. } | Timestamp | TimestampTz | Date => true,
        Text | Varchar(_) | Uuid | Real | Double => takes_all,
        other => takes_all && other.to_stored().is_integer(),
    }
}
