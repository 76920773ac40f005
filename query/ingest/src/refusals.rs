//! The errors of a whole body, and of single points in it.

use std::fmt::Display;

/// Number of causes that an answer names.
const CAUSES_MAX: usize = 100;
const CAUSE_BYTES_MAX: usize = 400;

/// The reason why nothing of a body is stored.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// It cannot be decoded, or a parameter is wrong.
    #[error("{0}")]
    Invalid(String),
    /// It exceeds a limit.
    #[error("{0}")]
    TooLarge(String),
    /// Its encoding or type is unknown.
    #[error("{0}")]
    Unsupported(String),
}

/// The points of a request that are not stored.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RefusedPoints {
    pub count: u64,
    /// The first causes, each with the number of its line, or 0 outside line protocol.
    pub causes: Vec<(u32, String)>,
}

impl RefusedPoints {
    /// Notes one cause for a number of points.
    pub fn add(&mut self, points: u64, line: u32, cause: impl Display) {
        self.count += points;
        if self.causes.len() < CAUSES_MAX {
            let mut cause = cause.to_string();
            cause.truncate(cause.floor_char_boundary(CAUSE_BYTES_MAX));
            self.causes.push((line, cause));
        }
    }

    pub fn extend(&mut self, other: Self) {
        self.count += other.count;
        self.causes.extend(other.causes);
        self.causes.sort_by_key(|own| own.0);
        self.causes.truncate(CAUSES_MAX);
    }

    /// Returns the causes as one text.
    pub fn describe(&self) -> String {
        let causes = self.causes.iter().map(|(line, cause)| match line {
            0 => cause.clone(),
            _ => format!("line {line}: {cause}"),
        });
        Vec::from_iter(causes).join("; ")
    }
}
