//! System tests: real processes of the binary, and real clients. They form one program, which compiles the harness once.

#![allow(clippy::indexing_slicing, reason = "a test may fail by panicking")]

mod adopt;
mod backup;
mod changes;
mod cluster;
mod compression;
mod concurrent_sessions;
mod connecting;
mod crash;
mod databases;
mod disk_watchdog;
mod dumps;
mod enums_and_keys;
mod failover;
mod foreign_keys;
mod importing;
mod jobs;
mod large_transactions;
mod limits;
mod loading;
mod manual;
mod materialized_views;
mod metrics;
mod names;
mod operations;
mod package;
mod ports;
mod rebalancing;
mod rebuild;
mod refusals;
mod releases;
mod replaced_disks;
mod replication_factor;
mod revocation;
mod routines;
mod secure;
mod sequences;
mod shell;
mod slt;
mod statements;
mod terminal;
mod triggers;
mod weather;
mod wire;
mod write_paths;
