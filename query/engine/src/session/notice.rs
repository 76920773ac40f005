//! Messages to the client beside the result of a statement.

use hypertide_runtime::SqlState;

/// A message sent beside the result.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// `NOTICE` or `WARNING`.
    pub severity: &'static str,
    /// SQLSTATE.
    pub state: SqlState,
    /// Primary message.
    pub message: String,
    /// Optional second sentence with more facts.
    pub detail: Option<String>,
    /// Advice for the user.
    pub hint: Option<String>,
}
