//! Functions that return rows: each gives a list, and the lists of a row advance together.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::{
    common::{Column, NullHandling, UnnestOptions},
    logical_expr::{Expr, LogicalPlan, Unnest},
};

use super::{
    Lowering,
    domain::Domain,
    rows::{Rows, project},
    scalar::{Scope, SubqueryValues, record_type},
};
use crate::{
    Error,
    binder::{
        routine::ROUTINE_ROWS,
        subscript_loop::is_elements_call,
        tree::{Expand, OutputColumn, Scalar, ScalarKind},
    },
    functions::{call::TypedExpr, find_function, kernel_call},
    pg_types::pg_type::PgType,
};

impl Lowering<'_> {
    /// Repeats each row for the rows that functions return for it.
    pub(super) fn expand(&mut self, expand: &Expand, domain: &Domain) -> Result<Rows, Error> {
        let rows = self.relation(&expand.input, domain)?;
        let rows = self.settle(rows, domain)?;
        let calls: Vec<_> = expand.calls.iter().map(|(_, call)| list_of(call)).collect();
        let (mut rows, values) = self.scalars(rows, &calls, domain)?;
        let lists = expand.calls.iter().zip(values).map(|((columns, call), value)| {
            let has_fields =
                matches!(rows.data_type(&value)?, DataType::Struct(own) if !own.is_empty());
            let (value, declared) =
                if has_fields { (value, false) } else { with_columns(value, call, columns) };
            let typed = TypedExpr { expr: value, pg_type: call.pg_type };
            match declared || returns_set(call) {
                true => Ok(typed.expr),
                false => self.list_of_one(&rows, typed),
            }
        });
        let lists = lists.collect::<Result<Vec<_>, _>>()?;

        let digests = self.shorten_domain(&mut rows, &calls, domain)?;
        let mut columns = rows.used_columns();
        columns.extend(digests);
        // The lists are columns of their own, since unnesting replaces them.
        let mut unnested = Vec::new();
        for list in lists {
            let name = self.column_name();
            columns.push(list.alias(&name));
            unnested.push(Column::new_unqualified(name));
        }
        let mut input = project(rows.plan, columns)?;
        if expand.ordinality.is_some() {
            input = self.add_ordinals(input, &mut unnested)?;
        }
        let input = Arc::new(input);
        let null_handling = match expand.outer {
            true => NullHandling::PreserveAndExpandEmpty,
            false => NullHandling::Drop,
        };
        let options = UnnestOptions { null_handling, recursions: Vec::new() };
        rows.plan = LogicalPlan::Unnest(Unnest::try_new(input, unnested.clone(), options)?);

        let mut results = Vec::new();
        let mut unnested = unnested.into_iter().map(Expr::Column);
        let subqueries = SubqueryValues::new();
        let scope = Scope { lowering: self, rows: &rows, domain, subqueries: &subqueries };
        for ((columns, call), value) in expand.calls.iter().zip(&mut unnested) {
            match columns.as_slice() {
                [column] if column.pg_type.oid == call.pg_type.oid => {
                    results.push((column.id, value))
                }
                columns => {
                    for (at, column) in columns.iter().enumerate() {
                        results.push((column.id, scope.field(value.clone(), at)?));
                    }
                }
            }
        }
        results.extend(expand.ordinality.into_iter().zip(unnested));
        self.extend(rows, results)
    }

    /// Adds the list that numbers the elements of the others. It reads their columns, since a second call of a volatile
    /// function may return another number of rows.
    fn add_ordinals(
        &mut self,
        plan: LogicalPlan,
        lists: &mut Vec<Column>,
    ) -> Result<LogicalPlan, Error> {
        let list = |list: &Column| TypedExpr {
            expr: Expr::Column(list.clone()),
            pg_type: PgType::INT8_ARRAY,
        };
        let result = DataType::new_list(DataType::Int64, true);
        let ordinals = self.calls.call("ordinals", lists.iter().map(list).collect(), result)?;
        let name = self.column_name();
        let columns = plan.schema().columns().into_iter().map(Expr::Column);
        let columns = columns.chain([ordinals.alias(&name)]).collect();
        lists.push(Column::new_unqualified(name));
        project(plan, columns)
    }

    fn list_of_one(&self, rows: &Rows, value: TypedExpr) -> Result<Expr, Error> {
        let result = DataType::new_list(rows.data_type(&value.expr)?, true);
        self.calls.call("array", vec![value], result)
    }
}

/// Gives a call that returns records the columns that the query declares, as in `jsonb_to_record(…) AS t(a int)`. It then
/// returns a list of records. Returns whether it did so.
fn with_columns(value: Expr, call: &Scalar, columns: &[OutputColumn]) -> (Expr, bool) {
    match (value, &call.kind) {
        (Expr::ScalarFunction(value), ScalarKind::Call(procedure, _))
            if call.pg_type.oid == PgType::RECORD.oid
                && procedure.columns.is_empty()
                && procedure.name != "enum_in"
                && let Some(function) = find_function(procedure.kernel) =>
        {
            let record =
                record_type(columns.iter().map(|column| (column.name.as_str(), column.pg_type)));
            (kernel_call(function, value.args, DataType::new_list(record, true)), true)
        }
        (value, _) => (value, false),
    }
}

/// Returns true if a call gives a list of rows. Others give one row.
fn returns_set(call: &Scalar) -> bool {
    matches!(&call.kind, ScalarKind::Call(function, _) if function.returns_set)
        || is_elements_call(call)
}

/// Returns the list that a call gives: for `unnest`, its argument.
fn list_of(call: &Scalar) -> &Scalar {
    match &call.kind {
        ScalarKind::Call(function, arguments)
            if function.kernel == "array_unnest" || function.name == ROUTINE_ROWS.name =>
        {
            arguments.first().unwrap_or(call)
        }
        _ => call,
    }
}
