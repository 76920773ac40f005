//! The function `close_buckets`.

use hypertide_runtime::{Error, access::Right};
use hypertide_sql::quoting::{qualified, quoted};
use hypertide_system_catalog::typed_row::{cell_types::Int8, signed};

use super::{find_cagg, invalid_value};
use crate::{
    Session,
    admin::{
        chunks::point,
        descriptor::{
            AdminFunction, FunctionEffect,
            parameters::{Arguments, ParameterType as Type, optional, required},
            result_shape::OneValue,
            returning,
        },
    },
    caggs::history::{FinalRows, close_buckets},
    session::Frame,
};

pub(in crate::admin) const CLOSE_BUCKETS: AdminFunction = AdminFunction {
    name: "close_buckets",
    summary: "Makes a range of buckets of a continuous aggregate show the rows of a table from now on.",
    parameters: &[
        required("continuous_aggregate", Type::Regclass),
        required("final_rows", Type::Regclass),
        optional("first_bucket", Type::Any),
        optional("last_bucket", Type::Any),
    ],
    right: Right::Own,
    effect: FunctionEffect::Writes,
    body: returning!(OneValue<Int8>, run),
};

async fn run(session: &mut Session, frame: &Frame, arguments: &Arguments) -> Result<i64, Error> {
    let (found, store) = find_cagg(frame, arguments, "continuous_aggregate")?;
    let given =
        arguments.text("final_rows")?.ok_or_else(|| invalid_value("final_rows cannot be NULL"))?;
    let (schema, name) = frame.split_regclass(&given)?;
    let bucket = store.columns.columns.first().expect("a store begins with the bucket");
    let bound = |name: &'static str| {
        arguments
            .get(name)
            .map(|value| point(name, value, bucket.column_type, frame.text_style()))
            .transpose()
    };
    let rows = FinalRows {
        relation: schema.map_or_else(|| quoted(&name), |schema| qualified(&schema, &name)),
        first: bound("first_bucket")?,
        last: bound("last_bucket")?,
    };
    Ok(signed(Box::pin(close_buckets(session, found.view.id, store.id, rows)).await?))
}
