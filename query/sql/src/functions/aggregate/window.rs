//! Plans window functions.

use arrow::datatypes::DataType;
use datafusion::{
    functions_window::{
        cume_dist::cume_dist_udwf,
        rank::{dense_rank_udwf, percent_rank_udwf, rank_udwf},
        row_number::row_number_udwf,
    },
    logical_expr::{
        Expr, SortExpr, WindowFrame, WindowFunctionDefinition, WindowUDF, cast,
        expr::{WindowFunction, WindowFunctionParams},
        lit,
    },
};

use super::{AggregateRequest, RangePoints, over_ranges, plan::CallPlanner, row_offset};
use crate::{Error, functions::call::KernelCalls, pg_types::catalog::ProcedureKind};

/// Window of a call, with keys that are equal, and ordered, where the values are.
#[derive(Clone, Debug)]
pub struct WindowRequest {
    /// PARTITION BY.
    pub partition: Vec<Expr>,
    /// ORDER BY of the window.
    pub order: Vec<SortExpr>,
    /// Frame.
    pub frame: WindowFrame,
    /// Ends of a RANGE frame that DataFusion cannot compute; `frame` then is the whole partition.
    pub range: Option<RangePoints>,
}

impl WindowRequest {
    /// Returns a call over this window.
    pub(super) fn call(
        &self,
        mut function: WindowFunctionDefinition,
        mut args: Vec<Expr>,
        mut filter: Option<Box<Expr>>,
    ) -> Expr {
        if let Some(points) = &self.range {
            function = over_ranges(function).into();
            args.push(filter.take().map_or_else(|| lit(true), |filter| *filter));
            args.extend(points.to_arguments());
            args.push(lit(self.order.iter().any(|key| !key.asc)));
        }
        let params = WindowFunctionParams {
            args,
            partition_by: self.partition.clone(),
            order_by: self.order.clone(),
            window_frame: self.frame.clone(),
            filter,
            null_treatment: None,
            distinct: false,
        };
        Expr::from(WindowFunction { fun: function, params })
    }
}

/// Plans a window function, or an aggregate function with OVER. `add` puts a function of DataFusion into the plan and returns
/// the column that holds its result. The returned expression over these columns is the value of the call.
pub fn plan_window(
    request: AggregateRequest<'_>,
    window: &WindowRequest,
    kernels: &KernelCalls,
    add: &mut dyn FnMut(Expr) -> Expr,
) -> Result<Expr, Error> {
    let procedure = request.procedure;
    if procedure.kind != ProcedureKind::Window {
        let refused = match () {
            () if procedure.direct_arguments.is_some() => {
                format!("OVER is not supported for ordered-set aggregate {}", procedure.name)
            }
            () if request.distinct => "DISTINCT is not implemented for window functions".to_owned(),
            () if !request.order.is_empty() => {
                "aggregate ORDER BY is not implemented for window functions".to_owned()
            }
            () => return CallPlanner { request, kernels, window: Some(window), add }.plan(),
        };
        return Err(Error::of("0A000", refused));
    }
    let reads_frame = matches!(procedure.name, "first_value" | "last_value" | "nth_value");
    let mut window = window.clone();
    window.range.take_if(|_| !reads_frame);
    let mut ranking = |function: std::sync::Arc<WindowUDF>, result: DataType| {
        cast(add(window.call(function.into(), Vec::new(), None)), result)
    };
    Ok(match procedure.name {
        "row_number" => ranking(row_number_udwf(), DataType::Int64),
        "rank" => ranking(rank_udwf(), DataType::Int64),
        "dense_rank" => ranking(dense_rank_udwf(), DataType::Int64),
        "percent_rank" => ranking(percent_rank_udwf(), DataType::Float64),
        "cume_dist" => ranking(cume_dist_udwf(), DataType::Float64),
        name => {
            let function = row_offset::find_function(name)
                .ok_or_else(|| Error::unsupported(format_args!("window function {name}")))?;
            let arguments = request.arguments.into_iter().map(|one| one.expr).collect();
            add(window.call(std::sync::Arc::new(WindowUDF::from(function)).into(), arguments, None))
        }
    })
}
