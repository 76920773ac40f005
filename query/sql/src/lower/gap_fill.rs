//! Gap filling as a node of the logical plan.
//!
//! All arguments become columns of the node's input. Subqueries in them are thus joined to the groups, not to the gaps, and
//! the operator computes no expression.

use std::{
    cmp::Ordering,
    collections::{BTreeMap, HashSet},
    fmt,
    sync::Arc,
};

use arrow::datatypes::{Field, Schema};
use datafusion::{
    common::{Column, DFSchema, DFSchemaRef, ScalarValue},
    logical_expr::{Expr, Extension, LogicalPlan, UserDefinedLogicalNodeCore},
    prelude::lit,
};

use super::{
    Lowering, constant_value,
    domain::Domain,
    rows::{Rows, project},
    scalar::Scope,
};
use crate::{
    Error,
    binder::tree::{
        BucketRange, ColumnId, FillMethod, FillRule, FilledColumn, GapFill, Scalar, ScalarKind,
    },
    functions::{BucketSeries, call::TypedExpr},
    pg_types::{catalog::catalog, pg_type::PgType},
};

/// Node that adds the rows of missing buckets. It returns the first columns of its input.
#[derive(Debug, PartialEq, Eq, Hash)]
pub struct GapFillNode {
    input: LogicalPlan,
    /// Meaning of the input's columns.
    pub layout: Arc<GapFillLayout>,
    schema: DFSchemaRef,
}

/// Meaning of the columns that gap filling reads. Positions count from the first column that is not returned.
#[derive(Debug, PartialEq, Eq, PartialOrd, Hash)]
pub struct GapFillLayout {
    /// The returned columns. Exactly one is the bucket.
    pub columns: Vec<GapColumn>,
    /// Position of [`GapFill::lacks_bucket`].
    pub lacks_bucket: usize,
    /// Positions of the arguments of `time_bucket_gapfill`.
    pub range: BucketRange<usize>,
}

/// Value of a column in an added row.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Hash)]
pub enum GapColumn {
    /// That of its series. These columns identify and order the series.
    SeriesKey,
    /// That of its series, for a type that is compared by a key.
    SeriesValue,
    /// The start of the bucket.
    Bucket,
    /// NULL.
    Empty,
    /// The result of `locf` or `interpolate`.
    Filled(FillRule<usize>),
}

/// Expressions of the node's input.
#[derive(Default)]
struct GapFillInput {
    returned: Vec<(Option<ColumnId>, Expr, GapColumn)>,
    arguments: Vec<Expr>,
}

impl Lowering<'_> {
    pub(super) fn gap_fill(&mut self, gaps: &GapFill, domain: &Domain) -> Result<Rows, Error> {
        let rows = self.relation(&gaps.input, domain)?;
        let rows = self.settle(rows, domain)?;
        let ids: Vec<ColumnId> = rows.columns.keys().copied().collect();
        let mut scalars = Vec::new();
        gaps.each_scalar(&mut |scalar| scalars.push(scalar));
        let (rows, subqueries) = self.attach(rows, &scalars, domain)?;
        let scope = Scope { lowering: self, rows: &rows, domain, subqueries: &subqueries };
        let mut input = GapFillInput::default();
        input.add_returned(&scope, gaps, ids)?;
        let range = input.add_range(&scope, gaps)?;
        let lacks_bucket = input.add_argument(scope.expression(&gaps.lacks_bucket)?);

        let mut layout = GapFillLayout { columns: Vec::new(), lacks_bucket, range };
        let mut domain_columns = rows.domain;
        let mut outer = domain_columns.values_mut();
        let mut columns = BTreeMap::new();
        let mut exprs = Vec::new();
        for (id, expr, role) in input.returned {
            let column = Column::new_unqualified(self.column_name());
            exprs.push(expr.alias(&column.name));
            layout.columns.push(role);
            match outer.next() {
                Some(outer) => outer.column = column,
                None => columns.extend(id.map(|id| (id, column))),
            }
        }
        exprs.extend(input.arguments.into_iter().map(|expr| expr.alias(self.column_name())));
        let node = Arc::new(GapFillNode::new(project(rows.plan, exprs)?, Arc::new(layout))?);
        Ok(Rows {
            domain: domain_columns,
            ..Rows::new(LogicalPlan::Extension(Extension { node }), columns)
        })
    }
}

impl GapFillInput {
    fn add_argument(&mut self, expr: Expr) -> usize {
        self.arguments.push(expr);
        self.arguments.len() - 1
    }

    fn add_column(&mut self, column: &Scalar, expr: Expr, role: GapColumn) {
        let ScalarKind::Column(id) = column.kind else {
            unreachable!("the binder passes a column")
        };
        self.returned.push((Some(id), expr, role));
    }

    /// Adds the columns of the result, those of the domain first: each outer row has its own series.
    fn add_returned(
        &mut self,
        scope: &Scope<'_>,
        gaps: &GapFill,
        ids: Vec<ColumnId>,
    ) -> Result<(), Error> {
        for outer in scope.rows.domain.values() {
            self.returned.push((None, Expr::Column(outer.column.clone()), GapColumn::SeriesKey));
        }
        for column in &gaps.series {
            let value = scope.expression(column)?;
            let key = scope.lowering.partition_key(scope.rows, value.clone(), column.pg_type)?;
            if key == value {
                self.add_column(column, value, GapColumn::SeriesKey);
            } else {
                self.returned.push((None, key, GapColumn::SeriesKey));
                self.add_column(column, value, GapColumn::SeriesValue);
            }
        }
        self.add_column(&gaps.bucket, scope.expression(&gaps.bucket)?, GapColumn::Bucket);
        for fill in &gaps.fills {
            self.add_filled(scope, fill)?;
        }
        for id in ids {
            if self.returned.iter().all(|(known, ..)| *known != Some(id)) {
                self.returned.push((Some(id), scope.rows.column(id)?, GapColumn::Empty));
            }
        }
        Ok(())
    }

    fn add_filled(
        &mut self,
        scope: &Scope<'_>,
        FilledColumn { column, rule }: &FilledColumn,
    ) -> Result<(), Error> {
        let values = [column].into_iter().chain(&rule.prev).map(|value| scope.expression(value));
        let mut values = values.collect::<Result<Vec<_>, _>>()?;
        if rule.method != FillMethod::Linear {
            values = scope.lowering.one_type(scope.rows, values, column.pg_type)?;
        }
        let value = values.remove(0);
        let next = rule.next.as_ref().map(|next| scope.expression(next)).transpose()?;
        let [prev, next] =
            [values.pop(), next].map(|expr| expr.map(|expr| self.add_argument(expr)));
        self.add_column(
            column,
            value,
            GapColumn::Filled(FillRule { method: rule.method, prev, next }),
        );
        Ok(())
    }

    fn add_range(
        &mut self,
        scope: &Scope<'_>,
        gaps: &GapFill,
    ) -> Result<BucketRange<usize>, Error> {
        let BucketRange { width, zone, bounds } = &gaps.range;
        // A parameter is NULL while its statement is only described.
        if let Some(width) =
            constant_value(&scope.expression(width)?)?.filter(|width| !width.is_null())
        {
            BucketSeries::check_width(&catalog().arrow_type(gaps.bucket.pg_type), &width)?;
        }
        let mut add = |value: &Scalar| scope.expression(value).map(|expr| self.add_argument(expr));
        Ok(BucketRange {
            width: add(width)?,
            zone: zone.as_ref().map(&mut add).transpose()?,
            bounds: bounds
                .iter()
                .map(|(end, value)| Ok((*end, add(value)?)))
                .collect::<Result<_, Error>>()?,
        })
    }
}

impl Scope<'_> {
    /// Plans a function of gap filling in a query that fills no gaps, where it is `time_bucket` or returns its value; `None`
    /// for other functions.
    pub(super) fn call_without_gaps(
        &self,
        name: &str,
        arguments: &[Scalar],
    ) -> Result<Option<Expr>, Error> {
        let (time, mut operands) = match (name, arguments) {
            ("locf" | "interpolate", [value, ..]) => return self.expression(value).map(Some),
            ("time_bucket_gapfill", [plain @ .., _, _]) => (plain.get(1), self.typed_all(plain)?),
            _ => return Ok(None),
        };
        let result = catalog().arrow_type(time.expect("each form has a time").pg_type);
        if operands.len() == 2 {
            return self.lowering.calls.call("time_bucket", operands, result).map(Some);
        }
        // Origin and offset.
        for pg_type in [PgType::TIMESTAMPTZ, PgType::INTERVAL] {
            let expr = lit(ScalarValue::try_from(&catalog().arrow_type(pg_type))?);
            operands.push(TypedExpr { expr, pg_type });
        }
        self.lowering.calls.call("time_bucket_zone", operands, result).map(Some)
    }
}

impl GapFillNode {
    fn new(input: LogicalPlan, layout: Arc<GapFillLayout>) -> datafusion::error::Result<Self> {
        let schema = Arc::new(DFSchema::try_from(layout.output_schema(input.schema().as_arrow()))?);
        Ok(Self { input, layout, schema })
    }
}

impl GapFillLayout {
    /// Returns the columns of the result.
    #[must_use]
    pub fn output_schema(&self, input: &Schema) -> Schema {
        let returned = input.fields().iter().take(self.columns.len());
        let fields =
            returned.map(|field| Field::new(field.name(), field.data_type().clone(), true));
        Schema::new(fields.collect::<Vec<_>>())
    }
}

impl PartialOrd for GapFillNode {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        (&self.input, &self.layout).partial_cmp(&(&other.input, &other.layout))
    }
}

impl UserDefinedLogicalNodeCore for GapFillNode {
    fn name(&self) -> &str {
        "GapFill"
    }

    fn inputs(&self) -> Vec<&LogicalPlan> {
        vec![&self.input]
    }

    fn schema(&self) -> &DFSchemaRef {
        &self.schema
    }

    fn expressions(&self) -> Vec<Expr> {
        Vec::new()
    }

    /// Lets only conditions that choose whole series pass.
    fn prevent_predicate_push_down_columns(&self) -> HashSet<String> {
        let columns = self.schema.fields().iter().zip(&self.layout.columns);
        let varying = columns.filter(|(_, role)| **role != GapColumn::SeriesKey);
        varying.map(|(field, _)| field.name().clone()).collect()
    }

    fn fmt_for_explain(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("GapFill")
    }

    fn with_exprs_and_inputs(
        &self,
        _exprs: Vec<Expr>,
        mut inputs: Vec<LogicalPlan>,
    ) -> datafusion::error::Result<Self> {
        Self::new(inputs.pop().expect("the node has one input"), Arc::clone(&self.layout))
    }
}
