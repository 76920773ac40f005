//! Functions that make a hypertable and change its dimensions.

pub(crate) mod chunk_interval;
pub(crate) mod create_hypertable;
pub(super) mod dimension_builders;
pub(super) mod dimensions;
mod migrate_data;
mod time_function;
