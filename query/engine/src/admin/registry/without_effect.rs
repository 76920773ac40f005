//! Functions of TimescaleDB that have no meaning here. They check their table or chunk, and give the reason in a notice.

use hypertide_runtime::{Error, SqlState, access::Right};
use hypertide_system_catalog::typed_row::{
    cell_types::{Bool, Int4, Jsonb, Name},
    signed, typed_row,
};

use crate::{
    Notice, Session,
    admin::{
        chunks::hypertable,
        descriptor::{
            AdminFunction, FunctionEffect,
            parameters::{Arguments, ParameterType as Type, flag, optional, required},
            result_shape::{EmptyText, OneRow, OneValue, ValueSet},
            returning,
        },
        move_chunk::chunk_of,
    },
    session::Frame,
};

pub(crate) const NO_TABLESPACES: &str =
    "There are no tablespaces; chunks are placed on data nodes.";
const NO_REORDERING: &str =
    "Chunks are not reordered by an index; segmentby and orderby give their order.";
const ALWAYS_SKIPPING: &str = "Scans always skip blocks by the ranges of their values.";
const NO_RESTORE_MODE: &str =
    "There is no restore mode; jobs keep running unless alter_job pauses them.";
const NO_TELEMETRY: &str = "There is no telemetry.";
const SUCCESSFUL_COMPLETION: &str = "00000";
const INVALID_PARAMETER_VALUE: &str = "22023";

pub(crate) const ATTACH_TABLESPACE: AdminFunction = AdminFunction {
    name: "attach_tablespace",
    summary: NO_TABLESPACES,
    parameters: &[
        required("tablespace", Type::Name),
        required("hypertable", Type::Regclass),
        flag("if_not_attached", false),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, skip_tablespaces, ()),
};

pub(crate) const DETACH_TABLESPACE: AdminFunction = AdminFunction {
    name: "detach_tablespace",
    summary: NO_TABLESPACES,
    parameters: &[
        required("tablespace", Type::Name),
        optional("hypertable", Type::Regclass),
        flag("if_attached", false),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Int4>, skip_tablespaces, 0),
};

pub(crate) const DETACH_TABLESPACES: AdminFunction = AdminFunction {
    name: "detach_tablespaces",
    summary: NO_TABLESPACES,
    parameters: &[required("hypertable", Type::Regclass)],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Int4>, skip_tablespaces, 0),
};

pub(crate) const SHOW_TABLESPACES: AdminFunction = AdminFunction {
    name: "show_tablespaces",
    summary: NO_TABLESPACES,
    parameters: &[required("hypertable", Type::Regclass)],
    right: Right::Any,
    effect: FunctionEffect::Reads,
    body: returning!(ValueSet<Name>, skip_tablespaces, Vec::new()),
};

pub(crate) const REORDER_CHUNK: AdminFunction = AdminFunction {
    name: "reorder_chunk",
    summary: NO_REORDERING,
    parameters: &[
        required("chunk", Type::Regclass),
        optional("index", Type::Regclass),
        flag("verbose", false),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, reorder_chunk),
};

pub(crate) const ADD_REORDER_POLICY: AdminFunction = AdminFunction {
    name: "add_reorder_policy",
    summary: NO_REORDERING,
    parameters: &[
        required("hypertable", Type::Regclass),
        required("index_name", Type::Name),
        flag("if_not_exists", false),
        optional("initial_start", Type::Timestamptz),
        optional("timezone", Type::Text),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Int4>, skip_reorder_policy, -1),
};

pub(crate) const REMOVE_REORDER_POLICY: AdminFunction = AdminFunction {
    name: "remove_reorder_policy",
    summary: NO_REORDERING,
    parameters: &[required("hypertable", Type::Regclass), flag("if_exists", false)],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(EmptyText, skip_reorder_policy, ()),
};

pub(crate) const ENABLE_CHUNK_SKIPPING: AdminFunction = AdminFunction {
    name: "enable_chunk_skipping",
    summary: ALWAYS_SKIPPING,
    parameters: &[
        required("hypertable", Type::Regclass),
        required("column_name", Type::Name),
        flag("if_not_exists", false),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(OneRow<EnabledSkippingRow>, enable_skipping),
};

pub(crate) const DISABLE_CHUNK_SKIPPING: AdminFunction = AdminFunction {
    name: "disable_chunk_skipping",
    summary: ALWAYS_SKIPPING,
    parameters: &[
        required("hypertable", Type::Regclass),
        required("column_name", Type::Name),
        flag("if_not_exists", false),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(OneRow<DisabledSkippingRow>, disable_skipping),
};

pub(crate) const TIMESCALEDB_PRE_RESTORE: AdminFunction = AdminFunction {
    name: "timescaledb_pre_restore",
    summary: NO_RESTORE_MODE,
    parameters: &[],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Bool>, skip_restore_mode),
};

pub(crate) const TIMESCALEDB_POST_RESTORE: AdminFunction = AdminFunction {
    name: "timescaledb_post_restore",
    summary: NO_RESTORE_MODE,
    parameters: &[],
    right: Right::Define,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Bool>, skip_restore_mode),
};

pub(crate) const GET_TELEMETRY_REPORT: AdminFunction = AdminFunction {
    name: "get_telemetry_report",
    summary: NO_TELEMETRY,
    parameters: &[],
    right: Right::Any,
    effect: FunctionEffect::Reads,
    body: returning!(OneValue<Jsonb>, telemetry_report),
};

typed_row! {
    /// Row of `enable_chunk_skipping`.
    struct EnabledSkippingRow {
        column_stats_id: Option<Int4> = None,
        enabled: Bool,
    }
}

typed_row! {
    /// Row of `disable_chunk_skipping`.
    struct DisabledSkippingRow {
        hypertable_id: Int4,
        column_name: Name,
        disabled: Bool = false,
    }
}

/// Tells the client that its call has no effect, and why.
pub(crate) fn report_no_effect(session: &mut Session, reason: &str) {
    session.notice_with(Notice {
        severity: "NOTICE",
        state: SqlState(SUCCESSFUL_COMPLETION),
        message: "this call has no effect in Hypertide".to_owned(),
        detail: Some(reason.to_owned()),
        hint: None,
    });
}

async fn skip_tablespaces<T>(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
    result: T,
) -> Result<T, Error> {
    if arguments.get("hypertable").is_some() {
        hypertable(session, frame, arguments, "hypertable")?;
    }
    report_no_effect(session, NO_TABLESPACES);
    Ok(result)
}

async fn reorder_chunk(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<(), Error> {
    chunk_of(frame, arguments)?;
    report_no_effect(session, NO_REORDERING);
    Ok(())
}

async fn skip_reorder_policy<T>(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
    result: T,
) -> Result<T, Error> {
    hypertable(session, frame, arguments, "hypertable")?;
    report_no_effect(session, NO_REORDERING);
    Ok(result)
}

async fn enable_skipping(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<EnabledSkippingRow, Error> {
    disable_skipping(session, frame, arguments).await.map(|_| EnabledSkippingRow { enabled: true })
}

async fn disable_skipping(
    session: &mut Session,
    frame: &Frame,
    arguments: &Arguments,
) -> Result<DisabledSkippingRow, Error> {
    let table = hypertable(session, frame, arguments, "hypertable")?;
    let column_name = arguments
        .text("column_name")?
        .ok_or_else(|| Error::of(INVALID_PARAMETER_VALUE, "column_name cannot be NULL"))?;
    table
        .columns
        .column(&column_name)
        .ok_or_else(|| Error::no_column(&column_name, &table.name))?;
    report_no_effect(session, ALWAYS_SKIPPING);
    Ok(DisabledSkippingRow { hypertable_id: signed(table.id.0), column_name })
}

async fn skip_restore_mode(
    session: &mut Session,
    _frame: &Frame,
    _arguments: &Arguments,
) -> Result<bool, Error> {
    report_no_effect(session, NO_RESTORE_MODE);
    Ok(true)
}

async fn telemetry_report(
    session: &mut Session,
    _frame: &Frame,
    _arguments: &Arguments,
) -> Result<String, Error> {
    report_no_effect(session, NO_TELEMETRY);
    Ok("{}".to_owned())
}
