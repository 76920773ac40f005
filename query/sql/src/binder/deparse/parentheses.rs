//! PostgreSQL's rules for parentheses. Each operation has its own, except in a pretty text, where its place decides.

use std::fmt;

use super::TextPrinter;

/// The outermost part of an expression.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ExpressionShape {
    /// A name, a constant, or a form that ends by itself, such as CASE.
    Atom,
    Call,
    /// A form with the look of a call, such as COALESCE.
    LikeCall,
    /// A cast that a function computes.
    CastByCall,
    /// An operator, with its priority if it is arithmetic.
    Operator(Option<u8>),
    /// IS, or a subquery.
    Test,
    Not,
    And,
    Or,
    /// A form that always gets parentheses as an operand, such as `= ANY`.
    Other,
}

/// The text of an expression.
pub(super) struct ExpressionText {
    pub(super) text: String,
    pub(super) shape: ExpressionShape,
}

impl fmt::Display for ExpressionText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl ExpressionShape {
    pub(super) fn of_operator(name: &str) -> Self {
        Self::Operator(match name {
            "+" | "-" => Some(1),
            "*" | "/" | "%" => Some(2),
            _ => None,
        })
    }

    pub(super) const fn with(self, text: String) -> ExpressionText {
        ExpressionText { text, shape: self }
    }

    /// Returns true if it needs no parentheses as the first or a later operand of `outer`.
    pub(super) const fn is_clear_in(self, outer: Self, is_first: bool) -> bool {
        match (self, outer) {
            (Self::Atom | Self::Call | Self::LikeCall | Self::CastByCall, _)
            | (Self::Operator(_) | Self::Test, Self::Not | Self::And | Self::Or)
            | (Self::Not | Self::And, Self::And | Self::Or)
            | (Self::Or, Self::Or) => true,
            (Self::Operator(Some(inner)), Self::Operator(Some(outer))) => {
                inner > outer || (inner == outer && is_first)
            }
            _ => false,
        }
    }
}

impl TextPrinter<'_> {
    /// Returns the text of an operation.
    pub(super) fn operation(&self, shape: ExpressionShape, text: String) -> ExpressionText {
        shape.with(self.unless_pretty(text))
    }

    /// Returns the text of the first or a later operand of `outer`.
    pub(super) fn operand(
        &self,
        inner: ExpressionText,
        outer: ExpressionShape,
        is_first: bool,
    ) -> String {
        match self.is_pretty && !inner.shape.is_clear_in(outer, is_first) {
            true => format!("({inner})"),
            false => inner.text,
        }
    }

    /// Adds the parentheses that only a pretty text lacks.
    pub(super) fn unless_pretty(&self, text: String) -> String {
        if self.is_pretty { text } else { format!("({text})") }
    }
}
