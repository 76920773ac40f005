//! Notations of the Toolkit: `summary -> accessor()`, ranges as the bounds of counters, and the buckets of `interpolated_…`.

use datafusion::common::ScalarValue;
use hypertide_proto::schema::SummaryType;
use sqlparser::ast::Function;

use super::call::{call_syntax, check_plain};
use crate::{
    Error,
    binder::{
        Binder, is_volatile_call,
        names::name_parts,
        operand::{Bound, Operand, PointTo as _, null_of},
        tree::{Scalar, ScalarKind},
    },
    pg_types::{
        catalog::{Procedure, ProcedureKind, catalog},
        pg_type::{Oid, PgType},
    },
};

const TSTZRANGE: Oid = 3910;
const TIMESTAMPTZ_ARRAY: PgType = PgType::of(1185);

impl Binder<'_> {
    /// Binds `summary -> accessor(arguments)` as a call of the accessor with the summary among its arguments.
    pub(super) fn bind_accessor(
        &mut self,
        summary: Operand,
        accessor: &Function,
    ) -> Bound<Operand> {
        let syntax = call_syntax(accessor, &name_parts(&accessor.name)?, false)?;
        check_plain(&syntax).at(syntax.start)?;
        if !syntax.argument_names.is_empty() || syntax.is_variadic {
            return Err(Error::unsupported("a named or variadic argument after ->"))
                .at(syntax.start);
        }
        let name = match syntax.name.as_str() {
            "approx_percentiles" => "approx_percentile_array",
            name => name,
        };
        let mut functions =
            catalog().procedures(name).iter().filter(|one| one.kind == ProcedureKind::Function);
        let position = functions
            .find_map(|one| one.arguments.iter().position(|oid| *oid == summary.pg_type().oid));
        let Some(position) = position else {
            let message =
                format!("type {} has no accessor {name}", super::title(summary.pg_type()));
            return Err(Error::of("42883", message)).at(syntax.start);
        };
        let operands = syntax.arguments.iter().map(|argument| self.bind_argument(*argument));
        let mut operands = operands.collect::<Bound<Vec<_>>>()?;
        operands.insert(position.min(operands.len()), summary);
        self.call_named(name, operands, syntax.start)
    }

    /// Returns zone, origin and offset of the `time_bucket` behind a value; nothing if they are unknown or vary.
    pub(in crate::binder) fn bucket_alignment_of(&self, value: &Scalar) -> Vec<Scalar> {
        match &value.kind {
            _ if value.pg_type.oid != PgType::TIMESTAMPTZ.oid => Vec::new(),
            ScalarKind::Column(id) => self.facts(*id).bucket_alignment.clone(),
            ScalarKind::Coalesce(values) => match values.as_slice() {
                [left, right] => self.common_alignment(left, right),
                _ => Vec::new(),
            },
            ScalarKind::Call(function, arguments) => match (function.name, arguments.as_slice()) {
                ("time_bucket", [_, _, given @ ..])
                | ("time_bucket_gapfill", [_, _, given @ .., _, _]) => complete_alignment(given),
                ("date_trunc", [_, _, zone]) => complete_alignment(std::slice::from_ref(zone)),
                _ => Vec::new(),
            },
            _ => Vec::new(),
        }
    }

    /// Returns the alignment of the buckets of an `interpolated_…` function, and warns if their ends depend on an unknown zone.
    pub(super) fn align_interpolation(
        &self,
        procedure: &Procedure,
        start: &Scalar,
        width: &Scalar,
    ) -> Vec<Scalar> {
        let alignment = self.bucket_alignment_of(start);
        let is_fixed = matches!(&width.kind, ScalarKind::Constant(ScalarValue::IntervalMonthDayNano(Some(width)))
            if width.months == 0 && width.days == 0);
        if alignment.is_empty() && !is_fixed && !start.outer_columns().is_empty() {
            self.schema.warn(format!(
                "{} ends buckets by the session's time zone; pass their start through time_bucket with the zone that made them",
                procedure.name
            ));
        }
        alignment
    }

    /// Like [`Self::bucket_alignment_of`], for a value that is one of two.
    pub(in crate::binder) fn common_alignment(&self, left: &Scalar, right: &Scalar) -> Vec<Scalar> {
        let alignment = self.bucket_alignment_of(left);
        if alignment == self.bucket_alignment_of(right) { alignment } else { Vec::new() }
    }
}

/// Adds the defaults to the arguments that follow the time in `time_bucket`.
fn complete_alignment(given: &[Scalar]) -> Vec<Scalar> {
    let mut varies = |part: &Scalar| {
        matches!(part.kind, ScalarKind::Column(_) | ScalarKind::Subquery(_))
            || is_volatile_call(part)
    };
    if given.iter().any(|argument| argument.any(&mut varies)) {
        return Vec::new();
    }
    let find = |pg_type: PgType| {
        let default = match pg_type {
            PgType::TEXT => ScalarValue::from("UTC"),
            _ => null_of(&catalog().arrow_type(pg_type)).expect("times and intervals have a NULL"),
        };
        let argument = given.iter().find(|argument| argument.pg_type.oid == pg_type.oid);
        argument.cloned().unwrap_or(Scalar { kind: ScalarKind::Constant(default), pg_type })
    };
    [PgType::TEXT, PgType::TIMESTAMPTZ, PgType::INTERVAL].map(find).into()
}

/// Returns true if an argument of this type holds the bounds of a counter.
pub(super) fn is_counter_bounds(procedure: &Procedure, argument: PgType) -> bool {
    argument.oid == TSTZRANGE && SummaryType::of_oid(procedure.result).is_some()
}

/// Returns the ends of `tstzrange(start, end)` as an array, which is the form that counters take.
pub(super) fn counter_bounds(range: Operand) -> Bound<Scalar> {
    let half_open = ScalarKind::Constant(ScalarValue::from("[)"));
    let kind = match range.scalar.kind {
        ScalarKind::Constant(value) if value.is_null() => {
            ScalarKind::Constant(null_of(&catalog().arrow_type(TIMESTAMPTZ_ARRAY))?)
        }
        ScalarKind::Call(function, ends)
            if function.name == "tstzrange"
                && ends.get(2).is_none_or(|flags| flags.kind == half_open) =>
        {
            ScalarKind::Array(ends.into_iter().take(2).collect())
        }
        _ => {
            let error = Error::unsupported("this form of tstzrange");
            return Err(error.with_hint("Write the bounds as tstzrange(start, end)."))
                .at(range.start);
        }
    };
    Ok(Scalar { kind, pg_type: TIMESTAMPTZ_ARRAY })
}
