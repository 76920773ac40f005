//! Integration tests of the catalog service, in one binary: each further one would compile and link the harness again.

mod archive_model;
mod barrier_model;
mod cluster;
mod enroll;
mod foreign_key_model;
mod harness;
mod idle_storage;
mod lock_expiry;
mod lock_model;
mod membership;
mod model;
mod model_catalog;
mod part_lock_model;
mod restarted_leader;
mod sealing_model;
mod sim;
mod versions;
