//! The functions `show_chunks` and `drop_chunks`.

use std::{sync::Arc, time::Duration};

use arrow::datatypes::{DataType, IntervalMonthDayNano};
use datafusion::common::ScalarValue;
use hypertide_meta::catalog::{Chunk, Hypertable, Outcome, Table, TableKind};
use hypertide_proto::{
    ids::{ChunkId, NodeId},
    schema::{Column, ColumnType},
    time::TimeRange,
    wire::storage::DropChunksRequest,
};
use hypertide_runtime::{Error, access::Right};
use hypertide_sql::{
    functions::io::assign,
    pg_types::{
        calendar::{DAY_MICROS, SECOND_MICROS},
        interval::Interval,
        text_output::TextStyle,
        time_zone::{OffsetCursor, Zone},
        uuid_v7::UuidTime,
    },
    quoting::quote_identifier,
};
use hypertide_system_catalog::typed_row::cell_types::Text;

use super::{
    caggs::ChunkDrop,
    descriptor::{
        AdminFunction, FunctionEffect,
        parameters::{Arguments, ParameterType as Type, flag, optional, required},
        result_shape::ValueSet,
        returning,
    },
};
use crate::{
    Session,
    session::{Frame, resolve_table::find_with_chunks},
};

/// Maximum time for a data node to remove files. If it takes longer, the node removes them later.
const DROP_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) const SHOW_CHUNKS: AdminFunction = AdminFunction {
    name: "show_chunks",
    summary: "Lists the chunks of a hypertable, oldest first.",
    parameters: &[
        required("relation", Type::Regclass),
        optional("older_than", Type::Any),
        optional("newer_than", Type::Any),
        optional("created_before", Type::Any),
        optional("created_after", Type::Any),
    ],
    // Chunks are part of the catalog, which every role can read.
    right: Right::Any,
    effect: FunctionEffect::Reads,
    body: returning!(ValueSet<Text>, show),
};

pub(super) const DROP_CHUNKS: AdminFunction = AdminFunction {
    name: "drop_chunks",
    summary: "Drops the chunks in a range of time.",
    parameters: &[
        required("relation", Type::Regclass),
        optional("older_than", Type::Any),
        optional("newer_than", Type::Any),
        flag("verbose", false),
        optional("created_before", Type::Any),
        optional("created_after", Type::Any),
        flag("force", false),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(ValueSet<Text>, drop),
};

/// Runs `show_chunks`.
async fn show(
    session: &Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Vec<String>, Error> {
    let table = hypertable(session, frame, arguments, "relation")?;
    let chunks = chosen(session, frame, &table, arguments)?;
    Ok(names(&table, &chunks))
}

/// Runs `drop_chunks`.
async fn drop(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<Vec<String>, Error> {
    let table = hypertable(session, frame, arguments, "relation")?;
    let bounds = ["older_than", "newer_than", "created_before", "created_after"];
    if bounds.iter().all(|bound| arguments.get(bound).is_none()) {
        return Err(Error::of("22023", "invalid time range for dropping chunks")
            .with_hint("At least one of older_than, newer_than, created_before and created_after must be given."));
    }
    // A migration may replace the chunks during the first wait, and their writers may add some during the second.
    session.locks.lock_for_write(table.id).await?;
    let unlocked = session.frame().await?;
    let ids: Vec<_> =
        chosen(session, &unlocked, &table, arguments)?.iter().map(|chunk| chunk.id).collect();
    Box::pin(session.lock_chunks(table.id, &ids)).await?;
    let frame = &session.frame().await?;
    let chunks = chosen(session, frame, &table, arguments)?;
    if chunks.is_empty() {
        return Ok(names(&table, &[]));
    }
    let call = ChunkDrop {
        table: table.id,
        chunks: chunks.iter().map(|chunk| chunk.id).collect(),
        force: arguments.flag("force")?,
        drops_oldest: arguments.get("older_than").is_some()
            && arguments.get("newer_than").is_none(),
    };
    let outcome = call.run(session, frame).await?;
    // A rebuilt catalog must know which history its continuous aggregates hold. Heartbeats bring that before the removal.
    if let Outcome::Dropped(dropped) = outcome
        && frame.snapshot.image.catalog.caggs_of(table.id).next().is_none()
    {
        tell_dropped(session, dropped);
    }
    Ok(names(&table, &chunks))
}

/// Asks all data nodes, in the background, to remove the files of dropped chunks. In a transaction block the chunks
/// exist until COMMIT; data nodes then learn of the removal with their next heartbeat.
pub(crate) fn tell_dropped(session: &Session, chunks: Vec<ChunkId>) {
    if session.engine.staged.is_some() {
        return;
    }
    let Some(cluster) = session.engine.catalog.cluster() else { return };
    let image = session.engine.catalog.image();
    let nodes: Vec<(NodeId, String)> =
        image.catalog.data_nodes().map(|node| (node.id(), node.rpc.clone())).collect();
    let channels = session.engine.channels.clone();
    tokio::spawn(async move {
        for (node, address) in nodes {
            let request = DropChunksRequest {
                cluster: cluster.0.to_vec().into(),
                chunks: chunks.iter().map(|chunk| chunk.0).collect(),
                csn: image.snapshot().0,
            };
            let Ok(mut client) = channels.linked_storage(&address) else { continue };
            match tokio::time::timeout(DROP_TIMEOUT, client.drop_chunks(request)).await {
                Ok(Ok(_)) => {}
                _ => {
                    tracing::debug!(
                        %node,
                        "data node did not confirm the removal of dropped chunks; it will remove them later"
                    )
                }
            }
        }
    });
}

/// Finds the hypertable that an argument names, or the store of such a continuous aggregate.
pub(super) fn hypertable(
    session: &Session,
    frame: &Frame,
    arguments: &Arguments,
    parameter: &str,
) -> Result<Arc<Table>, Error> {
    let relation = arguments.text(parameter)?;
    let relation =
        relation.ok_or_else(|| Error::of("22023", format_args!("{parameter} cannot be NULL")))?;
    let (schema, name) = frame.split_regclass(&relation)?;
    let path = &session.search_path();
    let table = find_with_chunks(&frame.snapshot.image, schema.as_deref(), &name, path)?;
    match &table.kind {
        TableKind::Hypertable(_) => Ok(table),
        TableKind::Reference => {
            Err(Error::of("TS001", format_args!("table \"{}\" is not a hypertable", table.name)))
        }
    }
}

fn parts(table: &Table) -> Option<&Hypertable> {
    match &table.kind {
        TableKind::Hypertable(hypertable) => Some(hypertable),
        TableKind::Reference => None,
    }
}

/// Returns the names of chunks with their schemas, in the same order.
fn names(table: &Table, chunks: &[Chunk]) -> Vec<String> {
    let schema = parts(table).map_or("", |hypertable| hypertable.chunk_schema.as_str());
    chunks
        .iter()
        .map(|chunk| format!("{}.{}", quote_identifier(schema), quote_identifier(&chunk.name)))
        .collect()
}

/// Returns the chunks within the given bounds, oldest first.
fn chosen(
    session: &Session,
    frame: &Frame,
    table: &Table,
    arguments: &Arguments,
) -> Result<Vec<Chunk>, Error> {
    let by_time = ["older_than", "newer_than"].iter().any(|name| arguments.get(name).is_some());
    let by_age =
        ["created_before", "created_after"].iter().any(|name| arguments.get(name).is_some());
    if by_time && by_age {
        return Err(Error::of(
            "22023",
            "cannot specify older_than or newer_than together with created_before or created_after",
        ));
    }
    let time_column = parts(table)
        .and_then(|hypertable| hypertable.dimensions.first())
        .and_then(|dimension| table.columns.column(&dimension.column));
    let time_type = time_column.map(|column| column.column_type.without_precision());
    let time_type = time_type.unwrap_or(ColumnType::TimestampTz);
    let style = session.settings.text_style();
    let bound = |name: &str| {
        arguments.get(name).map(|value| point(name, value, time_type, style)).transpose()
    };
    let age = |name: &str| {
        let moment = |value| point(name, value, ColumnType::TimestampTz, style);
        arguments.get(name).map(moment).transpose()
    };
    let (older, newer) = (bound("older_than")?, bound("newer_than")?);
    let (before, after) = (age("created_before")?, age("created_after")?);
    if let (Some(older), Some(newer)) = (older, newer)
        && newer >= older
    {
        return Err(Error::of("22023", "invalid time range")
            .with_hint("The start of the time range must be before the end."));
    }
    let created =
        |chunk: &Chunk| i64::try_from(chunk.created_ms).unwrap_or(i64::MAX).saturating_mul(1000);
    let mut chunks: Vec<Chunk> = frame
        .snapshot
        .image
        .catalog
        .chunks_of(table.id)
        .filter(|chunk| {
            let slice = chunk.slices.first().copied().unwrap_or(TimeRange::ALL);
            older.is_none_or(|older| slice.end() <= older)
                && newer.is_none_or(|newer| slice.start() >= newer)
                && before.is_none_or(|before| created(chunk) < before)
                && after.is_none_or(|after| created(chunk) >= after)
        })
        .cloned()
        .collect();
    chunks.sort_by_key(|chunk| (chunk.slices.first().map(TimeRange::start), chunk.id));
    Ok(chunks)
}

/// Converts a bound to a point of a time dimension with this column type. As in TimescaleDB, a text is read as a value of
/// the column's type, and an interval counts back from now: from the session's local time if the column has no time zone.
pub(super) fn point(
    name: &str,
    value: &ScalarValue,
    column_type: ColumnType,
    style: TextStyle,
) -> Result<i64, Error> {
    if column_type == ColumnType::Uuid {
        return match value.try_as_str().flatten().and_then(UuidTime::of_text) {
            Some(time) => Ok(time.start),
            None => point(name, value, ColumnType::TimestampTz, style),
        };
    }
    let bad = || {
        let found = match value.data_type() {
            DataType::Interval(_) => "interval".to_owned(),
            other => ColumnType::from_arrow(&other)
                .map_or_else(|| other.to_string(), |named| named.to_string()),
        };
        Error::of("22023", format_args!("invalid time argument type \"{found}\" for {name}"))
            .with_hint(
                "Use a value of the type of the time column, or an interval if it is not an integer.",
            )
    };
    if column_type.integer() {
        return match value.cast_to(&DataType::Int64) {
            Ok(ScalarValue::Int64(Some(point))) if value.data_type().is_integer() => Ok(point),
            _ => Err(bad()),
        };
    }
    let now = || chrono::Utc::now().timestamp_micros();
    let moment = match value {
        ScalarValue::IntervalMonthDayNano(Some(span)) => {
            return ago(*span, column_type, style.zone, now());
        }
        ScalarValue::Utf8(Some(_)) => assigned(value, column_type, style).or_else(|_| {
            let wanted = DataType::Interval(arrow::datatypes::IntervalUnit::MonthDayNano);
            value.cast_to(&wanted).map_err(|_| bad())
        })?,
        _ => assigned(value, column_type, style).map_err(|_| bad())?,
    };
    match moment {
        ScalarValue::TimestampMicrosecond(Some(micros), _) => Ok(micros),
        ScalarValue::Date32(Some(days)) => Ok(i64::from(days).saturating_mul(DAY_MICROS)),
        ScalarValue::IntervalMonthDayNano(Some(span)) => ago(span, column_type, style.zone, now()),
        _ => Err(bad()),
    }
}

/// Returns the moment that lies this far before `now`. Months and days are those of the session's calendar. For a column
/// without a time zone, the moment is a local time.
fn ago(
    span: IntervalMonthDayNano,
    column_type: ColumnType,
    zone: Zone,
    now: i64,
) -> Result<i64, Error> {
    let back = Interval::from(span).negated()?;
    if column_type == ColumnType::TimestampTz {
        return Ok(back.added_to_instant(now, &mut OffsetCursor::new(zone))?);
    }
    let local = now + i64::from(zone.offset_at(now)) * SECOND_MICROS;
    let moment = back.added_to_timestamp(local)?;
    Ok(match column_type {
        ColumnType::Date => moment.div_euclid(DAY_MICROS) * DAY_MICROS,
        _ => moment,
    })
}

/// Converts a value to this type, with the rules for assigning to a column.
fn assigned(
    value: &ScalarValue,
    wanted: ColumnType,
    style: TextStyle,
) -> Result<ScalarValue, Error> {
    let column = Column::new("time", wanted);
    let array = assign(&value.to_array()?, &column, style)?;
    Ok(ScalarValue::try_from_array(&array, 0)?)
}

#[cfg(test)]
mod tests {
    use hypertide_sql::pg_types::datetime_parse::{parse_timestamp, parse_timestamptz};

    use super::*;

    #[test]
    fn intervals_count_back_in_the_session_s_calendar() {
        let zone = Zone::parse("America/New_York").unwrap();
        let now = parse_timestamptz("2026-03-09 00:30-04", zone).unwrap();
        let day = IntervalMonthDayNano::new(0, 1, 0);
        let hours = IntervalMonthDayNano::new(0, 0, 24 * 3_600_000_000_000);
        // The clocks went forward in the night before.
        for (span, instant, local) in [
            (day, "2026-03-08 00:30-05", "2026-03-08 00:30"),
            (hours, "2026-03-07 23:30-05", "2026-03-08 00:30"),
        ] {
            let instant = parse_timestamptz(instant, zone).unwrap();
            assert_eq!(ago(span, ColumnType::TimestampTz, zone, now).unwrap(), instant);
            let local = parse_timestamp(local, zone).unwrap();
            assert_eq!(ago(span, ColumnType::Timestamp, zone, now).unwrap(), local);
            let midnight = local.div_euclid(DAY_MICROS) * DAY_MICROS;
            assert_eq!(ago(span, ColumnType::Date, zone, now).unwrap(), midnight);
        }
    }

    /// Such a bound once counted as now, so that `drop_chunks` would have dropped everything.
    #[test]
    fn an_interval_beyond_the_calendar_is_refused() {
        for span in [(i32::MAX, 0, 0), (0, i32::MAX, 0)] {
            let (months, days, nanos) = span;
            let span = IntervalMonthDayNano::new(months, days, nanos);
            for column in [ColumnType::TimestampTz, ColumnType::Timestamp, ColumnType::Date] {
                assert_eq!(ago(span, column, Zone::UTC, 0).unwrap_err().state.0, "22008");
            }
        }
    }
}
