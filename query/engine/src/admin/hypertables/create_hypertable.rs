//! The functions `create_hypertable` and `create_distributed_hypertable`.

use arrow::datatypes::DataType;
use datafusion::common::ScalarValue;
use hypertide_meta::catalog::{Command, HypertableSpec, Outcome, Reject, Table};
use hypertide_proto::version::ClusterVersion;
use hypertide_runtime::{Error, SqlState, access::Right, settings::DEFAULT_FACTOR};
use hypertide_sql::ErrorCause;
use hypertide_system_catalog::typed_row::{signed, typed_row};

use super::{
    chunk_interval::{default_width, slice_width},
    dimension_builders::{HashBuilder, RangeBuilder, null_argument},
    dimensions::{check_partitions, find_column, warn_of_few_partitions},
    migrate_data::{convert_empty, convert_with_rows},
    time_function::{add_time_column, read_time_function},
};
use crate::{
    Notice, Session,
    admin::{
        data_nodes::{check_factor, fit_restored_factor},
        descriptor::{
            AdminFunction, FunctionEffect,
            parameters::{
                Arguments, FunctionParameter, ParameterType as Type, flag, optional, required,
            },
            result_shape::OneRow,
            returning,
        },
    },
    session::{Frame, resolve_table::find_named},
};

pub(in crate::admin) const CREATE_HYPERTABLE: AdminFunction = AdminFunction {
    name: "create_hypertable",
    summary: "Converts a table to a hypertable.",
    parameters: PARAMETERS,
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(OneRow<CreatedHypertableRow>, create, false),
};

pub(in crate::admin) const CREATE_DISTRIBUTED_HYPERTABLE: AdminFunction = AdminFunction {
    name: "create_distributed_hypertable",
    summary: "Converts a table to a distributed hypertable.",
    parameters: PARAMETERS,
    right: Right::Own,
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

typed_row! {
    /// Result of both functions.
    struct CreatedHypertableRow {
        hypertable_id: Int4,
        schema_name: Text,
        table_name: Text,
        created: Bool,
    }
}

/// The partitioning of a new hypertable that every statement can ask for.
#[derive(Debug)]
pub(crate) struct HypertableRequest {
    pub(crate) time_column: String,
    /// `None` for the default of the column's type.
    pub(crate) interval: Option<ScalarValue>,
    pub(crate) chunk_schema: Option<String>,
    pub(crate) chunk_prefix: Option<String>,
    pub(crate) has_default_indexes: bool,
}

impl HypertableRequest {
    /// Checks the request against the table, and adds the replication that the session's settings give.
    pub(crate) fn into_spec(
        self,
        session: &mut Session,
        table: &Table,
    ) -> Result<HypertableSpec, Error> {
        let time = find_column(table, &self.time_column)?;
        if !time.column_type.can_be_time() {
            let message = format_args!("invalid type for dimension \"{}\"", time.name);
            return Err(
                Error::of("22023", message).with_hint("Use an integer, timestamp, or date type.")
            );
        }
        let interval = match &self.interval {
            Some(value) => slice_width(session, value, time.column_type)?,
            None => default_width(session, time.column_type)?,
        };
        let version = session.engine.catalog.image().catalog.cluster_version();
        let settings = &session.settings;
        let replication_factor = if settings.is_set(DEFAULT_FACTOR) {
            check_factor(settings.get(DEFAULT_FACTOR).and_then(|text| text.parse().ok()))?
        } else if version < ClusterVersion::SAFE_DEFAULTS {
            1
        } else {
            HypertableSpec::DEFAULT_FACTOR
        };
        Ok(HypertableSpec {
            distributed: session.settings.get("timescaledb.hypertable_distributed_default")
                == Some("distributed"),
            time_column: self.time_column,
            interval,
            space: None,
            replication_factor,
            data_nodes: None,
            chunk_schema: self.chunk_schema,
            chunk_prefix: self.chunk_prefix,
            // Earlier versions have no indexes.
            skips_default_indexes: !self.has_default_indexes
                && version >= ClusterVersion::TIMESCALE_API,
        })
    }
}

/// Converts a table to a hypertable.
async fn create(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
    distributed: bool,
) -> Result<CreatedHypertableRow, Error> {
    let relation = arguments.text("relation")?.ok_or_else(|| null_argument("relation"))?;
    let (schema, name) = frame.split_regclass(&relation)?;
    let path = &session.search_path();
    let mut table = find_named(&frame.snapshot.image, schema.as_deref(), &name, path)?;
    let if_not_exists = arguments.flag("if_not_exists")?;
    let mut derived_time = None;
    if let Some(call) = read_time_function(&table, arguments)? {
        if table.hypertable().is_some() {
            return already(session, &table, if_not_exists);
        }
        session.begin_together();
        derived_time = Some(Box::pin(add_time_column(session, frame, &table, call)).await?);
        table =
            find_named(&session.frame().await?.snapshot.image, Some(&table.schema), &name, path)?;
    }
    let request = read_request(session, &table, arguments, derived_time)?;
    let spec = read_spec(session, &table, arguments, request, distributed)?;
    if table.hypertable().is_some() {
        return already(session, &table, if_not_exists);
    }
    let time = find_column(&table, &spec.time_column)?;
    let command = Command::CreateHypertable { table: table.id, spec, if_not_exists };
    let outcome = match arguments.flag("migrate_data")? {
        true => Box::pin(convert_with_rows(session, table.id, command)).await?,
        false => Box::pin(convert_empty(session, table.id, command)).await.map_err(not_empty)?,
    };
    let (made, created) = changed_table(outcome)?;
    if !created {
        return already(session, &made, true);
    }
    if time.nullable {
        session.notice_with(Notice {
            severity: "NOTICE",
            state: SqlState("00000"),
            message: format!("adding not-null constraint to column \"{}\"", time.name),
            detail: Some("Dimensions cannot have NULL values.".into()),
            hint: None,
        });
    }
    warn_of_one_node(session, &made);
    warn_of_few_partitions(session, &made);
    Ok(row(&made, true))
}

/// Returns the table in the outcome of a command, and true if the command changed it.
pub(crate) fn changed_table(outcome: Outcome) -> Result<(Table, bool), Error> {
    let Outcome::Table(table, has_changed) = outcome else {
        return Err(Error::of("XX000", "unexpected reply from the catalog: no table"));
    };
    Ok((*table, has_changed))
}

fn not_empty(error: Error) -> Error {
    match error.cause == Some(ErrorCause::TableNotEmpty) {
        true => error.with_hint("Add migrate_data => true to move its rows into chunks."),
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

/// Reads either form of the arguments, and checks them against the table.
fn read_spec(
    session: &mut Session,
    table: &Table,
    arguments: &Arguments,
    request: HypertableRequest,
    distributed: bool,
) -> Result<HypertableSpec, Error> {
    if arguments.get("partitioning_func").is_some() {
        return Err(Error::unsupported("the argument partitioning_func"));
    }
    for name in ["chunk_target_size", "chunk_sizing_func"] {
        if arguments.get(name).is_some() {
            warn_of_ignored(session, name, "only the interval determines the size of chunks");
        }
    }
    let mut spec = request.into_spec(session, table)?;
    if let Some(factor) = arguments.int("replication_factor")? {
        spec.replication_factor = check_factor(Some(factor))?;
    }
    spec.replication_factor = fit_restored_factor(session, table, spec.replication_factor);
    spec.distributed |= distributed
        || arguments.get("replication_factor").is_some()
        || arguments.flag("distributed")?;
    let space = read_space(session, table, arguments, spec.distributed);
    spec.space = match RangeBuilder::read(arguments)? {
        Some(_) => keep_usable_space(session, table, space),
        None => space?,
    };
    spec.data_nodes = data_nodes(arguments)?;
    Ok(spec)
}

fn read_request(
    session: &mut Session,
    table: &Table,
    arguments: &Arguments,
    derived_time: Option<String>,
) -> Result<HypertableRequest, Error> {
    let mut interval = arguments.get("chunk_time_interval").cloned();
    let time_column = if let Some(range) = RangeBuilder::read(arguments)? {
        if range.function.is_some() && derived_time.is_none() {
            warn_of_ignored(session, "partition_func", "the column itself partitions the table");
        }
        if range.interval.is_some() && interval.is_some() {
            warn_of_ignored(session, "chunk_time_interval", "by_range has an interval");
        }
        interval = range.interval.or(interval);
        derived_time.unwrap_or(range.column)
    } else if let Some(column) = derived_time.or(arguments.text("time_column_name")?) {
        if interval.is_none() && find_column(table, &column)?.column_type.integer() {
            return Err(Error::of("22023", "integer dimensions require an explicit interval"));
        }
        column
    } else if HashBuilder::read(arguments)?.is_some() {
        let message = "cannot partition using a closed dimension on primary column";
        return Err(
            Error::of("22023", message).with_hint("Use range partitioning on the primary column.")
        );
    } else {
        return Err(null_argument("time_column_name"));
    };
    Ok(HypertableRequest {
        time_column,
        interval,
        chunk_schema: arguments.text("associated_schema_name")?,
        chunk_prefix: arguments.text("associated_table_prefix")?,
        has_default_indexes: wants_default_indexes(session, arguments),
    })
}

/// Reads `create_default_indexes`, for which released versions accept any value.
fn wants_default_indexes(session: &mut Session, arguments: &Arguments) -> bool {
    arguments.flag("create_default_indexes").unwrap_or_else(|error| {
        session.notice("WARNING", error.state.0, format!("{}; it counts as true", error.message));
        true
    })
}

/// Column and number of partitions of a hash dimension, as in [`HypertableSpec::space`].
type SpaceDimension = (String, Option<u16>);

fn read_space(
    session: &mut Session,
    table: &Table,
    arguments: &Arguments,
    distributed: bool,
) -> Result<Option<SpaceDimension>, Error> {
    let (column, partitions) = if let Some(hash) = HashBuilder::read(arguments)? {
        if hash.has_function {
            warn_of_ignored(session, "partition_func", "the column itself partitions the table");
        }
        (hash.column, hash.partitions)
    } else if let Some(column) = arguments.text("partitioning_column")? {
        (column, arguments.int("number_partitions")?)
    } else {
        if arguments.get("number_partitions").is_some() {
            warn_of_ignored(session, "number_partitions", "there is no partitioning_column");
        }
        return Ok(None);
    };
    find_column(table, &column)?;
    let partitions = match partitions {
        None if distributed => None,
        number => Some(check_partitions(&column, number)?),
    };
    Ok(Some((column, partitions)))
}

/// Drops, with a warning, a hash dimension beside `by_range` that the table cannot have. Programs rely on such a call to succeed.
fn keep_usable_space(
    session: &mut Session,
    table: &Table,
    space: Result<Option<SpaceDimension>, Error>,
) -> Option<SpaceDimension> {
    let is_in_keys =
        |column: &str| table.columns.keys.iter().all(|key| table.columns.in_key(key, column));
    let reason = match space {
        Ok(Some((column, _))) if !is_in_keys(&column) => Reject::KeyWithout(column).to_string(),
        Ok(space) => return space,
        Err(error) => error.message.clone(),
    };
    warn_of_ignored(session, "partitioning_column", &reason);
    None
}

fn warn_of_ignored(session: &mut Session, argument: &str, reason: &str) {
    session.notice("WARNING", "01000", format_args!("{argument} has no effect: {reason}"));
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

fn warn_of_one_node(session: &mut Session, table: &Table) {
    if table.hypertable().is_some_and(|made| made.distributed && made.data_nodes.len() == 1) {
        session.notice_with(Notice {
            severity: "WARNING",
            state: SqlState("01000"),
            message: "only one data node was assigned to the hypertable".into(),
            detail: Some("A distributed hypertable should have at least two data nodes for best performance.".into()),
            hint: Some("Add more data nodes to the cluster.".into()),
        });
    }
}
