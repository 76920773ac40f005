//! Patterns: LIKE, SIMILAR TO and regular expressions.

mod compiled;
mod like_pattern;
mod regex;
mod regex_functions;
mod similar_pattern;

pub use self::regex::regex_prefix;
pub(super) use self::{
    like_pattern::FUNCTIONS as LIKE_FUNCTIONS, regex_functions::FUNCTIONS as REGEX_FUNCTIONS,
    similar_pattern::FUNCTIONS as SIMILAR_FUNCTIONS,
};
