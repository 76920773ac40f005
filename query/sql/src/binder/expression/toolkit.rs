//! Notations of the Toolkit: `summary -> accessor()`, and ranges as the bounds of counters.

use datafusion::common::ScalarValue;
use hypertide_proto::schema::SummaryType;
use sqlparser::ast::Function;

use super::call::{call_syntax, check_plain};
use crate::{
    Error,
    binder::{
        Binder,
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
}

/// Returns true if an argument of this type holds the bounds of a counter.
pub(super) fn is_counter_bounds(procedure: &Procedure, argument: PgType) -> bool {
    argument.oid == TSTZRANGE && SummaryType::of_oid(procedure.result).is_some()
}

/// Returns the ends of `tstzrange(start, end)` as an array, since Hypertide has no values of range types.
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
