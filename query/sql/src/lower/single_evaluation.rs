//! Computes a volatile operand once where the plan reads it several times.
//!
//! The operand of an aggregate or of a subquery becomes a column. That of an expression becomes the argument of a function which
//! holds the rest of the expression, so that a CASE around it still guards it.

use std::{
    collections::{BTreeSet, HashMap},
    hash::{Hash, Hasher},
    sync::Arc,
};

use arrow::{
    array::RecordBatch,
    compute::cast,
    datatypes::{DataType, Field, SchemaRef},
};
use datafusion::{
    common::{Column, DFSchema},
    error::Result,
    logical_expr::{
        ColumnarValue, EmptyRelation, Expr, LogicalPlan, ScalarFunctionArgs, ScalarUDF,
        ScalarUDFImpl, Signature, Volatility,
    },
    physical_expr::PhysicalExpr,
};

use super::{
    Lowering,
    comparison::is_float,
    constant::physical_expression,
    domain::Domain,
    grouping::expressions,
    quantified::under_guards,
    rows::Rows,
    scalar::{Scope, has_volatile},
    subquery::only_column,
};
use crate::{
    Error,
    binder::tree::{
        Aggregate, ColumnId, Relation, Scalar, ScalarKind, Subquery, SubqueryKind,
        evaluation::{ON_DEMAND, SHARED_OPERAND, WITH_OPERANDS},
    },
    pg_types::pg_type::PgType,
};

/// Expressions with the columns that have taken their places.
type MovedOperands = Vec<(ColumnId, Scalar)>;

/// A function that evaluates an expression over its arguments. It is volatile, so no data node receives it.
#[derive(Debug)]
struct ExpressionFunction {
    name: &'static str,
    body: Arc<dyn PhysicalExpr>,
    /// The columns that the body reads, in the order of the arguments.
    inputs: SchemaRef,
    result: DataType,
    signature: Signature,
}

impl Scope<'_> {
    /// Plans an expression that would repeat a volatile operand, and the calls that control evaluation; `None` for all others.
    pub(super) fn without_repetition(&self, scalar: &Scalar) -> Result<Option<Expr>, Error> {
        let is_whole_record = |value: &Scalar| {
            value.pg_type == PgType::RECORD && !matches!(value.kind, ScalarKind::Row(_))
        };
        let name = match &scalar.kind {
            ScalarKind::Call(function, arguments) => {
                return match arguments.as_slice() {
                    [body, operands @ ..] if function.oid == WITH_OPERANDS.oid => self
                        .pass_operands("evaluate_once", body, operands.iter().collect())
                        .map(Some),
                    [Scalar { kind: ScalarKind::Constant(at), .. }]
                        if function.oid == SHARED_OPERAND.oid =>
                    {
                        Ok(Some(Expr::Column(Column::new_unqualified(operand_name(at)))))
                    }
                    [subquery] if function.oid == ON_DEMAND.oid => {
                        self.expression(subquery).map(Some)
                    }
                    _ => Ok(None),
                };
            }
            ScalarKind::NullIf(..) => "nullif",
            ScalarKind::Greatest(_) => "greatest",
            ScalarKind::Least(_) => "least",
            ScalarKind::IsNull(value) if is_whole_record(value) => "is_null",
            ScalarKind::IsNotNull(value) if is_whole_record(value) => "is_not_null",
            _ => return Ok(None),
        };
        if !has_volatile(scalar) {
            return Ok(None);
        }
        // The values of subqueries are found by their address, so the operands must be those of the original.
        let mut operands = Vec::new();
        scalar.each_operand(&mut |operand| operands.push(operand));
        let mut body = scalar.clone();
        let mut position = 0;
        body.each_operand_mut(&mut |operand| {
            operand.replace_by_operand(position);
            position += 1;
        });
        self.pass_operands(name, &body, operands).map(Some)
    }

    fn pass_operands(
        &self,
        name: &'static str,
        body: &Scalar,
        operands: Vec<&Scalar>,
    ) -> Result<Expr, Error> {
        let mut arguments = Vec::new();
        let mut fields = Vec::new();
        for (at, operand) in operands.into_iter().enumerate() {
            let mut value = self.expression(operand)?;
            // The rule that unifies the NaNs of comparisons does not see the body.
            if is_float(operand.pg_type) {
                value = self.lowering.key(self.rows, value, operand.pg_type)?;
            }
            fields.push((
                None,
                Arc::new(Field::new(operand_name(at), self.rows.data_type(&value)?, true)),
            ));
            arguments.push(value);
        }
        // The body may read parameters and the clock as columns.
        let outer = self
            .rows
            .plan
            .schema()
            .iter()
            .map(|(table, field)| (table.cloned(), Arc::clone(field)));
        let outer: Vec<_> = outer.filter(|(table, _)| table.is_none()).collect();
        let schema_of =
            |fields| DFSchema::new_with_metadata(fields, HashMap::<String, String>::new());
        let schema = Arc::new(schema_of([fields.as_slice(), &outer].concat())?);
        let source = LogicalPlan::EmptyRelation(EmptyRelation { produce_one_row: true, schema });
        let rows = Rows::new(source, self.rows.columns.clone());
        let body = Scope { rows: &rows, ..*self }.expression(body)?;
        let read = body.column_refs();
        for (table, field) in outer {
            let column = Column::new_unqualified(field.name());
            if read.contains(&column) {
                arguments.push(Expr::Column(column));
                fields.push((table, field));
            }
        }
        let inputs = schema_of(fields)?;
        let function = ExpressionFunction {
            name,
            body: physical_expression(&body, &inputs)?,
            inputs: Arc::clone(inputs.inner()),
            result: rows.data_type(&body)?,
            signature: Signature::variadic_any(Volatility::Volatile),
        };
        Ok(ScalarUDF::from(function).call(arguments))
    }
}

impl Lowering<'_> {
    /// Returns a grouping whose input computes the volatile keys and operands; `None` if it has none.
    pub(super) fn compute_below_groups(&mut self, aggregate: &Aggregate) -> Option<Aggregate> {
        expressions(aggregate).into_iter().any(has_volatile).then_some(())?;
        let mut aggregate = aggregate.clone();
        let mut first = MovedOperands::new();
        let mut filtered = MovedOperands::new();
        aggregate.keys.iter_mut().for_each(|(_, key)| self.move_volatile(key, &mut first));
        for (_, call) in &mut aggregate.aggregates {
            let mut own = MovedOperands::new();
            if call.procedure.direct_arguments.is_none() {
                call.arguments.iter_mut().for_each(|value| self.move_volatile(value, &mut own));
            }
            for key in call.order.iter_mut().map(|key| &mut key.expression) {
                match own.iter().find(|(_, known)| known == key) {
                    Some((id, _)) => key.kind = ScalarKind::Column(*id),
                    None => self.move_volatile(key, &mut own),
                }
            }
            if let Some(filter) =
                call.filter.as_mut().filter(|filter| has_volatile(filter) || !own.is_empty())
            {
                self.move_to_column(filter, &mut first);
                for (_, value) in &mut own {
                    value.kind = ScalarKind::Case(vec![(filter.clone(), value.clone())], None);
                }
            }
            filtered.append(&mut own);
        }
        for add in [first, filtered].into_iter().filter(|add| !add.is_empty()) {
            aggregate.input = Relation::Map { input: Box::new(aggregate.input), add };
        }
        Some(aggregate)
    }

    /// Computes the volatile left side of IN, ANY or ALL for the outer rows. Returns the subquery that reads these columns.
    pub(super) fn compute_left_side(
        &mut self,
        rows: Rows,
        subquery: &Subquery,
        domain: &Domain,
    ) -> Result<(Rows, Subquery), Error> {
        let mut subquery = subquery.clone();
        let mut inner = BTreeSet::new();
        subquery.relation.each_definition(&mut |id| _ = inner.insert(id));
        let mut moved = MovedOperands::new();
        if let SubqueryKind::Quantified { condition, .. } = &mut subquery.kind {
            self.move_outer_parts(condition, &inner, &mut moved);
        }
        let scalars: Vec<_> = moved.iter().map(|(_, value)| value).collect();
        let (rows, values) = self.guarded_scalars(rows, &scalars, &[], domain)?;
        Ok((self.extend(rows, moved.iter().map(|(id, _)| *id).zip(values).collect())?, subquery))
    }

    /// Plans expressions of a subquery. The volatile ones become columns, which are computed only for the rows that pass the guards
    /// and these conditions.
    pub(super) fn guarded_scalars(
        &mut self,
        mut rows: Rows,
        scalars: &[&Scalar],
        conditions: &[Expr],
        domain: &Domain,
    ) -> Result<(Rows, Vec<Expr>), Error> {
        if !scalars.iter().copied().any(has_volatile) {
            return self.scalars(rows, scalars, domain);
        }
        let outer_guards = rows.guards.len();
        rows.guards.extend(conditions.iter().cloned().map(Expr::is_true));
        let (mut rows, mut values) = self.scalars(rows, scalars, domain)?;
        values.iter().for_each(|value| rows.keep(value));
        for value in values.iter_mut().filter(|value| value.is_volatile()) {
            let guarded = under_guards(&rows, value.clone())?;
            let columns;
            (rows, columns) = self.as_columns(rows, vec![guarded])?;
            *value = only_column(columns)?;
        }
        rows.guards.truncate(outer_guards);
        Ok((rows, values))
    }

    fn move_outer_parts(
        &mut self,
        value: &mut Scalar,
        inner: &BTreeSet<ColumnId>,
        moved: &mut MovedOperands,
    ) {
        match value.outer_columns().is_disjoint(inner) {
            true => self.move_volatile(value, moved),
            false => value.each_operand_mut(&mut |part| self.move_outer_parts(part, inner, moved)),
        }
    }

    fn move_volatile(&mut self, value: &mut Scalar, moved: &mut MovedOperands) {
        if has_volatile(value) {
            self.move_to_column(value, moved);
        }
    }

    fn move_to_column(&mut self, value: &mut Scalar, moved: &mut MovedOperands) {
        let id = self.column_id();
        let kind = std::mem::replace(&mut value.kind, ScalarKind::Column(id));
        moved.push((id, Scalar { kind, pg_type: value.pg_type }));
    }
}

fn operand_name(position: impl std::fmt::Display) -> String {
    format!("operand {position}")
}

impl ScalarUDFImpl for ExpressionFunction {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _types: &[DataType]) -> Result<DataType> {
        Ok(self.result.clone())
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        // Lists may differ in the nullability of their elements.
        let columns =
            args.args.iter().zip(self.inputs.fields()).map(|(value, field)| {
                Ok(cast(&value.to_array(args.number_rows)?, field.data_type())?)
            });
        let rows = RecordBatch::try_new(Arc::clone(&self.inputs), columns.collect::<Result<_>>()?)?;
        self.body.evaluate(&rows)?.into_array(args.number_rows).map(ColumnarValue::Array)
    }
}

impl PartialEq for ExpressionFunction {
    fn eq(&self, other: &Self) -> bool {
        self.body.eq(&other.body) && self.inputs == other.inputs
    }
}

impl Eq for ExpressionFunction {}

impl Hash for ExpressionFunction {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.body.hash(state);
    }
}
