//! The procedure `refresh_continuous_aggregate`.

use hypertide_meta::catalog::Table;
use hypertide_proto::time::TimeRange;
use hypertide_runtime::{Error, access::Right};
use hypertide_sql::parser::regclass;
use serde::Deserialize;

use super::{
    chunks::point,
    descriptor::{
        AdminFunction, FunctionEffect,
        parameters::{Arguments, ParameterType as Type, flag, optional, required},
        result_shape::EmptyText,
        returning,
    },
};
use crate::{
    Session,
    caggs::{RefreshRequest, WindowRounding, refresh},
    session::{Frame, resolve_table::relation_named},
};

const INVALID_PARAMETER_VALUE: &str = "22023";

pub(super) const REFRESH_CONTINUOUS_AGGREGATE: AdminFunction = AdminFunction {
    name: "refresh_continuous_aggregate",
    summary: "Brings the stored buckets of a continuous aggregate up to date within a window.",
    parameters: &[
        required("continuous_aggregate", Type::Regclass),
        required("window_start", Type::Any),
        required("window_end", Type::Any),
        flag("force", false),
        optional("options", Type::Jsonb),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, run),
};

/// The argument `options`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields, expecting = "an object")]
struct RefreshOptions {
    buckets_per_batch: Option<u32>,
    max_batches_per_execution: Option<u32>,
    refresh_newest_first: Option<bool>,
}

async fn run(session: &mut Session, frame: &Frame, arguments: &Arguments) -> Result<(), Error> {
    // The folds would not see what earlier statements of the same message have changed.
    if session.block.is_explicit()
        || frame.snapshot.own.is_some()
        || session.engine.has_staged_ddl()
    {
        return Err(Error::of(
            "25001",
            "refresh_continuous_aggregate() cannot run inside a transaction block",
        ));
    }
    let name = arguments.text("continuous_aggregate")?;
    let (schema, name) = regclass(
        &name.ok_or_else(|| Error::of(INVALID_PARAMETER_VALUE, "invalid continuous aggregate"))?,
    )?;
    let image = &frame.snapshot.image;
    let relation = relation_named(image, schema.as_deref(), &name, &frame.path)?;
    let found = image.catalog.cagg(relation.id());
    let found = found.ok_or_else(|| {
        Error::of(
            INVALID_PARAMETER_VALUE,
            format_args!("relation \"{name}\" is not a continuous aggregate"),
        )
    })?;
    let store =
        image.catalog.table(found.cagg.store).expect("a continuous aggregate has its store");
    let options = arguments.text("options")?;
    let options: RefreshOptions = serde_json::from_str(options.as_deref().unwrap_or("{}"))
        .map_err(|error| {
            Error::of(INVALID_PARAMETER_VALUE, "invalid options for the refresh").with_detail(error)
        })?;
    let request = RefreshRequest {
        window: read_window(frame, store, arguments)?,
        rounding: WindowRounding::Inward,
        force: arguments.flag("force")?,
        buckets_per_batch: options.buckets_per_batch,
        batches_max: options.max_batches_per_execution,
        newest_first: options.refresh_newest_first.unwrap_or(true),
        precedes_drop: false,
    };
    if !refresh(session, relation.id(), &request).await?.changed {
        session.notice(
            "NOTICE",
            "00000",
            format!("continuous aggregate \"{name}\" is already up-to-date"),
        );
    }
    Ok(())
}

fn read_window(frame: &Frame, store: &Table, arguments: &Arguments) -> Result<TimeRange, Error> {
    let bucket = store.columns.columns.first().expect("a store begins with the bucket");
    let bound = |name, open| {
        arguments
            .get(name)
            .map_or(Ok(open), |value| point(name, value, bucket.column_type, frame.text_style()))
    };
    TimeRange::new(bound("window_start", i64::MIN)?, bound("window_end", i64::MAX)?).ok_or_else(
        || {
            Error::of(INVALID_PARAMETER_VALUE, "invalid refresh window")
                .with_hint("The start of the window must be before its end.")
        },
    )
}
