//! The functions `create_hypertable` and `create_distributed_hypertable`.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use hypertide_meta::catalog::{Command, HypertableSpec, Outcome, Reject, Rule, Table, TableKind};
use hypertide_proto::partition::PARTITIONS_MAX;
use hypertide_sql::{
    parser::{fold, regclass},
    pg_types::calendar::DAY_MICROS,
};
use sqlparser::ast::{Expr, FunctionArg, FunctionArgExpr, FunctionArguments, ObjectName};

use super::descriptor::{
    AdminFunction, FunctionEffect,
    parameters::{Arguments, FunctionParameter, ParameterType as Type, flag, optional, required},
    result_shape::OneRow,
    returning,
};
use crate::{
    Error, Notice, Session, SqlState,
    access::Right,
    session::{Frame, plan_query, resolve_table::find_named},
    system_catalog::typed_row::{signed, typed_row},
};

/// Default width of a time slice: 7 days, in microseconds.
const INTERVAL_DEFAULT: i64 = 7 * DAY_MICROS;
/// Days in a month, to convert an interval to a fixed width.
const MONTH_DAYS: i64 = 30;
const REPLICATION_MAX: i64 = 32_767;

pub(super) const CREATE_HYPERTABLE: AdminFunction = AdminFunction {
    name: "create_hypertable",
    summary: "Converts an empty table to a hypertable.",
    parameters: PARAMETERS,
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneRow<CreatedHypertableRow>, create, false),
};

pub(super) const CREATE_DISTRIBUTED_HYPERTABLE: AdminFunction = AdminFunction {
    name: "create_distributed_hypertable",
    summary: "Converts an empty table to a distributed hypertable.",
    parameters: PARAMETERS,
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneRow<CreatedHypertableRow>, create, true),
};

/// Parameters of both functions.
const PARAMETERS: &[FunctionParameter] = &[
    required("relation", Type::Regclass),
    required("time_column_name", Type::Name),
    optional("partitioning_column", Type::Name),
    optional("number_partitions", Type::Integer),
    optional("associated_schema_name", Type::Name),
    optional("associated_table_prefix", Type::Name),
    optional("chunk_time_interval", Type::Any),
    flag("create_default_indexes", true),
    flag("if_not_exists", false),
    optional("partitioning_func", Type::Regproc),
    flag("migrate_data", false),
    optional("chunk_target_size", Type::Text),
    optional("chunk_sizing_func", Type::Regproc),
    optional("time_partitioning_func", Type::Regproc),
    optional("replication_factor", Type::Integer),
    optional("data_nodes", Type::NameArray),
    flag("distributed", false),
    optional("dimension", Type::Any),
];

/// Parameters of the dimension builder `by_range`.
const BY_RANGE: &[FunctionParameter] = &[
    required("column_name", Type::Name),
    optional("partition_interval", Type::Any),
    optional("partition_func", Type::Regproc),
];

/// Parameters of the dimension builder `by_hash`.
const BY_HASH: &[FunctionParameter] = &[
    required("column_name", Type::Name),
    optional("number_partitions", Type::Integer),
    optional("partition_func", Type::Regproc),
];

typed_row! {
    /// Result of both functions.
    struct CreatedHypertableRow {
        hypertable_id: Int4,
        schema_name: Text,
        table_name: Text,
        created: Bool,
    }
}

/// Returns true if the function builds a dimension: `by_range` or `by_hash`.
pub(crate) fn is_builder(name: &ObjectName) -> bool {
    let name = name.to_string().to_ascii_lowercase();
    ["by_range", "by_hash"].contains(&name.as_str())
}

/// The requested dimensions, before they are checked against the table.
struct Wish {
    /// True for `create_distributed_hypertable`.
    distributed: bool,
    time_column: String,
    interval: Option<ScalarValue>,
    space: Option<(String, Option<i64>)>,
}

/// Converts a table to a hypertable.
async fn create(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
    distributed: bool,
) -> Result<CreatedHypertableRow, Error> {
    let relation = arguments.text("relation")?.ok_or_else(|| null_argument("relation"))?;
    let (schema, name) = regclass(&relation)?;
    let path = &session.search_path();
    let table = find_named(&frame.snapshot.image, schema.as_deref(), &name, path)?;
    let mut wish = wish(frame, arguments).await?;
    wish.distributed = distributed;
    let if_not_exists = arguments.flag("if_not_exists")?;
    let spec = spec(session, &table, &wish, arguments)?;
    if matches!(table.kind, TableKind::Hypertable(_)) {
        return already(session, &table, if_not_exists);
    }
    let nullable = table.columns.column(&spec.time_column).is_some_and(|column| column.nullable);
    let time_column = spec.time_column.clone();
    let command = Command::CreateHypertable { table: table.id, spec, if_not_exists };
    let outcome = session.propose(command).await.map_err(|error| not_empty(error, &table))?;
    let Outcome::Table(made, created) = outcome else {
        return Err(Error::of("XX000", "unexpected reply from the catalog: no table"));
    };
    if !created {
        return already(session, &made, true);
    }
    if nullable {
        session.notice_with(Notice {
            severity: "NOTICE",
            state: SqlState("00000"),
            message: format!("adding not-null constraint to column \"{time_column}\""),
            detail: Some("Dimensions cannot have NULL values.".into()),
            hint: None,
        });
    }
    warn(session, &made);
    Ok(row(&made, true))
}

fn null_argument(name: &str) -> Error {
    Error::of("22023", format_args!("{name} cannot be NULL"))
}

fn not_empty(error: Error, table: &Table) -> Error {
    match error.message.contains("is not empty") {
        true => Error::from(Reject::NotEmpty(table.name.clone()))
            .with_hint("Make the table a hypertable first, then insert the rows."),
        false => error,
    }
}

fn row(table: &Table, created: bool) -> CreatedHypertableRow {
    CreatedHypertableRow {
        hypertable_id: signed(table.id.0),
        schema_name: table.schema.clone(),
        table_name: table.name.clone(),
        created,
    }
}

fn already(
    session: &mut Session,
    table: &Table,
    if_not_exists: bool,
) -> Result<CreatedHypertableRow, Error> {
    let reject = Reject::AlreadyHypertable(table.name.clone());
    if !if_not_exists {
        return Err(reject.into());
    }
    session.notice("NOTICE", "TS110", format_args!("{reject}, skipping"));
    Ok(row(table, false))
}

/// Reads the dimensions from either form of the arguments.
async fn wish(frame: &Frame, arguments: &Arguments) -> Result<Wish, Error> {
    let by = arguments.inner.get("time_column_name").or_else(|| arguments.inner.get("dimension"));
    if let Some(Expr::Function(function)) = by {
        if !function.name.to_string().eq_ignore_ascii_case("by_range") {
            return Err(Error::of(
                "22023",
                "cannot partition using a closed dimension on primary column",
            )
            .with_hint("Use range partitioning on the primary column."));
        }
        let values = builder_arguments(frame, &function.args, BY_RANGE).await?;
        return Ok(Wish {
            distributed: false,
            time_column: values.text("column_name")?.ok_or_else(|| null_argument("column_name"))?,
            interval: values.get("partition_interval").cloned(),
            space: None,
        });
    }
    let space = match arguments.inner.get("partitioning_column") {
        Some(Expr::Function(function)) => {
            let values = builder_arguments(frame, &function.args, BY_HASH).await?;
            let column = values.text("column_name")?.ok_or_else(|| null_argument("column_name"))?;
            Some((column, values.int("number_partitions")?))
        }
        _ => arguments
            .text("partitioning_column")?
            .map(|column| arguments.int("number_partitions").map(|number| (column, number)))
            .transpose()?,
    };
    Ok(Wish {
        distributed: false,
        time_column: arguments
            .text("time_column_name")?
            .ok_or_else(|| null_argument("time_column_name"))?,
        interval: arguments.get("chunk_time_interval").cloned(),
        space,
    })
}

async fn builder_arguments(
    frame: &Frame,
    given: &FunctionArguments,
    parameters: &'static [FunctionParameter],
) -> Result<Arguments, Error> {
    let FunctionArguments::List(list) = given else { return Err(null_argument("column_name")) };
    let mut found = Vec::new();
    for (position, argument) in list.args.iter().enumerate() {
        let (parameter, value) = match argument {
            FunctionArg::Named { name, arg, .. }
            | FunctionArg::ExprNamed { name: Expr::Identifier(name), arg, .. } => {
                (parameters.iter().find(|known| known.name == fold(name)), arg)
            }
            FunctionArg::Unnamed(arg) => (parameters.get(position), arg),
            FunctionArg::ExprNamed { arg, .. } => (None, arg),
        };
        match (parameter, value) {
            (Some(known), FunctionArgExpr::Expr(expr)) => found.push((known.name, expr.clone())),
            _ => return Err(Error::of("42883", format_args!("unknown argument {argument}"))),
        }
    }
    let expressions: Vec<Expr> = found.iter().map(|(_, expr)| expr.clone()).collect();
    let values = plan_query::evaluate(frame, &expressions, &[]).await?;
    let values = found.into_iter().map(|(name, _)| name).zip(values).collect();
    Ok(Arguments::new(parameters, values, frame.text_style()))
}

/// Checks the request against the table.
fn spec(
    session: &Session,
    table: &Table,
    wish: &Wish,
    arguments: &Arguments,
) -> Result<HypertableSpec, Error> {
    if arguments.flag("migrate_data")? {
        return Err(Error::of("0A000", "cannot migrate data for distributed hypertable"));
    }
    for name in ["partitioning_func", "time_partitioning_func"] {
        if arguments.get(name).is_some() {
            return Err(Error::unsupported(format_args!("the argument {name}")));
        }
    }
    let column = |name: &str| {
        let found = table.columns.column(name);
        found.ok_or_else(|| Error::of("42703", format_args!("column \"{name}\" does not exist")))
    };
    let time = column(&wish.time_column)?;
    if !time.column_type.can_be_time() {
        let message = format_args!("invalid type for dimension \"{}\"", time.name);
        return Err(
            Error::of("22023", message).with_hint("Use an integer, timestamp, or date type.")
        );
    }
    let interval = match &wish.interval {
        Some(value) => interval(value, time.column_type.integer())?,
        None if time.column_type.integer() => {
            return Err(Error::of("22023", "integer dimensions require an explicit interval"));
        }
        None => INTERVAL_DEFAULT,
    };
    let rf_default = session.settings.get("timescaledb.hypertable_replication_factor_default");
    let factor = match arguments.int("replication_factor")? {
        Some(factor) => factor,
        None if arguments.given("replication_factor") && wish.distributed => 1,
        None => rf_default.and_then(|text| text.parse().ok()).unwrap_or(1),
    };
    if !(1..=REPLICATION_MAX).contains(&factor) {
        return Err(Error::of("22023", "invalid replication factor").with_hint(format_args!(
            "A hypertable's replication factor must be between 1 and {REPLICATION_MAX}."
        )));
    }
    let space = match &wish.space {
        Some((name, number)) => {
            Some((column(name)?.name.clone(), partitions(name, *number, wish.distributed)?))
        }
        None => None,
    };
    Ok(HypertableSpec {
        distributed: wish.distributed
            || arguments.get("replication_factor").is_some()
            || arguments.flag("distributed")?
            || session.settings.get("timescaledb.hypertable_distributed_default")
                == Some("distributed"),
        time_column: wish.time_column.clone(),
        interval,
        space,
        replication_factor: u16::try_from(factor).unwrap_or(u16::MAX),
        data_nodes: data_nodes(arguments)?,
        chunk_schema: arguments.text("associated_schema_name")?,
        chunk_prefix: arguments.text("associated_table_prefix")?,
    })
}

fn partitions(column: &str, number: Option<i64>, distributed: bool) -> Result<Option<u16>, Error> {
    let fits =
        |number: i64| u16::try_from(number).ok().filter(|n| (1..=PARTITIONS_MAX).contains(n));
    match number {
        None if distributed => Ok(None),
        Some(number) if fits(number).is_some() => Ok(fits(number)),
        _ => {
            let message = format_args!("invalid number of partitions for dimension \"{column}\"");
            Err(Error::of("22023", message).with_hint(format_args!(
                "A closed (space) dimension must specify between 1 and {PARTITIONS_MAX} partitions."
            )))
        }
    }
}

/// Reads node names from an array, or from a text such as `{dn1,dn2}`.
fn data_nodes(arguments: &Arguments) -> Result<Option<Vec<String>>, Error> {
    let bad = || {
        Error::of("22023", "invalid data nodes format")
            .with_hint("Specify a one-dimensional array of data nodes.")
    };
    let Some(value) = arguments.get("data_nodes") else { return Ok(None) };
    let names: Vec<String> = match value {
        ScalarValue::List(list) => {
            let values = list.value(0);
            let texts = arrow::compute::cast(&values, &DataType::Utf8).map_err(|_| bad())?;
            let texts = arrow::array::AsArray::as_string::<i32>(&texts).clone();
            texts
                .iter()
                .map(|text| text.map(str::to_owned))
                .collect::<Option<_>>()
                .ok_or_else(bad)?
        }
        other => {
            let text = other.try_as_str().flatten().ok_or_else(bad)?;
            let inner = text
                .trim()
                .strip_prefix('{')
                .and_then(|text| text.strip_suffix('}'))
                .ok_or_else(bad)?;
            inner.split(',').map(|name| name.trim().trim_matches('"').to_owned()).collect()
        }
    };
    if names.is_empty() || names.iter().any(String::is_empty) {
        return Err(bad());
    }
    Ok(Some(names))
}

/// Converts an interval to the width of a slice, in the unit of the time column.
pub(crate) fn interval(value: &ScalarValue, integer: bool) -> Result<i64, Error> {
    let width = match value {
        ScalarValue::IntervalMonthDayNano(Some(value)) if !integer => {
            let days = i64::from(value.months) * MONTH_DAYS + i64::from(value.days);
            days.checked_mul(DAY_MICROS)
                .and_then(|micros| micros.checked_add(value.nanoseconds / 1000))
        }
        ScalarValue::Utf8(Some(_)) if !integer => {
            let wanted = DataType::Interval(arrow::datatypes::IntervalUnit::MonthDayNano);
            return interval(&value.cast_to(&wanted)?, integer);
        }
        other => match other.cast_to(&DataType::Int64) {
            Ok(ScalarValue::Int64(Some(width))) if other.data_type().is_integer() => Some(width),
            _ => {
                return Err(Error::of("22023", "invalid interval type for the time dimension")
                    .with_hint("Use an interval of the type of the time column: INTERVAL '1 day', or an integer."));
            }
        },
    };
    width.filter(|width| *width > 0).ok_or_else(|| {
        Error::of("22023", format_args!("invalid interval: must be between 1 and {}", i64::MAX))
    })
}

/// Warns if a new hypertable has only one data node, or fewer partitions than data nodes.
fn warn(session: &mut Session, table: &Table) {
    let TableKind::Hypertable(hypertable) = &table.kind else { return };
    let nodes = hypertable.data_nodes.len();
    if nodes == 1 && hypertable.distributed {
        session.notice_with(Notice {
            severity: "WARNING",
            state: SqlState("01000"),
            message: "only one data node was assigned to the hypertable".into(),
            detail: Some("A distributed hypertable should have at least two data nodes for best performance.".into()),
            hint: Some("Add more data nodes to the cluster.".into()),
        });
    }
    for dimension in &hypertable.dimensions {
        if let Rule::Hash { buckets } = &dimension.rule
            && buckets.len() < nodes
        {
            session.notice_with(Notice {
                severity: "WARNING",
                state: SqlState("01000"),
                message: format!("insufficient number of partitions for dimension \"{}\"", dimension.column),
                detail: Some("There are not enough partitions to make use of all data nodes.".into()),
                hint: Some(format!(
                    "Increase the number of partitions in dimension \"{}\" to match or exceed the number of \
                     attached data nodes.",
                    dimension.column
                )),
            });
        }
    }
}
