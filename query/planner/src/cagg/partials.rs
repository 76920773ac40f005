//! Splits aggregate functions into partials, their merges, and an expression that finishes them.
//!
//! Stores hold these partials by position, so their order, types and meaning are frozen: see `docs/internals/storage-format.md`.

use std::sync::LazyLock;

use hypertide_sql::{
    binder::tree::{AggregateCall, Cast, ColumnId, ProcedureRef, Scalar, ScalarKind},
    pg_types::{
        catalog::{Procedure, ProcedureKind, catalog},
        pg_type::{Oid, PgType},
    },
};

use super::tree_builder::TypedId;

/// Type of the sums of `bigint`.
const WIDE_SUM: PgType = PgType::numeric(38, 0);
/// Summaries whose `rollup` merges parts that overlap in time, as those of late rows do.
const SKETCH_TYPES: [&str; 5] =
    ["uddsketch", "statssummary1d", "statssummary2d", "candlestick", "hyperloglog"];

/// Aggregate functions and kernels of the planner, by the names that it knows them by. Most have no entry in `pg_proc`.
static PLANNED: LazyLock<Vec<Procedure>> = LazyLock::new(|| {
    let names = "count sum min max pg.sum_counts pg.float8_accum pg.float8_combine pg.float8_regr_accum \
        pg.float8_regr_combine pg.sum_buckets ftod int28 int48 int8mul int8_numeric numeric_mul average average_float8 \
        average_interval numeric_var_pop numeric_var_samp numeric_stddev_pop numeric_stddev_samp float8_var_pop \
        float8_var_samp float8_stddev_pop float8_stddev_samp float8_corr float8_covar_pop float8_covar_samp \
        float8_regr_avgx float8_regr_avgy float8_regr_count float8_regr_intercept float8_regr_r2 float8_regr_slope \
        float8_regr_sxx float8_regr_sxy float8_regr_syy";
    names
        .split(' ')
        .zip((0..Oid::MAX).rev())
        .map(|(name, oid)| unlisted_procedure(name, oid))
        .collect()
});

/// A mergeable state; one column of a store.
#[derive(Clone, Debug)]
pub(crate) struct PartialColumn {
    pub(super) column: TypedId,
    /// Computes it from rows of the source.
    pub(super) call: AggregateCall,
    /// Computes it from other partials.
    pub(super) merge: AggregateCall,
}

/// The partials of a query.
#[derive(Clone, Debug, Default)]
pub struct PartialSet {
    pub(super) columns: Vec<PartialColumn>,
    /// Results of the query's aggregate functions, from the merged partials.
    pub(super) results: Vec<(ColumnId, Scalar)>,
}

impl PartialSet {
    /// Splits the calls of a query; `None` if one of them has no partial.
    pub(super) fn of(calls: &[(ColumnId, AggregateCall)]) -> Option<Self> {
        let mut set = Self::default();
        for (id, call) in calls {
            let result = CallSplitter { call, columns: &mut set.columns, shares: true }.split()?;
            set.results.push((*id, result));
        }
        Some(set)
    }

    pub(super) fn merges(&self) -> Vec<(ColumnId, AggregateCall)> {
        self.columns.iter().map(|partial| (partial.column.id, partial.merge.clone())).collect()
    }
}

struct CallSplitter<'a> {
    call: &'a AggregateCall,
    columns: &'a mut Vec<PartialColumn>,
    /// False for the partials of a mean, a variance, `first` or `last`, which must all come from the same rows. Those of a
    /// column that was added to the view lack the chunks that were dropped before.
    shares: bool,
}

impl CallSplitter<'_> {
    fn split(&mut self) -> Option<Scalar> {
        let call = self.call;
        if call.distinct || !call.order.is_empty() {
            return None;
        }
        Some(match (call.procedure.name, call.arguments.as_slice()) {
            ("count", _) => self.count(),
            ("sum", [value]) => self.sum(value.clone()),
            ("avg", [value]) => self.average(value),
            (name @ ("min" | "max"), [value]) => self.extreme(name, value),
            ("bool_and" | "every" | "bool_or" | "bit_and" | "bit_or" | "bit_xor", _) => {
                self.add(call.clone(), call.procedure, None)
            }
            (name @ ("first" | "last"), [_, time]) => {
                self.shares = false;
                let time = self.extreme(if name == "first" { "min" } else { "max" }, time);
                self.add(call.clone(), call.procedure, Some(time))
            }
            ("any_value", _) => self.add(call.clone(), call.procedure, None),
            ("histogram", _) => self.add(call.clone(), planned("pg.sum_buckets"), None),
            ("stddev", [value]) => self.variance("stddev_samp", value),
            ("variance", [value]) => self.variance("var_samp", value),
            (name @ ("stddev_samp" | "stddev_pop" | "var_samp" | "var_pop"), [value]) => {
                self.variance(name, value)
            }
            (name, pair)
                if name == "corr" || name.starts_with("covar_") || name.starts_with("regr_") =>
            {
                let sums = aggregate("pg.float8_regr_accum", pair.to_vec(), PgType::FLOAT8_ARRAY);
                let sums = self.add(sums, planned("pg.float8_regr_combine"), None);
                kernel(&format!("float8_{name}"), vec![sums], call.pg_type)
            }
            _ => self.add(call.clone(), rollup_of(call.pg_type)?, None),
        })
    }

    /// Adds a partial over the rows that pass FILTER, and returns its column. `time` is a second argument of the merge.
    fn add(
        &mut self,
        mut call: AggregateCall,
        procedure: ProcedureRef,
        time: Option<Scalar>,
    ) -> Scalar {
        call.filter.clone_from(&self.call.filter);
        if let Some(known) = self.columns.iter().find(|known| self.shares && known.call == call) {
            return known.column.value();
        }
        let column = TypedId::of_partial(self.columns.len(), call.pg_type);
        let arguments = [column.value()].into_iter().chain(time).collect();
        let merge = AggregateCall { procedure, arguments, filter: None, ..call.clone() };
        self.columns.push(PartialColumn { column, call, merge });
        column.value()
    }

    fn count(&mut self) -> Scalar {
        self.add(
            aggregate("count", self.call.arguments.clone(), PgType::INT8),
            planned("pg.sum_counts"),
            None,
        )
    }

    fn sum(&mut self, value: Scalar) -> Scalar {
        let (pg_type, merge) = match base_type(&value) {
            PgType::INT2 | PgType::INT4 => (PgType::INT8, "pg.sum_counts"),
            PgType::INT8 => (WIDE_SUM, "sum"),
            other => (other, "sum"),
        };
        self.add(aggregate("sum", vec![value], pg_type), planned(merge), None)
    }

    fn extreme(&mut self, name: &str, value: &Scalar) -> Scalar {
        self.add(aggregate(name, vec![value.clone()], value.pg_type), planned(name), None)
    }

    fn average(&mut self, value: &Scalar) -> Scalar {
        self.shares = false;
        let (name, sum) = match base_type(value) {
            PgType::FLOAT4 | PgType::FLOAT8 => ("average_float8", self.sum(widened(value))),
            PgType::INTERVAL => ("average_interval", self.sum(value.clone())),
            _ => ("average", as_numeric(self.sum(value.clone()))),
        };
        kernel(name, vec![sum, self.count()], self.call.pg_type)
    }

    fn variance(&mut self, kind: &str, value: &Scalar) -> Scalar {
        let square = match base_type(value) {
            PgType::FLOAT4 | PgType::FLOAT8 => {
                let sums = aggregate("pg.float8_accum", vec![widened(value)], PgType::FLOAT8_ARRAY);
                let sums = self.add(sums, planned("pg.float8_combine"), None);
                return kernel(&format!("float8_{kind}"), vec![sums], self.call.pg_type);
            }
            PgType::INT2 | PgType::INT4 => kernel("int8mul", vec![widened(value); 2], PgType::INT8),
            _ => kernel("numeric_mul", vec![as_numeric(value.clone()); 2], PgType::NUMERIC),
        };
        self.shares = false;
        let sums = vec![self.count(), as_numeric(self.sum(value.clone())), self.sum(square)];
        kernel(&format!("numeric_{kind}"), sums, self.call.pg_type)
    }
}

/// Returns a plain call of an aggregate function.
pub(super) fn aggregate(name: &str, arguments: Vec<Scalar>, pg_type: PgType) -> AggregateCall {
    AggregateCall {
        procedure: planned(name),
        arguments,
        distinct: false,
        order: Vec::new(),
        filter: None,
        pg_type,
    }
}

fn kernel(name: &str, arguments: Vec<Scalar>, pg_type: PgType) -> Scalar {
    Scalar { kind: ScalarKind::Call(planned(name), arguments), pg_type }
}

fn rollup_of(sketch: PgType) -> Option<ProcedureRef> {
    catalog().type_entry(sketch.oid).filter(|entry| SKETCH_TYPES.contains(&entry.name))?;
    catalog()
        .procedures("rollup")
        .iter()
        .find(|rollup| rollup.arguments == [sketch.oid])
        .map(ProcedureRef)
}

const fn base_type(value: &Scalar) -> PgType {
    PgType::of(value.pg_type.oid)
}

/// Returns an integer or a float with 64 bits.
fn widened(value: &Scalar) -> Scalar {
    let (name, pg_type) = match base_type(value) {
        PgType::INT2 => ("int28", PgType::INT8),
        PgType::INT4 => ("int48", PgType::INT8),
        PgType::FLOAT4 => ("ftod", PgType::FLOAT8),
        _ => return value.clone(),
    };
    Scalar {
        kind: ScalarKind::Cast(Box::new(value.clone()), Cast::Function(planned(name))),
        pg_type,
    }
}

fn as_numeric(value: Scalar) -> Scalar {
    match base_type(&value) {
        PgType::INT8 => kernel("int8_numeric", vec![value], PgType::NUMERIC),
        _ => value,
    }
}

fn planned(name: &str) -> ProcedureRef {
    ProcedureRef(PLANNED.iter().find(|procedure| procedure.name == name).expect("it is listed"))
}

/// Returns an entry of which the planner reads only the name.
const fn unlisted_procedure(name: &'static str, oid: Oid) -> Procedure {
    Procedure {
        oid,
        name,
        kernel: name,
        kind: ProcedureKind::Function,
        arguments: Vec::new(),
        argument_names: Vec::new(),
        defaults: Vec::new(),
        variadic: 0,
        result: 0,
        returns_set: false,
        columns: Vec::new(),
        strict: true,
        volatility: 'i',
        direct_arguments: None,
    }
}
