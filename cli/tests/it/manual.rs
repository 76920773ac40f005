//! Tests the manual: its links, its index, and its examples in SQL.

mod examples;
mod links;
