//! Upkeep of continuous aggregates: their policies, and the folds that precede a drop of chunks.

pub(super) mod close_buckets;
mod folding_drop;
pub(super) mod policy_sets;
pub(super) mod refresh_policy;
pub(super) mod retention;

use hypertide_meta::catalog::{CaggView, Table};
use hypertide_runtime::Error;

pub(super) use self::{
    folding_drop::ChunkDrop,
    refresh_policy::{check_refresh_window, run_refresh_policy},
};
use super::descriptor::parameters::Arguments;
use crate::session::{Frame, resolve_table::relation_named};

const INVALID_PARAMETER_VALUE: &str = "22023";
const UNDEFINED_OBJECT: &str = "42704";

/// Functions that may change several jobs, or rows with the catalog, and so run in a transaction block.
pub(super) const COMPOUND_FUNCTIONS: [&str; 6] = [
    close_buckets::CLOSE_BUCKETS.name,
    refresh_policy::REMOVE_CONTINUOUS_AGGREGATE_POLICY.name,
    policy_sets::ADD_POLICIES.name,
    policy_sets::ALTER_POLICIES.name,
    policy_sets::REMOVE_POLICIES.name,
    policy_sets::REMOVE_ALL_POLICIES.name,
];

/// Finds the continuous aggregate that an argument names, and its store.
fn find_cagg<'a>(
    frame: &'a Frame,
    arguments: &Arguments,
    parameter: &str,
) -> Result<(CaggView<'a>, &'a Table), Error> {
    let given = arguments.text(parameter)?;
    let given = given.ok_or_else(|| invalid_value(format_args!("{parameter} cannot be NULL")))?;
    let (schema, name) = frame.split_regclass(&given)?;
    let image = &frame.snapshot.image;
    let found =
        image.catalog.cagg(relation_named(image, schema.as_deref(), &name, &frame.path)?.id());
    let found = found
        .ok_or_else(|| invalid_value(format_args!("\"{name}\" is not a continuous aggregate")))?;
    Ok((found, image.catalog.table(found.cagg.store).expect("a continuous aggregate has a store")))
}

fn invalid_value(message: impl std::fmt::Display) -> Error {
    Error::of(INVALID_PARAMETER_VALUE, message)
}
