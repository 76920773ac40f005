//! The clauses of policies and views that the parser reads and the catalog stores.

use serde::{Deserialize, Serialize};

/// The statements to which a policy applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum PolicyCommand {
    /// All of them.
    All,
    /// Those that read values.
    Select,
    /// INSERT and COPY FROM.
    Insert,
    /// UPDATE, and locks of rows.
    Update,
    /// DELETE.
    Delete,
}

/// An action of ALTER TABLE that decides who obeys the policies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum SecuritySwitch {
    /// ENABLE or DISABLE.
    Enable(bool),
    /// FORCE or NO FORCE.
    Force(bool),
}

/// An option of a view that is on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum ViewOption {
    /// The functions of a reader get no row that the view hides.
    Barrier,
    /// The view reads its sources with the rights of the current user.
    Invoker,
}

impl PolicyCommand {
    /// All values.
    pub const ALL: [Self; 5] = [Self::All, Self::Select, Self::Insert, Self::Update, Self::Delete];

    /// Returns the key word.
    #[must_use]
    pub const fn word(self) -> &'static str {
        match self {
            Self::All => "ALL",
            Self::Select => "SELECT",
            Self::Insert => "INSERT",
            Self::Update => "UPDATE",
            Self::Delete => "DELETE",
        }
    }
}

impl SecuritySwitch {
    /// All values.
    pub const ALL: [Self; 4] =
        [Self::Enable(true), Self::Enable(false), Self::Force(true), Self::Force(false)];

    /// Returns the words of the action.
    #[must_use]
    pub const fn action(self) -> &'static str {
        match self {
            Self::Enable(true) => "ENABLE ROW LEVEL SECURITY",
            Self::Enable(false) => "DISABLE ROW LEVEL SECURITY",
            Self::Force(true) => "FORCE ROW LEVEL SECURITY",
            Self::Force(false) => "NO FORCE ROW LEVEL SECURITY",
        }
    }
}

impl ViewOption {
    /// All values.
    pub const ALL: [Self; 2] = [Self::Barrier, Self::Invoker];

    /// Returns the name in SQL.
    #[must_use]
    pub const fn name(self) -> &'static str {
        match self {
            Self::Barrier => "security_barrier",
            Self::Invoker => "security_invoker",
        }
    }
}
