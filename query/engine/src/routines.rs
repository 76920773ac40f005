//! Runs functions, procedures, DO blocks and trigger functions at the access node.
//!
//! ```text
//! DO, CALL, job, trigger --entry_points--+
//!                                        +--> interpreter --nested_statement--> run
//! plan of a statement ----plan_calls-----+
//! ```
//!
//! The statements of a body run like those of a client, in the transaction block of the calling session. A call outside a block
//! opens an implicit one. A block with EXCEPTION is a savepoint in it.

pub(crate) mod effects;
mod entry_points;
mod interpreter;
mod nested_statement;
pub(crate) mod plan_calls;
mod support_check;
mod trigger_call;

pub(crate) use trigger_call::{BatchValidity, TriggerFacts};
