//! Expressions of the bound query as expressions of DataFusion.
//!
//! What optimizer rules and scans should understand becomes DataFusion's own expressions: comparisons, AND, OR, NOT, IS NULL,
//! IN, CASE and COALESCE. Everything else is a call of a kernel.

use std::{collections::HashMap, sync::Arc};

use arrow::datatypes::{DataType, Fields};
use datafusion::{
    common::ScalarValue,
    logical_expr::{Expr, Volatility, cast, expr::Case},
    prelude::lit,
};

use super::{
    Lowering,
    connectives::{conjunction, disjunction},
    constant_value,
    domain::{Domain, DomainColumn},
    nesting::{flat_case, flat_coalesce, is_deep},
    rows::Rows,
};
use crate::{
    Error,
    binder::tree::{Cast, Comparison, ProcedureRef, Scalar, ScalarKind, Subquery, comparison_of},
    functions::{call::TypedExpr, find_function, fused_calls::fuse_calls, io, populates_record},
    interrupt::check_interrupt,
    pg_types::{
        catalog::{Procedure, catalog, format_type},
        nan::unify_nan,
        pg_type::PgType,
    },
};

/// Values of the subqueries in expressions, by their address.
pub(super) type SubqueryValues = HashMap<*const Subquery, Expr>;

/// Rows that expressions read.
pub(super) struct Scope<'a> {
    pub(super) lowering: &'a Lowering<'a>,
    pub(super) rows: &'a Rows,
    pub(super) domain: &'a Domain,
    pub(super) subqueries: &'a SubqueryValues,
}

impl Lowering<'_> {
    /// Plans an expression without subqueries. The rows must [reach](Lowering::reach) the outer columns that it reads.
    pub(super) fn expression(
        &self,
        rows: &Rows,
        scalar: &Scalar,
        domain: &Domain,
    ) -> Result<Expr, Error> {
        Scope { lowering: self, rows, domain, subqueries: &SubqueryValues::new() }
            .expression(scalar)
    }

    /// Gives values of one PostgreSQL type the same Arrow type. Only numerics and records have several.
    pub(super) fn one_type(
        &self,
        rows: &Rows,
        values: Vec<Expr>,
        pg_type: PgType,
    ) -> Result<Vec<Expr>, Error> {
        let element = catalog().element_of(pg_type).unwrap_or(pg_type);
        if element.oid == PgType::RECORD.oid {
            return self.unify_records(rows, values);
        }
        let numeric = element.oid == PgType::NUMERIC.oid;
        let untyped = |value: &Expr| matches!(value, Expr::Literal(ScalarValue::Null, _));
        if !numeric && !values.iter().any(untyped) {
            return Ok(values);
        }
        let types = values.iter().map(|value| rows.data_type(value));
        let types = types.collect::<Result<Vec<_>, _>>()?;
        if types.windows(2).all(|pair| matches!(pair, [a, b] if a == b)) {
            return Ok(values);
        }
        let target = PgType::of(pg_type.oid);
        let convert = |expr| io::relabel(&self.calls, TypedExpr { expr, pg_type }, target);
        values.into_iter().map(convert).collect()
    }
}

impl Scope<'_> {
    /// Plans an expression.
    pub(super) fn expression(&self, scalar: &Scalar) -> Result<Expr, Error> {
        check_interrupt()?;
        if let Some(planned) = self.without_repetition(scalar)? {
            return Ok(planned);
        }
        let pg_type = scalar.pg_type;
        Ok(fuse_calls(match &scalar.kind {
            ScalarKind::Column(id) => match self.domain.position(*id) {
                Some(at) => {
                    let column = self.rows.domain.get(&at).map(DomainColumn::value);
                    column.ok_or_else(|| Error::of("XX000", "an outer column has no source"))?
                }
                None => self.rows.column(*id)?,
            },
            ScalarKind::Constant(value) => lit(unify_nan(value.clone())),
            ScalarKind::Parameter(at) => {
                let value = self.lowering.environment.parameters.get(*at).cloned();
                let missing =
                    || Error::of("42P02", format_args!("there is no parameter ${}", at + 1));
                lit(unify_nan(value.ok_or_else(missing)?))
            }
            ScalarKind::Session(value) => self.lowering.session_value(*value),
            ScalarKind::RowSerial => self.kernel("row_serial", Vec::new(), DataType::Int64)?,
            ScalarKind::Call(procedure, arguments) => self.call(*procedure, arguments, pg_type)?,
            ScalarKind::External(function, arguments) => {
                Arc::clone(function).call(self.expressions(arguments)?)
            }
            ScalarKind::Compare(comparison, left, right) => {
                let (left, right) = (self.typed(left)?, self.typed(right)?);
                self.lowering.compare(self.rows, *comparison, left, right)?
            }
            ScalarKind::InList(value, list) => {
                let (value, list) = (self.typed(value)?, self.typed_all(list)?);
                self.lowering.in_list(self.rows, value, list)?
            }
            ScalarKind::And(all) => {
                conjunction(self.expressions(all)?).unwrap_or_else(|| lit(true))
            }
            ScalarKind::Or(any) => {
                disjunction(self.expressions(any)?).unwrap_or_else(|| lit(false))
            }
            ScalarKind::Not(value) => !self.expression(value)?,
            ScalarKind::IsNull(value) => self.null_test(value, true)?,
            ScalarKind::IsNotNull(value) => self.null_test(value, false)?,
            ScalarKind::Subquery(subquery) => {
                let value = self.subqueries.get(&std::ptr::from_ref(&**subquery)).cloned();
                value.ok_or_else(|| Error::of("XX000", "a subquery has no value"))?
            }
            ScalarKind::Cast(value, cast) => self.cast(self.typed(value)?, *cast, pg_type)?,
            _ => self.choice_or_container(scalar)?,
        }))
    }

    /// Plans expressions that choose between values, and those that build or open arrays and records.
    fn choice_or_container(&self, scalar: &Scalar) -> Result<Expr, Error> {
        let pg_type = scalar.pg_type;
        match &scalar.kind {
            ScalarKind::Case(branches, otherwise) => {
                let conditions = branches.iter().map(|(condition, _)| self.expression(condition));
                let conditions = conditions.collect::<Result<_, _>>()?;
                let results = branches.iter().map(|(_, result)| result);
                self.case(None, conditions, results, otherwise.as_deref(), pg_type)
            }
            ScalarKind::Switch { value, branches, otherwise } => {
                let compared = std::iter::once(&**value).chain(branches.iter().map(|one| &one.0));
                let compared = compared.map(|one| self.comparable(one));
                let mut compared: Vec<Expr> = compared.collect::<Result<_, _>>()?;
                let value = compared.remove(0);
                let results = branches.iter().map(|(_, result)| result);
                self.case(Some(value), compared, results, otherwise.as_deref(), pg_type)
            }
            ScalarKind::NullIf(value, other) => {
                let (value, other) = (self.typed(value)?, self.typed(other)?);
                let result = value.expr.clone();
                let equal = self.lowering.compare(self.rows, Comparison::Equal, value, other)?;
                let null = lit(ScalarValue::try_from(&self.rows.data_type(&result)?)?);
                Ok(Expr::Case(Case::new(
                    None,
                    vec![(Box::new(equal), Box::new(null))],
                    Some(Box::new(result)),
                )))
            }
            ScalarKind::Coalesce(values) => Ok(flat_coalesce(self.alike(values, pg_type)?)),
            ScalarKind::Greatest(values) => self.extreme("greatest", values, pg_type),
            ScalarKind::Least(values) => self.extreme("least", values, pg_type),
            ScalarKind::Array(elements) => {
                let element = catalog().element_of(pg_type).unwrap_or(PgType::UNKNOWN);
                let values = self.alike(elements, element)?;
                let item = match values.first() {
                    Some(first) if element.oid == PgType::RECORD.oid => {
                        self.rows.data_type(first)?
                    }
                    _ => catalog().arrow_type(element),
                };
                self.kernel("array", typed(values, element), DataType::new_list(item, true))
            }
            ScalarKind::Element(array, at) => {
                let (array, at) = (self.typed(array)?, self.typed(at)?);
                let DataType::List(field) = self.rows.data_type(&array.expr)? else {
                    return Err(Error::of("XX000", "a subscript needs an array"));
                };
                self.kernel("array_element", vec![array, at], field.data_type().clone())
            }
            ScalarKind::Slice(array, lower, upper) => {
                let array = self.typed(array)?;
                let bound = |bound: &Option<Box<Scalar>>, missing: i32| match bound {
                    Some(bound) => self.typed(bound),
                    None => Ok(TypedExpr { expr: lit(missing), pg_type: PgType::INT4 }),
                };
                let result = self.rows.data_type(&array.expr)?;
                let (lower, upper) = (bound(lower, 1)?, bound(upper, i32::MAX)?);
                self.kernel("array_slice", vec![array, lower, upper], result)
            }
            ScalarKind::AnyElement { value, array, operator, all } => {
                self.any_element(self.typed(value)?, self.folded(array)?, *operator, *all)
            }
            ScalarKind::Row(fields) => self.row(fields),
            ScalarKind::Field(record, at) => self.field(self.expression(record)?, *at),
            _ => Err(Error::unsupported("this expression")),
        }
    }

    /// Plans expressions in order.
    pub(super) fn expressions(&self, scalars: &[Scalar]) -> Result<Vec<Expr>, Error> {
        scalars.iter().map(|scalar| self.expression(scalar)).collect()
    }

    /// Plans an expression, with its PostgreSQL type.
    pub(super) fn typed(&self, scalar: &Scalar) -> Result<TypedExpr, Error> {
        Ok(TypedExpr { expr: self.expression(scalar)?, pg_type: scalar.pg_type })
    }

    /// Like [`Self::typed`], but computes a constant such as `ARRAY[1, 2]`. One that fails is left to the plan.
    fn folded(&self, scalar: &Scalar) -> Result<TypedExpr, Error> {
        let mut typed = self.typed(scalar)?;
        let mut needs_session =
            |part: &Scalar| matches!(part.kind, ScalarKind::External(..) | ScalarKind::Subquery(_));
        if !scalar.any(&mut needs_session)
            && let Ok(Some(value)) = constant_value(&typed.expr)
        {
            typed.expr = lit(value);
        }
        Ok(typed)
    }

    pub(super) fn typed_all(&self, scalars: &[Scalar]) -> Result<Vec<TypedExpr>, Error> {
        scalars.iter().map(|scalar| self.typed(scalar)).collect()
    }

    fn comparable(&self, scalar: &Scalar) -> Result<Expr, Error> {
        self.lowering.comparable(self.expression(scalar)?, scalar.pg_type)
    }

    fn kernel(
        &self,
        name: &str,
        arguments: Vec<TypedExpr>,
        result: DataType,
    ) -> Result<Expr, Error> {
        self.lowering.calls.call(name, arguments, result)
    }

    fn call(
        &self,
        procedure: ProcedureRef,
        arguments: &[Scalar],
        result: PgType,
    ) -> Result<Expr, Error> {
        if let Some(plain) = self.call_without_gaps(procedure.name, arguments)? {
            return Ok(plain);
        }
        if let Some(checked) = self.domain_call(procedure, arguments)? {
            return Ok(checked);
        }
        if let ("enum_in" | "enum_out", [value, _]) = (procedure.name, arguments) {
            return self.convert_labels(procedure, value, arguments);
        }
        let mut arguments = self.typed_all(arguments)?;
        if let Some(comparison) = comparison_of(&procedure)
            && let Ok(sides) = <[TypedExpr; 2]>::try_from(arguments.clone())
        {
            let [left, right] = &sides;
            if left.pg_type.oid == right.pg_type.oid {
                let [left, right] = sides;
                return self.lowering.compare(self.rows, comparison, left, right);
            }
            if let Some(compared) = self.lowering.compare_mixed(self.rows, comparison, sides)? {
                return Ok(compared);
            }
        }
        let function =
            find_function(procedure.kernel).ok_or_else(|| unsupported_function(&procedure))?;
        let result = match procedure.columns.as_slice() {
            columns @ [_, ..] if result.oid == PgType::RECORD.oid => {
                record_type(columns.iter().map(|(name, oid)| (*name, PgType::of(*oid))))
            }
            _ if populates_record(&procedure)
                && let Some(base) = arguments.first_mut() =>
            {
                self.lowering.in_declared_form(self.rows, &mut base.expr)?
            }
            _ => catalog().arrow_type(result),
        };
        let result = if procedure.returns_set { DataType::new_list(result, true) } else { result };
        Ok(self.lowering.calls.call_function(function, arguments, result))
    }

    /// Plans a conversion between the labels and the sort keys of enums, which keeps the Arrow type of `value`.
    fn convert_labels(
        &self,
        procedure: ProcedureRef,
        value: &Scalar,
        arguments: &[Scalar],
    ) -> Result<Expr, Error> {
        let arguments = self.typed_all(arguments)?;
        let result =
            self.rows.data_type(&arguments.first().expect("the value comes first").expr)?;
        let result = if result.is_nested() { result } else { DataType::Utf8 };
        let call = self.kernel(procedure.kernel, arguments, result)?;
        // An invalid parameter is an error even if no row needs it.
        let is_parameter =
            matches!(value.kind, ScalarKind::Parameter(_)) && value.pg_type.enum_id().is_some();
        Ok(if is_parameter { constant_value(&call)?.map_or(call, lit) } else { call })
    }

    /// Plans a cast.
    fn cast(&self, value: TypedExpr, method: Cast, target: PgType) -> Result<Expr, Error> {
        let calls = &self.lowering.calls;
        match method {
            Cast::Relabel | Cast::Elements(None) => io::relabel(calls, value, target),
            Cast::Function(function) => {
                // The function that widens a smallint also makes an OID of it.
                if let Some(wide) = widening(function.kernel)
                    && wide == catalog().arrow_type(target)
                    && !(is_deep(&value.expr) && find_function(function.kernel).is_some())
                {
                    return Ok(cast(value.expr, wide));
                }
                if find_function(function.kernel).is_none() {
                    return Err(unsupported_function(&function));
                }
                self.kernel(
                    function.kernel,
                    vec![value],
                    catalog().arrow_type(PgType::of(target.oid)),
                )
            }
            Cast::ToText => io::to_text(calls, value),
            Cast::FromText => io::from_text(calls, value, target),
            Cast::Fit { explicit } => io::fit(calls, value, target, explicit),
            Cast::Elements(Some(function)) => {
                let elements = [value.pg_type].map(|array| catalog().element_of(array));
                let [Some(element)] = elements else {
                    return Err(Error::of("XX000", "an array without an element type"));
                };
                let result = catalog().arrow_type(PgType::of(target.oid));
                self.kernel_over_elements(
                    "cast_elements",
                    vec![value],
                    (function, &[element]),
                    result,
                )
            }
        }
    }

    /// Calls a kernel that applies another one to the elements of an array. That one gets elements of the types `operands`.
    fn kernel_over_elements(
        &self,
        name: &str,
        mut arguments: Vec<TypedExpr>,
        (function, operands): (ProcedureRef, &[PgType]),
        result: DataType,
    ) -> Result<Expr, Error> {
        let inner =
            find_function(function.kernel).ok_or_else(|| unsupported_function(&function))?;
        let constant = |expr| TypedExpr { expr, pg_type: PgType::TEXT };
        arguments.push(constant(lit(function.kernel)));
        // The constants that the inner kernel takes besides its operands.
        let operands = operands.iter().map(|pg_type| TypedExpr { expr: lit(0), pg_type: *pg_type });
        let operands: Vec<TypedExpr> = operands.collect();
        let count = operands.len();
        if let Expr::ScalarFunction(call) =
            self.lowering.calls.call_function(inner, operands, DataType::Null)
        {
            arguments.extend(call.args.into_iter().skip(count).map(constant));
        }
        self.kernel(name, arguments, result)
    }

    fn any_element(
        &self,
        value: TypedExpr,
        array: TypedExpr,
        operator: ProcedureRef,
        all: bool,
    ) -> Result<Expr, Error> {
        let element = catalog().element_of(array.pg_type).unwrap_or(PgType::UNKNOWN);
        let listed = match comparison_of(&operator) {
            Some(Comparison::Equal) => !all,
            Some(Comparison::NotEqual) => all,
            _ => false,
        };
        if let (true, Expr::Literal(ScalarValue::List(list), _)) = (listed, &array.expr)
            && let Some(elements) = self.list_elements(list, &value, element)?
        {
            let found = self.lowering.in_list(self.rows, value, elements)?;
            return Ok(if all { !found } else { found });
        }
        let operands = [value.pg_type, element];
        let name = if all { "all_elements" } else { "any_element" };
        let result = DataType::Boolean;
        self.kernel_over_elements(name, vec![value, array], (operator, &operands), result)
    }

    /// Returns the elements of a constant array as constants of the type of `value`; `None` if they must be compared one by
    /// one.
    fn list_elements(
        &self,
        list: &arrow::array::ListArray,
        value: &TypedExpr,
        element: PgType,
    ) -> Result<Option<Vec<TypedExpr>>, Error> {
        use arrow::array::Array as _;
        if list.is_null(0) || list.value_length(0) == 0 {
            return Ok(None);
        }
        let wanted = self.rows.data_type(&value.expr)?;
        let numeric = element.oid == PgType::NUMERIC.oid && value.pg_type.oid == element.oid;
        let elements = list.value(0);
        let elements = match elements.data_type() {
            own if *own == wanted || numeric => elements,
            own if own.is_integer() && wanted.is_integer() => {
                // An element that does not fit becomes NULL.
                let converted = arrow::compute::cast(&elements, &wanted)?;
                if converted.null_count() > elements.null_count() {
                    return Ok(None);
                }
                converted
            }
            _ => return Ok(None),
        };
        let constant = |at| {
            let expr = lit(unify_nan(ScalarValue::try_from_array(&elements, at)?));
            Ok(TypedExpr { expr, pg_type: value.pg_type })
        };
        (0..elements.len()).map(constant).collect::<Result<_, Error>>().map(Some)
    }

    /// Plans IS NULL and IS NOT NULL. A record passes if all its fields do.
    fn null_test(&self, value: &Scalar, null: bool) -> Result<Expr, Error> {
        let test = |value: Expr| if null { value.is_null() } else { value.is_not_null() };
        if let ScalarKind::Row(fields) = &value.kind {
            let fields = fields.iter().map(|(_, field)| Ok(test(self.expression(field)?)));
            let fields = fields.collect::<Result<Vec<_>, Error>>()?;
            return Ok(conjunction(fields).unwrap_or_else(|| lit(true)));
        }
        let pg_type = value.pg_type;
        let value = self.expression(value)?;
        if pg_type.oid != PgType::RECORD.oid {
            return Ok(test(value));
        }
        let DataType::Struct(fields) = self.rows.data_type(&value)? else { return Ok(test(value)) };
        let fields = (0..fields.len()).map(|at| Ok(test(self.field(value.clone(), at)?)));
        Ok(conjunction(fields.collect::<Result<Vec<_>, Error>>()?).unwrap_or_else(|| test(value)))
    }

    fn row(&self, fields: &[(String, Scalar)]) -> Result<Expr, Error> {
        let values = fields.iter().map(|(_, field)| self.typed(field));
        let values = values.collect::<Result<Vec<_>, _>>()?;
        let types = fields.iter().zip(&values).map(|((name, _), value)| {
            Ok(value.pg_type.field(name, self.rows.data_type(&value.expr)?))
        });
        let types: Fields = types.collect::<Result<Vec<_>, Error>>()?.into();
        self.kernel("row", values, DataType::Struct(types))
    }

    /// Returns a field of a record.
    pub(super) fn field(&self, record: Expr, at: usize) -> Result<Expr, Error> {
        let record_type = self.rows.data_type(&record)?;
        let field = match &record_type {
            DataType::Struct(fields) => fields.get(at),
            _ => None,
        };
        let field = field.ok_or_else(|| Error::of("XX000", format_args!("no field {at}")))?;
        let record = TypedExpr { expr: record, pg_type: PgType::RECORD };
        let at = TypedExpr { expr: lit(at as i32), pg_type: PgType::INT4 };
        self.kernel("record_field", vec![record, at], field.data_type().clone())
    }

    /// Plans a CASE; with a value, the conditions are compared with it.
    fn case<'s>(
        &self,
        value: Option<Expr>,
        conditions: Vec<Expr>,
        results: impl Iterator<Item = &'s Scalar>,
        otherwise: Option<&'s Scalar>,
        pg_type: PgType,
    ) -> Result<Expr, Error> {
        let results = results.chain(otherwise).map(|result| self.expression(result));
        let mut results: Vec<Expr> = results.collect::<Result<_, _>>()?;
        // With a constant condition, the optimizer leaves one record, whose fields may differ from those of the others.
        let is_constant = |condition: &Expr| {
            matches!(constant_value(condition), Ok(Some(ScalarValue::Boolean(Some(_)))))
        };
        if !(pg_type == PgType::RECORD && value.is_none() && conditions.iter().all(is_constant)) {
            results = self.lowering.one_type(self.rows, results, pg_type)?;
        }
        let otherwise = otherwise.and_then(|_| results.pop()).map(Box::new);
        // DataFusion evaluates the conditions of a CASE without a value during planning, to learn whether it can be NULL.
        let value = value.or_else(|| conditions.iter().any(Expr::is_volatile).then(|| lit(true)));
        let branches = conditions.into_iter().map(Box::new).zip(results.into_iter().map(Box::new));
        Ok(flat_case(Case::new(value.map(Box::new), branches.collect(), otherwise)))
    }

    fn alike(&self, values: &[Scalar], pg_type: PgType) -> Result<Vec<Expr>, Error> {
        self.lowering.one_type(self.rows, self.expressions(values)?, pg_type)
    }

    fn extreme(&self, name: &str, values: &[Scalar], pg_type: PgType) -> Result<Expr, Error> {
        let values = self.alike(values, pg_type)?;
        let Some(first) = values.first() else { return Ok(lit(ScalarValue::Null)) };
        let result = self.rows.data_type(first)?;
        let key = |value: &Expr| {
            self.lowering.sort_key(self.rows, TypedExpr { expr: value.clone(), pg_type }, true)
        };
        let keys = values.iter().map(key).collect::<Result<Vec<_>, _>>()?;
        if keys == values {
            return self.kernel(name, typed(values, pg_type), result);
        }
        let arguments = typed(values.into_iter().chain(keys).collect(), pg_type);
        self.kernel(&format!("{name}_by_key"), arguments, result)
    }
}

fn typed(values: Vec<Expr>, pg_type: PgType) -> Vec<TypedExpr> {
    values.into_iter().map(|expr| TypedExpr { expr, pg_type }).collect()
}

/// Returns the Arrow type of records with columns of such names and types.
pub(super) fn record_type<'a>(columns: impl Iterator<Item = (&'a str, PgType)>) -> DataType {
    let field = |(name, pg_type): (_, PgType)| pg_type.field(name, catalog().arrow_type(pg_type));
    DataType::Struct(columns.map(field).collect())
}

/// Returns the Arrow type to which a cast function widens numbers, if Arrow's own cast does the same.
pub(super) fn widening(kernel: &str) -> Option<DataType> {
    Some(match kernel {
        "i2toi4" => DataType::Int32,
        "int28" | "int48" => DataType::Int64,
        "i2tof" | "i4tof" | "i8tof" => DataType::Float32,
        "i2tod" | "i4tod" | "i8tod" | "ftod" => DataType::Float64,
        _ => return None,
    })
}

/// Error for a function that the catalog lists, but that has no kernel.
pub(super) fn unsupported_function(procedure: &Procedure) -> Error {
    let types = procedure.arguments.iter().map(|oid| format_type(PgType::of(*oid)));
    let types = types.collect::<Vec<_>>().join(", ");
    Error::unsupported(format_args!("function {}({types})", procedure.name))
}

/// Returns true if an expression is a call of a volatile function.
pub(super) fn is_volatile(scalar: &Scalar) -> bool {
    match &scalar.kind {
        ScalarKind::Call(function, _) => function.volatility == 'v',
        ScalarKind::External(function, _) => {
            function.signature().volatility == Volatility::Volatile
        }
        _ => false,
    }
}

/// Returns true if an expression calls a volatile function, also within subqueries.
pub(super) fn has_volatile(scalar: &Scalar) -> bool {
    scalar.any(&mut is_volatile)
}

/// Returns true if an expression holds a subquery.
pub(super) fn has_subquery(scalar: &Scalar) -> bool {
    scalar.any(&mut |part| matches!(part.kind, ScalarKind::Subquery(_)))
}
