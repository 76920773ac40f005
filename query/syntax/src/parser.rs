//! Parser of SQL text.
//!
//! A text is split into statements ([`split()`]), and each is parsed ([`parse`]). SET, SHOW, COPY, DISCARD, storage
//! parameters, views, sequences, comments and statements about roles have parsers of their own, since sqlparser does not
//! support them or differs from PostgreSQL. A statement is also refused here if it is too large, and if it calls an
//! administrative function where that might not run exactly as often as the statement says.

mod call_places;
pub mod copy;
pub mod definition;
pub mod limits;
pub mod locking_clause;
mod names;
mod parsed_size;
pub mod plpgsql;
pub mod role;
pub mod set;
mod shape_literals;
pub mod split;
mod statement;
mod syntax;
pub mod table_options;
mod tokens;
pub mod tree_walk;
pub mod value_list;

pub use call_places::{HasEffects, check_call_places};
pub use names::{fold, parse_name, regclass, table_name};
pub use parsed_size::ParsedSize;
pub use shape_literals::{LiteralReach, ShapeLiterals, array_in_list, without_outer_comments};
pub use split::{split, token_end};
pub use statement::{
    DropRelations, DroppedKind, PrepareStatement, Statement,
    current_row::{current_of, cursor_in, plain_table},
    cursor::{CursorOptions, CursorStatement, FetchDirection},
    explain::{ExplainFormat, ExplainOptions, explained_change},
    parse::{one_statement, parse, parse_expression, select_in, select_of, unsupported_statement},
    properties::{CheckedAt, StatementEffect, StatementProperties},
    row_change::{RowChange, change_in, changed_table, first_change},
};
pub use syntax::{ASOF_MARK, backslash_literals::mark_escapes, lex, parser};
pub use tokens::byte_position;
