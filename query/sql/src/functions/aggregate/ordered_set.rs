//! Plans aggregate functions that need all values of a group, or their order.

use datafusion::{
    common::ScalarValue,
    functions_aggregate::count::count_udaf,
    logical_expr::{Expr, cast, when},
    prelude::lit,
};

use arrow::datatypes::DataType;

use super::{
    OrderKey,
    plan::{CallPlanner, text},
};
use crate::{
    Error,
    functions::{call::TypedExpr, io::relabel},
    pg_types::{catalog::catalog, pg_type::PgType},
};

impl CallPlanner<'_> {
    /// Plans functions that collect the values of a group, and ordered-set aggregates.
    pub(super) fn collecting(&mut self) -> Result<Expr, Error> {
        match self.request.procedure.name {
            "array_agg" => {
                let value = self.value()?;
                if catalog().element_of(value.pg_type).is_some() {
                    return Err(Error::unsupported("an array of several dimensions"));
                }
                let key = self.collection_key()?;
                Ok(self.collected(value, key, None)?.expr)
            }
            "any_value" => self.any_value(),
            "string_agg" => self.string_agg(),
            "json_agg" => self.json_agg("to_json", "json_agg_text"),
            "jsonb_agg" => self.json_agg("to_jsonb", "jsonb_agg_text"),
            "json_object_agg" => self.object_agg("json_object_member", "json_object_agg_text"),
            "jsonb_object_agg" => self.object_agg("jsonb_object_member", "jsonb_object_agg_text"),
            "percentile_cont" | "percentile_disc" | "mode" => self.ordered_set(),
            "rank" | "dense_rank" | "percent_rank" | "cume_dist" => self.hypothetical_set(),
            _ => Err(self.unsupported()),
        }
    }

    /// Plans `any_value` as the first value that is not NULL. Without an order all rows tie, so it is the least one.
    fn any_value(&mut self) -> Result<Expr, Error> {
        let value = self.value()?.expr;
        let key = match self.request.order.as_slice() {
            [] => lit(0_i64),
            keys => self.row_key(keys, keys.iter().map(|key| key.value.clone()).collect())?,
        };
        self.own_filtered("first", vec![value.clone(), key], Some(value.is_not_null()))
    }

    /// Returns the key by which collected rows are ordered; `None` if they keep their order. With DISTINCT, it covers all
    /// arguments.
    pub(super) fn collection_key(&self) -> Result<Option<Expr>, Error> {
        let mut keys = self.request.order.clone();
        if self.request.distinct {
            for value in &self.request.arguments {
                let known = keys.iter().any(|key| key.value == *value);
                if !known && !matches!(value.expr, Expr::Literal(..)) {
                    let value = value.clone();
                    keys.push(OrderKey { value, descending: false, nulls_first: false });
                }
            }
        }
        match keys.as_slice() {
            [] if self.request.distinct => Ok(Some(self.value()?.expr)),
            [] => Ok(None),
            [OrderKey { value, descending: false, nulls_first: false }] => {
                self.kernels.comparable(value.clone()).map(Some)
            }
            keys => {
                let values = keys.iter().map(|key| key.value.clone()).collect();
                self.row_key(keys, values).map(Some)
            }
        }
    }

    /// Returns values as one key, whose order is that of all of them.
    fn row_key(&self, order: &[OrderKey], values: Vec<TypedExpr>) -> Result<Expr, Error> {
        let directions = order.iter().map(|key| match (key.descending, key.nulls_first) {
            (false, false) => 'a',
            (false, true) => 'A',
            (true, false) => 'd',
            (true, true) => 'D',
        });
        let mut arguments = vec![text(&directions.collect::<String>())];
        for value in values {
            let pg_type = value.pg_type;
            arguments.push(TypedExpr { expr: self.kernels.comparable(value)?, pg_type });
        }
        self.kernels.call("sort_key", arguments, DataType::Binary)
    }

    /// Returns a list of the values of the group, for the rows for which a condition is true.
    pub(super) fn collected(
        &mut self,
        value: TypedExpr,
        key: Option<Expr>,
        condition: Option<Expr>,
    ) -> Result<TypedExpr, Error> {
        let name = if self.request.distinct { "pg.collect_distinct" } else { "pg.collect" };
        let array = catalog().array_of(PgType::of(value.pg_type.oid)).unwrap_or(PgType::UNKNOWN);
        let arguments = std::iter::once(value.expr).chain(key).collect();
        let expr = self.own_filtered(name, arguments, condition)?;
        Ok(TypedExpr { expr, pg_type: array })
    }

    fn string_agg(&mut self) -> Result<Expr, Error> {
        let [value, delimiter] = self.request.arguments.as_slice() else {
            return Err(self.unsupported());
        };
        let (value, delimiter) = (value.clone(), delimiter.clone());
        let key = self.collection_key()?;
        let present = value.expr.clone().is_not_null();
        let values = self.collected(value, key.clone(), Some(present.clone()))?;
        // One delimiter for all values, or a list with one for each.
        let delimiter = match delimiter.expr {
            Expr::Literal(..) => delimiter,
            _ => self.collected(delimiter, key, Some(present))?,
        };
        self.result_of("joined_values", vec![values, delimiter])
    }

    fn json_agg(&mut self, convert: &str, join: &str) -> Result<Expr, Error> {
        let value = self.value()?;
        let structured = value.pg_type.oid == PgType::RECORD.oid
            || value.pg_type.is_composite()
            || catalog().element_of(value.pg_type).is_some();
        let key = self.collection_key()?;
        let expr = self.kernels.call(convert, vec![value], DataType::Utf8)?;
        let values = self.collected(TypedExpr { expr, pg_type: PgType::JSON }, key, None)?;
        let structured = TypedExpr { expr: lit(structured), pg_type: PgType::BOOL };
        self.result_of(join, vec![values, structured])
    }

    fn object_agg(&mut self, convert: &str, join: &str) -> Result<Expr, Error> {
        let key = self.collection_key()?;
        let members = self.request.arguments.clone();
        let expr = self.kernels.call(convert, members, DataType::Utf8)?;
        let members = self.collected(TypedExpr { expr, pg_type: PgType::TEXT }, key, None)?;
        self.result_of(join, vec![members])
    }

    /// Plans `percentile_cont`, `percentile_disc` and `mode`, which ignore NULLs.
    fn ordered_set(&mut self) -> Result<Expr, Error> {
        let [order] = self.request.order.as_slice() else { return Err(self.unsupported()) };
        let pg_type = PgType::of(order.value.pg_type.oid);
        // The result has the Arrow type without a modifier.
        let expr = relabel(self.kernels, order.value.clone(), pg_type)?;
        let value = TypedExpr { expr, pg_type };
        let key = self.collection_key()?;
        let present = Some(value.expr.clone().is_not_null());
        let mut arguments = self.request.arguments.clone();
        let name = self.request.procedure.name;
        if name != "mode" && pg_type == PgType::FLOAT8 && !order.descending {
            let values = self.collected(value, None, present)?;
            let list = catalog().arrow_type(values.pg_type);
            let expr = self.kernels.call(
                "select_percentiles",
                [&arguments[..], std::slice::from_ref(&values)].concat(),
                list,
            )?;
            arguments.push(TypedExpr { expr, ..values });
            return self.result_of(&format!("{name}_of_values"), arguments);
        }
        if name == "mode" {
            let key = key.clone().ok_or_else(|| self.unsupported())?;
            let keys = TypedExpr { expr: key.clone(), pg_type: PgType::UNKNOWN };
            arguments.push(self.collected(keys, Some(key), present.clone())?);
        }
        arguments.push(self.collected(value, key, present)?);
        self.result_of(&format!("{name}_of_values"), arguments)
    }

    /// Plans functions that tell the place of a hypothetical row among those of the group.
    fn hypothetical_set(&mut self) -> Result<Expr, Error> {
        let order = self.request.order.clone();
        let keys = order.iter().map(|key| key.value.clone()).collect();
        let key = self.row_key(&order, keys)?;
        let own = self.row_key(&order, self.request.arguments.clone())?;
        let name = self.request.procedure.name;
        let before = match name {
            "cume_dist" => key.clone().lt_eq(own),
            _ => key.clone().lt(own),
        };
        let filter = match self.request.filter.clone() {
            Some(filter) => filter.and(before),
            None => before,
        };
        let (counted, distinct) = match name {
            "dense_rank" => (key, true),
            _ => (lit(1_i64), false),
        };
        let before = self.filtered(count_udaf(), vec![counted], distinct, Some(filter));
        if matches!(name, "rank" | "dense_rank") {
            return Ok(before + lit(1_i64));
        }
        let all = self.function(count_udaf(), vec![lit(1_i64)], false);
        let float = |count: Expr| cast(count, DataType::Float64);
        if name == "cume_dist" {
            return Ok(float(before + lit(1_i64)) / float(all + lit(1_i64)));
        }
        let share = float(before) / float(all.clone());
        Ok(when(all.eq(lit(0_i64)), lit(ScalarValue::Float64(Some(0.0)))).otherwise(share)?)
    }
}
