//! Chunks, and the rules by which their sets of replicas change.

pub(super) mod boxes;
pub(super) mod bucket;
pub(super) mod chunk;
pub(super) mod chunk_pin;
pub(super) mod loss;
pub(super) mod order;
pub(super) mod replica;
pub(super) mod standing;
