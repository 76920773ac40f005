//! Values of PostgreSQL's types: text and binary forms, calendar, time zones, and the catalog of types, casts, operators
//! and functions.

pub mod array_literal;
pub mod binary;
pub mod bit_string;
pub mod boolean;
pub mod calendar;
pub mod catalog;
pub mod composite;
pub mod datetime_parse;
pub mod encoding;
pub(crate) mod fast_parse;
pub mod interval;
pub mod json;
pub mod nan;
pub mod numeric;
pub mod pg_type;
pub mod range;
pub mod record;
pub mod stored_form;
pub mod summary;
pub mod text_input;
pub mod text_output;
mod text_style;
pub mod time_zone;
pub mod type_names;
pub mod uuid_v7;
