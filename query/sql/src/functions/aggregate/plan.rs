//! Plans aggregate functions: which ones of DataFusion a call needs, and what follows from their results.

use std::sync::Arc;

use arrow::datatypes::DataType;
use datafusion::{
    common::ScalarValue,
    functions_aggregate::{
        count::count_udaf,
        min_max::{max_udaf, min_udaf},
    },
    logical_expr::{AggregateUDF, Expr, ExprSchemable as _, cast, expr::AggregateFunction},
    prelude::lit,
};
use hypertide_proto::schema::{NUMERIC_DEFAULT, SummaryType};

use super::{
    AggregateRequest, CheckedSum, WindowRequest,
    over_frames::over_frames,
    own_function::{OwnFunction, find_definition},
};
use crate::{
    Error,
    functions::call::{KernelCalls, TypedExpr, key_kernel},
    pg_types::{catalog::catalog, pg_type::PgType},
};

/// Type of the sums of integers, before they become numerics.
const INTEGER_SUM: DataType = DataType::Decimal128(19, 0);

/// Plans an aggregate function. `add` puts a function of DataFusion into the plan and returns the column that holds its
/// result. The returned expression over these columns is the value of the call.
pub fn plan_aggregate(
    request: AggregateRequest<'_>,
    kernels: &KernelCalls,
    add: &mut dyn FnMut(Expr) -> Expr,
) -> Result<Expr, Error> {
    CallPlanner { request, kernels, window: None, add }.plan()
}

/// Plans one call.
pub(super) struct CallPlanner<'a> {
    pub(super) request: AggregateRequest<'a>,
    pub(super) kernels: &'a KernelCalls,
    /// Window, if the call has OVER.
    pub(super) window: Option<&'a WindowRequest>,
    pub(super) add: &'a mut dyn FnMut(Expr) -> Expr,
}

impl CallPlanner<'_> {
    /// Plans the call.
    pub(super) fn plan(mut self) -> Result<Expr, Error> {
        match self.request.procedure.name {
            "count" => self.count(),
            "sum" => self.sum(),
            "avg" => self.average(),
            "min" => self.extreme(min_udaf(), "first"),
            "max" => self.extreme(max_udaf(), "last"),
            "bool_and" | "every" => self.own("pg.bool_and"),
            "bool_or" => self.own("pg.bool_or"),
            "bit_and" | "bit_or" | "bit_xor" if self.request.result.oid == PgType::BIT.oid => {
                self.reduce_collected()
            }
            "range_intersect_agg" => self.reduce_collected(),
            "bit_and" => self.bits("pg.bit_and"),
            "bit_or" => self.bits("pg.bit_or"),
            "bit_xor" => self.bits("pg.bit_xor"),
            "first" => self.first_or_last("first"),
            "last" => self.first_or_last("last"),
            "histogram" => self.histogram(),
            "_promql_merge" => self.own("pg.promql_merge"),
            "stddev" | "stddev_samp" => self.variance("stddev_samp"),
            "variance" | "var_samp" => self.variance("var_samp"),
            "stddev_pop" => self.variance("stddev_pop"),
            "var_pop" => self.variance("var_pop"),
            "corr" | "covar_pop" | "covar_samp" | "regr_avgx" | "regr_avgy" | "regr_count"
            | "regr_intercept" | "regr_r2" | "regr_slope" | "regr_sxx" | "regr_sxy"
            | "regr_syy" => self.regression(),
            // Continuous aggregates compute and merge their partials by these names.
            "pg.sum_counts" => self.value().map(|counts| self.checked_sum(counts.expr)),
            name if name.starts_with("pg.") => self.own(name),
            _ if SummaryType::of_oid(self.request.procedure.result).is_some() => self.summary(),
            _ => self.collecting(),
        }
    }

    /// Error for a call that cannot be planned.
    pub(super) fn unsupported(&self) -> Error {
        Error::unsupported(format_args!("aggregate function {}", self.request.procedure.name))
    }

    /// Returns the first argument.
    pub(super) fn value(&self) -> Result<TypedExpr, Error> {
        self.request.arguments.first().cloned().ok_or_else(|| self.unsupported())
    }

    /// Returns the Arrow type of an expression over the input.
    fn data_type(&self, expr: &Expr) -> Result<DataType, Error> {
        Ok(expr.get_type(self.request.schema)?)
    }

    /// Adds a function over the rows that pass FILTER, and returns its result.
    pub(super) fn function(
        &mut self,
        function: Arc<AggregateUDF>,
        arguments: Vec<Expr>,
        distinct: bool,
    ) -> Expr {
        let filter = self.request.filter.clone();
        self.filtered(function, arguments, distinct, filter)
    }

    /// Adds a function over the rows for which a condition is true, and returns its result.
    pub(super) fn filtered(
        &mut self,
        function: Arc<AggregateUDF>,
        arguments: Vec<Expr>,
        distinct: bool,
        filter: Option<Expr>,
    ) -> Expr {
        let filter = filter.map(Box::new);
        let call = match self.window {
            Some(window) => window.call(over_frames(function).into(), arguments, filter),
            None => Expr::AggregateFunction(AggregateFunction::new_udf(
                function,
                arguments,
                distinct,
                filter,
                Vec::new(),
                None,
            )),
        };
        (self.add)(call)
    }

    /// Adds an own function over all arguments.
    fn own(&mut self, name: &str) -> Result<Expr, Error> {
        self.own_over(name, self.request.arguments.clone())
    }

    /// Adds an own function. With DISTINCT, the rows are collected first.
    fn own_over(&mut self, name: &str, arguments: Vec<TypedExpr>) -> Result<Expr, Error> {
        let definition = find_definition(name).ok_or_else(|| self.unsupported())?;
        if !self.request.distinct {
            let arguments = arguments.into_iter().map(|one| one.expr).collect();
            return Ok(self.function(OwnFunction::udaf(definition), arguments, false));
        }
        let types = arguments.iter().map(|one| self.data_type(&one.expr));
        let types = types.collect::<Result<Vec<_>, _>>()?;
        let result = OwnFunction::udaf(definition).return_type(&types)?;
        let key = self.collection_key()?;
        let mut lists = vec![text(name)];
        for argument in arguments {
            lists.push(self.collected(argument, key.clone(), None)?);
        }
        self.kernels.call("aggregate_elements", lists, result)
    }

    /// Collects the values of a group for a kernel that combines them.
    fn reduce_collected(&mut self) -> Result<Expr, Error> {
        let key = self.collection_key()?;
        let list = self.collected(self.value()?, key, None)?;
        self.result_of(&format!("{}_elements", self.request.procedure.name), vec![list])
    }

    /// Calls a kernel that computes the result.
    pub(super) fn result_of(&self, kernel: &str, parts: Vec<TypedExpr>) -> Result<Expr, Error> {
        let result = catalog().arrow_type(self.request.result);
        self.kernels.call(kernel, parts, result)
    }

    fn count(&mut self) -> Result<Expr, Error> {
        let Some(value) = self.request.arguments.first().cloned() else {
            return Ok(self.function(count_udaf(), vec![lit(1_i64)], false));
        };
        let value = match self.request.distinct {
            true => self.kernels.comparable(value)?,
            false => value.expr,
        };
        Ok(self.function(count_udaf(), vec![value], self.request.distinct))
    }

    /// Adds `sum`, which zone maps can answer.
    fn checked_sum(&mut self, value: Expr) -> Expr {
        let sum = Arc::new(AggregateUDF::from(CheckedSum::default()));
        self.function(sum, vec![value], self.request.distinct)
    }

    fn sum(&mut self) -> Result<Expr, Error> {
        let value = self.value()?;
        match PgType::of(value.pg_type.oid) {
            PgType::INT2 | PgType::INT4 => Ok(self.checked_sum(cast(value.expr, DataType::Int64))),
            PgType::INT8 if self.request.distinct => {
                Ok(self.checked_sum(cast(value.expr, INTEGER_SUM)))
            }
            PgType::INT8 => {
                let sum = Arc::new(AggregateUDF::from(CheckedSum::widening()));
                Ok(self.function(sum, vec![value.expr], false))
            }
            PgType::NUMERIC => self.numeric_sum(value),
            PgType::FLOAT4 => self.own("pg.sum_float4"),
            PgType::FLOAT8 => self.own("pg.sum_float8"),
            PgType::INTERVAL => self.own("pg.sum_interval"),
            _ => Err(self.unsupported()),
        }
    }

    fn numeric_sum(&mut self, value: TypedExpr) -> Result<Expr, Error> {
        let (_, default_scale) = NUMERIC_DEFAULT;
        match self.data_type(&value.expr)? {
            // The sum of others with this scale would look like a numeric without a declared one.
            DataType::Decimal128(precision, scale)
                if scale != default_scale || (precision, scale) == NUMERIC_DEFAULT =>
            {
                Ok(self.checked_sum(value.expr))
            }
            _ => {
                let value = self.numeric(value)?;
                self.own_over("pg.sum_numeric", vec![value])
            }
        }
    }

    /// Returns a number as a numeric in binary form.
    fn numeric(&self, value: TypedExpr) -> Result<TypedExpr, Error> {
        let kernel = match PgType::of(value.pg_type.oid) {
            PgType::INT2 => "int2_numeric",
            PgType::INT4 => "int4_numeric",
            PgType::INT8 => "int8_numeric",
            _ if self.data_type(&value.expr)? == DataType::LargeBinary => return Ok(value),
            _ => "relabel",
        };
        let expr = self.kernels.call(kernel, vec![value], DataType::LargeBinary)?;
        Ok(TypedExpr { expr, pg_type: PgType::NUMERIC })
    }

    /// Adds the sum of integers or numerics, and returns it as a numeric.
    fn exact_sum(&mut self) -> Result<TypedExpr, Error> {
        let integer = matches!(PgType::of(self.value()?.pg_type.oid), PgType::INT2 | PgType::INT4);
        let sum = self.sum()?;
        let expr = if integer { cast(sum, INTEGER_SUM) } else { sum };
        Ok(TypedExpr { expr, pg_type: PgType::NUMERIC })
    }

    fn counted(&mut self) -> Result<TypedExpr, Error> {
        Ok(TypedExpr { expr: self.count()?, pg_type: PgType::INT8 })
    }

    /// Returns the argument as `double precision`.
    fn float8(value: TypedExpr) -> TypedExpr {
        let expr = match PgType::of(value.pg_type.oid) {
            PgType::FLOAT8 => value.expr,
            _ => cast(value.expr, DataType::Float64),
        };
        TypedExpr { expr, pg_type: PgType::FLOAT8 }
    }

    fn average(&mut self) -> Result<Expr, Error> {
        let value = self.value()?;
        let (kernel, sum) = match PgType::of(value.pg_type.oid) {
            PgType::FLOAT4 | PgType::FLOAT8 => {
                let expr = self.own_over("pg.sum_float8", vec![Self::float8(value)])?;
                ("average_float8", TypedExpr { expr, pg_type: PgType::FLOAT8 })
            }
            PgType::INTERVAL => {
                let expr = self.own("pg.sum_interval")?;
                ("average_interval", TypedExpr { expr, pg_type: PgType::INTERVAL })
            }
            _ => ("average", self.exact_sum()?),
        };
        let count = self.counted()?;
        self.result_of(kernel, vec![sum, count])
    }

    /// Plans `stddev` and its kin.
    fn variance(&mut self, kind: &str) -> Result<Expr, Error> {
        let value = self.value()?;
        let oid = PgType::of(value.pg_type.oid);
        if matches!(oid, PgType::FLOAT4 | PgType::FLOAT8) {
            let expr = self.own_over("pg.float8_accum", vec![Self::float8(value)])?;
            let sums = TypedExpr { expr, pg_type: PgType::FLOAT8_ARRAY };
            return self.result_of(&format!("float8_{kind}"), vec![sums]);
        }
        let count = self.counted()?;
        let sum = self.exact_sum()?;
        let value = self.value()?;
        let squares = match oid {
            // Squares of small integers fit 64 bits.
            PgType::INT2 | PgType::INT4 if !self.request.distinct => {
                let wide = cast(value.expr, DataType::Int64);
                let sum = Arc::new(AggregateUDF::from(CheckedSum::widening()));
                self.function(sum, vec![wide.clone() * wide], false)
            }
            _ => {
                let value = self.numeric(value)?;
                let factors = vec![value.clone(), value];
                let expr = self.kernels.call("numeric_mul", factors, DataType::LargeBinary)?;
                let square = TypedExpr { expr, pg_type: PgType::NUMERIC };
                self.own_over("pg.sum_numeric", vec![square])?
            }
        };
        let squares = TypedExpr { expr: squares, pg_type: PgType::NUMERIC };
        self.result_of(&format!("numeric_{kind}"), vec![count, sum, squares])
    }

    fn regression(&mut self) -> Result<Expr, Error> {
        let expr = self.own("pg.float8_regr_accum")?;
        let sums = TypedExpr { expr, pg_type: PgType::FLOAT8_ARRAY };
        self.result_of(&format!("float8_{}", self.request.procedure.name), vec![sums])
    }

    /// Plans `min` and `max`. Values whose order is that of their keys are those of the first or last key.
    fn extreme(&mut self, function: Arc<AggregateUDF>, by_key: &str) -> Result<Expr, Error> {
        let value = self.value()?;
        let decimal = matches!(self.data_type(&value.expr)?, DataType::Decimal128(..));
        if key_kernel(value.pg_type).is_none() || decimal {
            // Zone maps can answer an aggregate of a plain column, so its NaNs are unified only in the physical plan.
            let value = match self.window {
                Some(_) => self.kernels.unify_nans(value)?,
                None => value.expr,
            };
            return Ok(self.function(function, vec![value], false));
        }
        if value.pg_type.oid == PgType::NUMERIC.oid {
            return self.own_filtered(
                &format!("pg.{}_numeric", function.name()),
                vec![value.expr],
                None,
            );
        }
        let key = self.kernels.comparable(value.clone())?;
        self.own_filtered(by_key, vec![value.expr, key], None)
    }

    /// Adds an own function that does not treat DISTINCT by itself, over the rows that pass FILTER and another condition.
    pub(super) fn own_filtered(
        &mut self,
        name: &str,
        arguments: Vec<Expr>,
        condition: Option<Expr>,
    ) -> Result<Expr, Error> {
        let definition = find_definition(name).ok_or_else(|| self.unsupported())?;
        let conditions = self.request.filter.clone().into_iter().chain(condition);
        let filter = conditions.reduce(Expr::and);
        Ok(self.filtered(OwnFunction::udaf(definition), arguments, false, filter))
    }

    fn first_or_last(&mut self, name: &str) -> Result<Expr, Error> {
        let [value, time] = self.request.arguments.as_slice() else {
            return Err(self.unsupported());
        };
        let arguments = vec![value.expr.clone(), self.kernels.comparable(time.clone())?];
        self.own_filtered(name, arguments, None)
    }

    fn bits(&mut self, name: &str) -> Result<Expr, Error> {
        match PgType::of(self.value()?.pg_type.oid) {
            PgType::INT2 | PgType::INT4 | PgType::INT8 => self.own(name),
            _ => Err(self.unsupported()),
        }
    }

    /// Plans an aggregate of the Toolkit.
    fn summary(&mut self) -> Result<Expr, Error> {
        let kernel = self.request.procedure.kernel;
        let name = format!("pg.{kernel}");
        if !matches!(kernel, "hyperloglog" | "approx_count_distinct") {
            return self.own(&name);
        }
        // Equal values must hash alike. DISTINCT then changes nothing.
        let keys = self.request.arguments.iter().map(|one| self.kernels.comparable(one.clone()));
        let keys = keys.collect::<Result<_, _>>()?;
        self.own_filtered(&name, keys, None)
    }

    fn histogram(&mut self) -> Result<Expr, Error> {
        let Some(buckets) = self.request.arguments.get(3).cloned() else {
            return Err(self.unsupported());
        };
        let arguments = self.request.arguments.clone();
        let expr = self.kernels.call("histogram_bucket", arguments, DataType::Int32)?;
        let bucket = TypedExpr { expr, pg_type: PgType::INT4 };
        self.own_over("pg.count_buckets", vec![bucket, buckets])
    }
}

/// Returns a text constant.
pub(super) fn text(value: &str) -> TypedExpr {
    TypedExpr { expr: lit(ScalarValue::Utf8(Some(value.to_owned()))), pg_type: PgType::TEXT }
}
