//! Refuses expressions whose stored values would depend on the time of a fold, or on the session that runs it.

use hypertide_planner::cagg::bucket_grid::variable_bucket;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::tree::{Cast, ProcedureRef, Relation, Scalar, ScalarKind},
    functions::{find_function, io::enum_labels::reads_labels},
    pg_types::{
        catalog::catalog, composite::anonymous_composite, pg_type::PgType, range::RangeType,
    },
};

/// Checks a GROUP BY with all below it. The select list and HAVING are computed when the view is read, and may vary.
pub(super) fn check_immutable(bucket: &Scalar, groups: &Relation) -> Result<(), Error> {
    if bucket.any(&mut |part| varying_name(part).is_some()) {
        return Err(variable_bucket());
    }
    if groups.any(&mut |part| part.pg_type == anonymous_composite(false)) {
        return Err(Error::unsupported("a user's aggregate in a continuous aggregate view"));
    }
    let mut found = None;
    if groups.any(
        &mut |part| matches!(&part.kind, ScalarKind::Call(function, _) if reads_labels(function)),
    ) {
        return Err(Error::of(
            "0A000",
            "only immutable functions supported in continuous aggregate view",
        )
        .with_detail("ALTER TYPE can change the texts and the range of an enum.")
        .with_hint("Use the enum itself, and cast it in the queries that read the view."));
    }
    groups.any(&mut |part| {
        found = varying_name(part);
        found.is_some()
    });
    if let Relation::Aggregate(aggregate) = groups {
        let mut calls = aggregate.aggregates.iter().map(|(_, call)| call);
        let writes_times = calls.find(|call| {
            call.procedure.name.starts_with("json")
                && call.arguments.iter().any(|value| has_zone(value.pg_type))
        });
        found = found.or(writes_times.map(|call| format!("Function {}", call.procedure.name)));
    }
    found.map_or(Ok(()), |name| {
        Err(Error::of("0A000", "only immutable functions supported in continuous aggregate view")
            .with_detail(format_args!("{name} depends on the clock or on the session."))
            .with_hint("Name the zone with AT TIME ZONE, or move the expression into the queries that read the view."))
    })
}

/// Names the top of an expression if it can have several values for the same operands.
fn varying_name(value: &Scalar) -> Option<String> {
    let mut types = vec![value.pg_type];
    value.each_operand(&mut |operand| types.push(operand.pg_type));
    let has_time = types.into_iter().any(is_temporal);
    let function = |procedure: &ProcedureRef| {
        let reads_clock = find_function(procedure.kernel)
            .is_some_and(|kernel| kernel.takes_now || kernel.volatile);
        // Functions such as `concat` are stable only because they accept times.
        let varies =
            reads_clock || procedure.volatility == 'v' || (procedure.volatility == 's' && has_time);
        varies.then(|| format!("Function {}", procedure.name))
    };
    match &value.kind {
        ScalarKind::Call(procedure, arguments) if extracts_epoch(procedure, arguments) => None,
        ScalarKind::Call(procedure, _)
        | ScalarKind::AnyElement { operator: procedure, .. }
        | ScalarKind::Cast(_, Cast::Function(procedure) | Cast::Elements(Some(procedure))) => {
            function(procedure)
        }
        ScalarKind::Cast(_, Cast::ToText | Cast::FromText) => {
            has_time.then(|| "A cast between a text and a time".to_owned())
        }
        ScalarKind::External(function, _) => Some(format!("Function {}", function.name())),
        other => matches!(other, ScalarKind::Session(_)).then(|| "Function now".to_owned()),
    }
}

fn extracts_epoch(procedure: &ProcedureRef, arguments: &[Scalar]) -> bool {
    let Some(ScalarKind::Constant(unit)) = arguments.first().map(|unit| &unit.kind) else {
        return false;
    };
    matches!(procedure.name, "extract" | "date_part")
        && unit.try_as_str().flatten().is_some_and(|unit| unit.eq_ignore_ascii_case("epoch"))
}

/// Returns true if values of a type may hold a date, a time or an interval.
fn is_temporal(pg_type: PgType) -> bool {
    let element = catalog().element_of(pg_type).unwrap_or(pg_type);
    has_zone(element)
        || catalog()
            .type_entry(element.oid)
            .is_some_and(|entry| matches!(entry.category, 'D' | 'T' | 'R'))
}

/// Returns true if the text of a value may depend on the time zone.
fn has_zone(pg_type: PgType) -> bool {
    let element = catalog().element_of(pg_type).unwrap_or(pg_type);
    [PgType::TIMESTAMPTZ.oid, PgType::RECORD.oid].contains(&element.oid)
        || RangeType::of(element).is_some_and(|own| own.0 == PgType::TIMESTAMPTZ)
}
