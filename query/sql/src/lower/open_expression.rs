//! Expressions that are planned once for all executions: they read parameters and the clock as columns.

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use arrow::datatypes::{DataType, Field};
use datafusion::{
    common::{
        Column, DFSchema,
        config::ConfigOptions,
        tree_node::{Transformed, TreeNode as _},
    },
    logical_expr::{EmptyRelation, Expr, LogicalPlan, expr::Placeholder, ident},
    optimizer::{Optimizer, OptimizerContext, simplify_expressions::SimplifyExpressions},
};

use super::{
    Environment, Lowering, Strictness,
    domain::Domain,
    rows::{Rows, project},
};
use crate::{
    Error,
    binder::tree::{ColumnId, Scalar, ScalarKind, SessionValue, TableScan},
    functions::io::{
        domain_check::{DOMAIN_EACH, DOMAIN_VALUE},
        enum_labels::ENUM_OUT,
    },
    pg_types::{catalog::catalog, pg_type::PgType, text_output::TextStyle},
};

/// Functions of values without a fixed size whose time is proportional to that size.
const LINEAR_FUNCTIONS: [&str; 10] = [
    "domain label",
    "domain_check",
    "textcat",
    "textanycat",
    "anytextcat",
    "length",
    "lower",
    "upper",
    "numeric_uminus",
    "gen_random_uuid",
];

/// Further functions that routines often use, and that take less time for one row than waking another thread.
const QUICK_FOR_ONE_ROW: &str = "\
    abs array_append array_cat array_length array_lower array_upper btrim cardinality concat date_part extract format \
    json_object_field json_object_field_text jsonb_object_field jsonb_object_field_text left numeric_add numeric_div \
    numeric_mul numeric_sub quote_ident quote_literal right round substr to_char";

/// Returns the position and the type of a column.
type ColumnFinder<'a> = &'a dyn Fn(ColumnId) -> (usize, DataType);

/// An expression without subqueries.
#[derive(Debug)]
pub struct OpenExpression {
    /// The simplified expression.
    pub expr: Expr,
    /// The columns that it reads.
    pub schema: DFSchema,
    /// The meaning of each of these columns.
    pub inputs: Vec<ExpressionInput>,
    /// True if some values may keep it busy for long, as with a pattern or a power of numerics.
    pub may_take_long: bool,
}

/// A value that an [`OpenExpression`] reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExpressionInput {
    /// The column of the table at this position.
    Column(usize),
    /// Parameter, counted from 0.
    Parameter(usize),
    /// Start of the transaction or the statement.
    Clock(SessionValue),
}

impl OpenExpression {
    /// Plans an expression over the rows of `scan`; `None` if it needs a plan for each execution.
    pub fn of(
        scalar: &Scalar,
        scan: Option<&TableScan>,
        style: TextStyle,
        options: Arc<ConfigOptions>,
    ) -> Result<Option<Self>, Error> {
        if gives_records(scalar)
            || scalar
                .any(&mut |part| needs_plan(part) || matches!(part.kind, ScalarKind::External(..)))
        {
            return Ok(None);
        }
        let find_column = |id| {
            let scan = scan.expect("only a table has columns");
            let found = scan.columns.iter().find(|(known, _)| *known == id);
            let (_, at) = *found.expect("the scan has all columns in use");
            (at, scan.table.source.schema().field(at).data_type().clone())
        };
        Self::with_columns(scalar, &find_column, style, options)
    }

    /// Like [`Self::of`], over rows with these columns; also `None` if it reads another one. It may call functions of a session.
    pub fn over(
        scalar: &Scalar,
        columns: &[(ColumnId, DataType)],
        style: TextStyle,
        options: Arc<ConfigOptions>,
    ) -> Result<Option<Self>, Error> {
        match gives_records(scalar) || scalar.any(&mut needs_plan) {
            true => Ok(None),
            false => Self::with_records(scalar, columns, style, options),
        }
    }

    /// Like [`Self::over`], but columns and functions of a session may be records.
    pub fn with_records(
        scalar: &Scalar,
        columns: &[(ColumnId, DataType)],
        style: TextStyle,
        options: Arc<ConfigOptions>,
    ) -> Result<Option<Self>, Error> {
        let has_own_type =
            |part: &Scalar| matches!(part.kind, ScalarKind::Column(_) | ScalarKind::External(..));
        let find = |id| columns.iter().enumerate().find(|(_, (known, _))| *known == id);
        if scalar.outer_columns().into_iter().any(|id| find(id).is_none())
            || (gives_records(scalar) && !has_own_type(scalar))
            || scalar.any(&mut |part| needs_plan(part) && !has_own_type(part))
        {
            return Ok(None);
        }
        let find_column = |id| {
            let (at, (_, data_type)) = find(id).expect("all columns are known");
            (at, data_type.clone())
        };
        Self::with_columns(scalar, &find_column, style, options)
    }

    fn with_columns(
        scalar: &Scalar,
        find_column: ColumnFinder<'_>,
        style: TextStyle,
        options: Arc<ConfigOptions>,
    ) -> Result<Option<Self>, Error> {
        Self::plan(scalar, style, options, &|inputs, scalar| inputs.replace_in(scalar, find_column))
            .map(Some)
    }

    /// Returns the expression with these names for the columns at their positions, and [placeholders](Self::parameter_in) for the
    /// parameters; `None` if it reads the clock.
    #[must_use]
    pub fn with_column_names(&self, names: &[&str]) -> Option<Expr> {
        let inputs =
            self.inputs.iter().zip(self.schema.fields()).map(|(input, field)| match input {
                ExpressionInput::Column(at) => names.get(*at).copied().map(ident),
                ExpressionInput::Parameter(at) => Some(Expr::Placeholder(
                    Placeholder::new_with_field(at.to_string(), Some(Arc::clone(field))),
                )),
                ExpressionInput::Clock(_) => None,
            });
        let inputs: Vec<Expr> = inputs.collect::<Option<_>>()?;
        let renamed = self.expr.clone().transform_up(|part| {
            let Expr::Column(column) = &part else { return Ok(Transformed::no(part)) };
            let input = inputs.get(self.schema.index_of_column(column)?);
            Ok(Transformed::yes(input.expect("each field has its input").clone()))
        });
        Some(renamed.expect("the schema has all columns of the expression").data)
    }

    /// Returns the position and the type of the parameter for which a part of such an expression stands.
    #[must_use]
    pub fn parameter_in(part: &Expr) -> Option<(usize, &DataType)> {
        let Expr::Placeholder(Placeholder { id, field }) = part else { return None };
        Some((id.parse().ok()?, field.as_ref()?.data_type()))
    }

    /// Plans an expression of a routine, which runs for one row. It may have records and functions of a session, but neither
    /// subqueries nor sets.
    pub fn for_routine(
        scalar: &Scalar,
        style: TextStyle,
        options: Arc<ConfigOptions>,
    ) -> Result<Self, Error> {
        let no_column: ColumnFinder<'_> = &|_| unreachable!("only a table has columns");
        let planned = Self::plan(scalar, style, options, &|inputs, scalar| {
            inputs.replace_in(scalar, no_column)
        })?;
        let may_take_long = scalar.any(&mut |part| match &part.kind {
            ScalarKind::External(..) => true,
            ScalarKind::Call(procedure, _) => {
                may_take_long(part)
                    && !QUICK_FOR_ONE_ROW.split_whitespace().any(|name| name == procedure.name)
            }
            _ => false,
        });
        Ok(Self { may_take_long, ..planned })
    }

    /// Plans the check of a domain. Its last input is the value, which has this type.
    pub(super) fn of_domain_check(
        check: &Scalar,
        value: &DataType,
        style: TextStyle,
    ) -> Result<Self, Error> {
        Self::plan(check, style, Arc::default(), &|inputs, check| {
            replace_domain_value(check, inputs.add(ExpressionInput::Column(0), value.clone()));
        })
    }

    fn plan(
        scalar: &Scalar,
        style: TextStyle,
        options: Arc<ConfigOptions>,
        replace_inputs: &dyn Fn(&mut InputColumns, &mut Scalar),
    ) -> Result<Self, Error> {
        let environment =
            Environment { parameters: Vec::new(), transaction_start: 0, statement_start: 0, style };
        let mut lowering = Lowering::new(&environment, Strictness::Strict);
        let mut inputs = InputColumns::default();
        lowering.calls.now = inputs.add_clock(SessionValue::TransactionStart);
        lowering.statement_start = inputs.add_clock(SessionValue::StatementStart);
        let mut scalar = scalar.clone();
        replace_inputs(&mut inputs, &mut scalar);
        let rows = inputs.to_rows()?;
        let expr = lowering.expression(&rows, &scalar, &Domain::none())?;
        let expr = simplify(expr, rows.plan, options)?;
        let used = expr.column_refs();
        inputs.0.retain(|(_, field)| used.contains(&Column::new_unqualified(field.name())));
        Ok(Self {
            schema: inputs.to_schema()?,
            inputs: inputs.0.iter().map(|(input, _)| *input).collect(),
            may_take_long: scalar.any(&mut may_take_long),
            expr,
        })
    }
}

/// Inputs with their fields. The position of an input is its [`ColumnId`].
#[derive(Default)]
struct InputColumns(Vec<(ExpressionInput, Field)>);

impl InputColumns {
    fn add(&mut self, input: ExpressionInput, data_type: DataType) -> ColumnId {
        let known = self.0.iter().position(|(known, _)| *known == input);
        let id = ColumnId(known.unwrap_or(self.0.len()) as u32);
        if known.is_none() {
            self.0.push((input, Field::new(column_of(id).name, data_type, true)));
        }
        id
    }

    fn add_clock(&mut self, value: SessionValue) -> Expr {
        let data_type = catalog().arrow_type(PgType::TIMESTAMPTZ);
        Expr::Column(column_of(self.add(ExpressionInput::Clock(value), data_type)))
    }

    /// Replaces the columns and parameters of an expression by inputs.
    fn replace_in(&mut self, scalar: &mut Scalar, find_column: ColumnFinder<'_>) {
        let id = match scalar.kind {
            ScalarKind::Parameter(at) => {
                let data_type = catalog().arrow_type(PgType::of(scalar.pg_type.oid));
                self.add(ExpressionInput::Parameter(at), data_type)
            }
            ScalarKind::Column(id) => {
                let (at, data_type) = find_column(id);
                self.add(ExpressionInput::Column(at), data_type)
            }
            _ => {
                return scalar
                    .each_operand_mut(&mut |operand| self.replace_in(operand, find_column));
            }
        };
        scalar.kind = ScalarKind::Column(id);
    }

    fn to_schema(&self) -> Result<DFSchema, Error> {
        let fields = self.0.iter().map(|(_, field)| field.clone()).collect();
        Ok(DFSchema::from_unqualified_fields(fields, HashMap::<String, String>::new())?)
    }

    fn to_rows(&self) -> Result<Rows, Error> {
        let source = EmptyRelation { produce_one_row: true, schema: Arc::new(self.to_schema()?) };
        let ids = (0..self.0.len() as u32).map(ColumnId);
        let columns: BTreeMap<_, _> = ids.map(|id| (id, column_of(id))).collect();
        Ok(Rows::new(LogicalPlan::EmptyRelation(source), columns))
    }
}

fn replace_domain_value(scalar: &mut Scalar, id: ColumnId) {
    match &mut scalar.kind {
        ScalarKind::Call(procedure, _) if procedure.oid == DOMAIN_VALUE.oid => {
            scalar.kind = ScalarKind::Column(id)
        }
        // An inner check has a value of its own.
        ScalarKind::Call(procedure, arguments) if procedure.oid == DOMAIN_EACH.oid => {
            arguments.iter_mut().take(1).for_each(|value| replace_domain_value(value, id))
        }
        _ => scalar.each_operand_mut(&mut |operand| replace_domain_value(operand, id)),
    }
}

fn column_of(id: ColumnId) -> Column {
    Column::new_unqualified(format!("i{}", id.0))
}

/// Computes the constant parts of an expression, and replaces functions that cannot run, such as COALESCE.
fn simplify(expr: Expr, input: LogicalPlan, options: Arc<ConfigOptions>) -> Result<Expr, Error> {
    if matches!(expr, Expr::Column(_) | Expr::Literal(..)) {
        return Ok(expr);
    }
    let optimizer = Optimizer::with_rules(vec![Arc::new(SimplifyExpressions::new())]);
    let context = OptimizerContext::new_with_config_options(options);
    let plan = optimizer.optimize(project(input, vec![expr.alias("o0")])?, &context, |_, _| {})?;
    Ok(plan.expressions().pop().expect("the rule keeps the projection").unalias())
}

fn needs_plan(part: &Scalar) -> bool {
    match &part.kind {
        ScalarKind::Subquery(_) | ScalarKind::RowSerial => true,
        ScalarKind::Call(procedure, _) if procedure.returns_set => true,
        // These name their own fields, as NEW and the whole row of a table do.
        ScalarKind::Row(_) => false,
        ScalarKind::Case(branches, None) if branches.len() == 1 => false,
        // It keeps the fields of its operand.
        ScalarKind::Call(procedure, _) if procedure.oid == ENUM_OUT.oid => false,
        _ => part.pg_type.oid == PgType::RECORD.oid,
    }
}

/// Returns true if the type of the result has the fields of a record, which can depend on the values of constants.
fn gives_records(scalar: &Scalar) -> bool {
    let is_record = |pg_type: PgType| pg_type.oid == PgType::RECORD.oid;
    let has_record = scalar.any(&mut |part| is_record(part.pg_type));
    has_record && is_record(catalog().element_of(scalar.pg_type).unwrap_or(scalar.pg_type))
}

fn may_take_long(part: &Scalar) -> bool {
    let arrow_type = |scalar: &Scalar| catalog().arrow_type(scalar.pg_type);
    let has_fixed_size =
        |scalar: &Scalar| scalar.pg_type == PgType::BOOL || arrow_type(scalar).is_primitive();
    match &part.kind {
        ScalarKind::Call(procedure, arguments) => {
            let is_arithmetic = has_fixed_size(part) && arguments.iter().all(has_fixed_size);
            !is_arithmetic
                && !arrow_type(part).is_temporal()
                && !LINEAR_FUNCTIONS.contains(&procedure.name)
        }
        ScalarKind::AnyElement { .. } => true,
        _ => false,
    }
}
