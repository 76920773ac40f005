//! Causes of a refused login, for all protocols.

use std::{error::Error as _, fmt};

use tokio_postgres::error::SqlState;

use crate::flight::sqlstate;

/// The cause of a refused login.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LoginRefusal {
    /// The server asks for a password, and the client has none.
    MissingPassword,
    /// The password is wrong, or the role unknown.
    WrongPassword,
    /// The role or this kind of connection is not permitted.
    Authorization,
}

impl LoginRefusal {
    /// Returns the cause of an error; `None` if it is no refusal.
    pub fn of(error: &anyhow::Error) -> Option<Self> {
        if let Some(refusal) = error.downcast_ref::<Self>() {
            return Some(*refusal);
        }
        match error.downcast_ref::<tokio_postgres::Error>() {
            Some(own) => Self::of_postgres(own),
            None => Self::of_state(&SqlState::from_code(&sqlstate(error)?)),
        }
    }

    /// Like [`Self::of`], for an error of tokio-postgres.
    pub fn of_postgres(error: &tokio_postgres::Error) -> Option<Self> {
        // This error has neither a code nor a public kind.
        match error.source().is_some_and(|cause| cause.to_string() == "password missing") {
            true => Some(Self::MissingPassword),
            false => Self::of_state(error.code()?),
        }
    }

    fn of_state(state: &SqlState) -> Option<Self> {
        match *state {
            SqlState::INVALID_PASSWORD => Some(Self::WrongPassword),
            SqlState::INVALID_AUTHORIZATION_SPECIFICATION => Some(Self::Authorization),
            _ => None,
        }
    }
}

impl fmt::Display for LoginRefusal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::MissingPassword => "the server asks for a password",
            Self::WrongPassword => "the password is wrong",
            Self::Authorization => "the login is not permitted",
        })
    }
}
