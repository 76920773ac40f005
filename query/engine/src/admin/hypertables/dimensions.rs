//! The functions `add_dimension`, `set_chunk_time_interval`, `set_partitioning_interval` and `set_number_partitions`.

use std::sync::Arc;

use arrow::array::new_empty_array;
use hypertide_meta::catalog::{Command, Dimension, DimensionChange, Rule, Table};
use hypertide_proto::{partition::PARTITIONS_MAX, schema::Column};
use hypertide_runtime::{Error, SqlState, access::Right};
use hypertide_system_catalog::typed_row::{signed, typed_row};
use hypertide_write::split_by_chunk::column_hashes;

use super::{
    chunk_interval::{slice_width, time_type},
    create_hypertable::changed_table,
    dimension_builders::{HashBuilder, RangeBuilder, null_argument},
};
use crate::{
    Notice, Session,
    admin::{
        chunks,
        descriptor::{
            AdminFunction, FunctionEffect,
            parameters::{Arguments, ParameterType as Type, flag, optional, required},
            result_shape::{EmptyText, OneRow},
            returning,
        },
    },
    session::Frame,
};

const AMBIGUOUS_PARAMETER: &str = "42P08";
const DIMENSION_NOT_EXIST: &str = "TS002";
const DUPLICATE_DIMENSION: &str = "TS160";
const INVALID_PARAMETER_VALUE: &str = "22023";
const UNDEFINED_COLUMN: &str = "42703";

pub(in crate::admin) const ADD_DIMENSION: AdminFunction = AdminFunction {
    name: "add_dimension",
    summary: "Adds a hash dimension for new chunks; also as add_dimension(hypertable, by_hash(column, partitions), if_not_exists).",
    parameters: &[
        required("hypertable", Type::Regclass),
        required("column_name", Type::Name),
        optional("number_partitions", Type::Integer),
        optional("chunk_time_interval", Type::Any),
        optional("partitioning_func", Type::Regproc),
        flag("if_not_exists", false),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(OneRow<NamedDimensionRow>, add_by_name),
};

/// The form of [`ADD_DIMENSION`] with a dimension builder.
pub(in crate::admin) const ADD_BUILT_DIMENSION: AdminFunction = AdminFunction {
    parameters: &[
        required("hypertable", Type::Regclass),
        required("dimension", Type::Any),
        flag("if_not_exists", false),
    ],
    body: returning!(OneRow<AddedDimensionRow>, add_by_builder),
    ..ADD_DIMENSION
};

pub(in crate::admin) const SET_CHUNK_TIME_INTERVAL: AdminFunction = AdminFunction {
    name: "set_chunk_time_interval",
    summary: "Sets the time that each new chunk covers.",
    parameters: &[
        required("hypertable", Type::Regclass),
        required("chunk_time_interval", Type::Any),
        optional("dimension_name", Type::Name),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, set_interval, "chunk_time_interval"),
};

pub(in crate::admin) const SET_PARTITIONING_INTERVAL: AdminFunction = AdminFunction {
    name: "set_partitioning_interval",
    parameters: &[
        required("hypertable", Type::Regclass),
        required("partition_interval", Type::Any),
        optional("dimension_name", Type::Name),
    ],
    body: returning!(EmptyText, set_interval, "partition_interval"),
    ..SET_CHUNK_TIME_INTERVAL
};

pub(in crate::admin) const SET_NUMBER_PARTITIONS: AdminFunction = AdminFunction {
    name: "set_number_partitions",
    summary: "Sets the number of partitions of a hash dimension for new chunks.",
    parameters: &[
        required("hypertable", Type::Regclass),
        required("number_partitions", Type::Integer),
        optional("dimension_name", Type::Name),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, set_partitions),
};

typed_row! {
    /// Result of `add_dimension` with the name of a column.
    struct NamedDimensionRow {
        dimension_id: Int4,
        schema_name: Name,
        table_name: Name,
        column_name: Name,
        created: Bool,
    }
}

typed_row! {
    /// Result of `add_dimension` with a dimension builder.
    struct AddedDimensionRow {
        dimension_id: Int4,
        created: Bool,
    }
}

/// The dimension that a call of `add_dimension` describes.
enum NewDimension {
    Hash(HashBuilder),
    Range { column: String },
}

async fn add_by_name(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<NamedDimensionRow, Error> {
    let table = find_hypertable(session, frame, arguments)?;
    let column_name = arguments.text("column_name")?.ok_or_else(|| null_argument("column_name"))?;
    let column = column_name.clone();
    let partitions = arguments.int("number_partitions")?;
    let has_function = arguments.get("partitioning_func").is_some();
    let invalid = |message| Err(Error::of(INVALID_PARAMETER_VALUE, message));
    let wanted = match (partitions, arguments.get("chunk_time_interval")) {
        (Some(_), None) => NewDimension::Hash(HashBuilder { column, partitions, has_function }),
        (None, Some(_)) => NewDimension::Range { column },
        (Some(_), Some(_)) => {
            return invalid("cannot specify both the number of partitions and an interval");
        }
        (None, None) => {
            return invalid("must specify either the number of partitions or an interval");
        }
    };
    let AddedDimensionRow { dimension_id, created } =
        add_dimension(session, &table, &wanted, arguments.flag("if_not_exists")?).await?;
    Ok(NamedDimensionRow {
        dimension_id,
        schema_name: table.schema.clone(),
        table_name: table.name.clone(),
        column_name,
        created,
    })
}

async fn add_by_builder(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<AddedDimensionRow, Error> {
    let table = find_hypertable(session, frame, arguments)?;
    let range =
        RangeBuilder::read(arguments)?.map(|range| NewDimension::Range { column: range.column });
    let wanted = range.or(HashBuilder::read(arguments)?.map(NewDimension::Hash));
    let wanted = wanted.ok_or_else(|| null_argument("column_name"))?;
    add_dimension(session, &table, &wanted, arguments.flag("if_not_exists")?).await
}

async fn add_dimension(
    session: &mut Session,
    table: &Table,
    wanted: &NewDimension,
    if_not_exists: bool,
) -> Result<AddedDimensionRow, Error> {
    let (NewDimension::Hash(HashBuilder { column, .. }) | NewDimension::Range { column }) = wanted;
    let id_in = |table: &Table| {
        dimensions_of(table).find(|known| known.column == *column).map(|known| known.id)
    };
    let (table, created) = match id_in(table) {
        Some(_) => (table.clone(), false),
        None => {
            let change = plan_addition(session, table, wanted)?;
            change_dimension(session, table, change).await?
        }
    };
    if !created {
        let message = format!("column \"{column}\" is already a dimension");
        if !if_not_exists {
            return Err(Error::of(DUPLICATE_DIMENSION, message));
        }
        session.notice("NOTICE", "00000", format_args!("{message}, skipping"));
    } else if is_placing(&table, column) {
        warn_of_few_partitions(session, &table);
    }
    let id = id_in(&table).expect("the dimension existed or was added");
    Ok(AddedDimensionRow { dimension_id: signed(id.0), created })
}

/// Checks a dimension that the table does not have.
fn plan_addition(
    session: &Session,
    table: &Table,
    wanted: &NewDimension,
) -> Result<DimensionChange, Error> {
    let NewDimension::Hash(HashBuilder { column, partitions, has_function }) = wanted else {
        return Err(Error::unsupported("a second range dimension")
            .with_hint("Use by_hash(column, partitions)."));
    };
    if *has_function {
        return Err(Error::unsupported("a partitioning function"));
    }
    if session.engine.catalog.image().catalog.cagg_stored_in(table.id).is_some() {
        return Err(Error::unsupported("add_dimension on a continuous aggregate"));
    }
    // A type without a hash would make every later write fail.
    let column_type = find_column(table, column)?.column_type;
    column_hashes(table, column, &new_empty_array(&column_type.to_arrow()))?;
    Ok(DimensionChange::AddHash {
        column: column.clone(),
        partitions: check_partitions(column, *partitions)?,
    })
}

async fn set_interval(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
    parameter: &str,
) -> Result<(), Error> {
    let table = find_hypertable(session, frame, arguments)?;
    let missing = || {
        Error::of(
            INVALID_PARAMETER_VALUE,
            "invalid interval: an explicit interval must be specified",
        )
    };
    let value = arguments.get(parameter).ok_or_else(missing)?;
    choose_dimension(&table, arguments, |rule| matches!(rule, Rule::Time { .. }))?;
    let change = DimensionChange::SetInterval(slice_width(session, value, time_type(&table))?);
    change_dimension(session, &table, change).await.map(drop)
}

async fn set_partitions(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<(), Error> {
    let table = find_hypertable(session, frame, arguments)?;
    let column = choose_dimension(&table, arguments, |rule| matches!(rule, Rule::Hash { .. }))?;
    let partitions = check_partitions(column, arguments.int("number_partitions")?)?;
    let change = DimensionChange::SetPartitions { column: column.to_owned(), partitions };
    let (changed, _) = change_dimension(session, &table, change).await?;
    if is_placing(&changed, column) {
        warn_of_few_partitions(session, &changed);
    }
    Ok(())
}

/// Returns the table after a change, and true if it differs.
async fn change_dimension(
    session: &mut Session,
    table: &Table,
    change: DimensionChange,
) -> Result<(Table, bool), Error> {
    changed_table(session.propose(Command::ChangeDimension { table: table.id, change }).await?)
}

/// Returns the column of the dimension that `dimension_name` names, or of the only one whose rule fits.
fn choose_dimension<'t>(
    table: &'t Table,
    arguments: &Arguments,
    fits: fn(&Rule) -> bool,
) -> Result<&'t str, Error> {
    let wanted = arguments.text("dimension_name")?;
    let mut found = dimensions_of(table).filter(|known| {
        fits(&known.rule) && wanted.as_ref().is_none_or(|name| *name == known.column)
    });
    let name = &table.name;
    match (found.next(), found.next()) {
        (Some(only), None) => Ok(&only.column),
        (Some(_), Some(_)) => Err(Error::of(
            AMBIGUOUS_PARAMETER,
            format_args!("hypertable \"{name}\" has multiple space dimensions"),
        )
        .with_hint("Choose one with dimension_name.")),
        (None, _) => Err(Error::of(
            DIMENSION_NOT_EXIST,
            format_args!("hypertable \"{name}\" does not have a matching dimension"),
        )),
    }
}

fn find_hypertable(
    session: &Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Arc<Table>, Error> {
    chunks::hypertable(session, frame, arguments, "hypertable")
}

fn dimensions_of(table: &Table) -> impl Iterator<Item = &Dimension> {
    table.hypertable().into_iter().flat_map(|made| &made.dimensions)
}

/// Returns true for the column of the dimension that places chunks on data nodes.
fn is_placing(table: &Table, column: &str) -> bool {
    dimensions_of(table).nth(1).is_some_and(|placing| placing.column == column)
}

pub(super) fn find_column<'t>(table: &'t Table, name: &str) -> Result<&'t Column, Error> {
    let missing = || Error::of(UNDEFINED_COLUMN, format_args!("column \"{name}\" does not exist"));
    table.columns.column(name).ok_or_else(missing)
}

/// Refuses a number of partitions that is missing or out of range.
pub(super) fn check_partitions(column: &str, number: Option<i64>) -> Result<u16, Error> {
    let number = number.and_then(|number| u16::try_from(number).ok());
    number.filter(|number| (1..=PARTITIONS_MAX).contains(number)).ok_or_else(|| {
        let message = format_args!("invalid number of partitions for dimension \"{column}\"");
        Error::of(INVALID_PARAMETER_VALUE, message).with_hint(format_args!(
            "A closed (space) dimension must specify between 1 and {PARTITIONS_MAX} partitions."
        ))
    })
}

/// Warns if the dimension that places chunks has fewer partitions than the table has data nodes.
pub(super) fn warn_of_few_partitions(session: &mut Session, table: &Table) {
    if let Some(made) = table.hypertable()
        && let Some(Dimension { column, rule: Rule::Hash { buckets }, .. }) = made.dimensions.get(1)
        && buckets.len() < made.data_nodes.len()
    {
        session.notice_with(Notice {
            severity: "WARNING",
            state: SqlState("01000"),
            message: format!("insufficient number of partitions for dimension \"{column}\""),
            detail: Some("There are not enough partitions to make use of all data nodes.".into()),
            hint: Some(format!(
                "Increase the number of partitions in dimension \"{column}\" to match or exceed the number of \
                 attached data nodes."
            )),
        });
    }
}
