//! SQL statements on real processes: recorded answers of PostgreSQL, random queries, and mutated statements.

mod answer;
mod fuzz;
mod grammar;
mod progress;
mod random_queries;
mod recorded;
