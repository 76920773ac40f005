//! SQL statements on real processes: recorded answers of PostgreSQL, random queries, and mutated statements.

mod answer;
mod empty_tables;
mod fuzz;
mod grammar;
mod kept_plans;
mod progress;
mod random_queries;
mod recorded;
mod recorded_sessions;
mod time_zone_data;
