//! Access control lists as in PostgreSQL: sets of privileges, and the items that grant them.

use std::{
    fmt::{self, Write as _},
    ops::{BitAnd, BitOr, Sub},
    str::FromStr,
};

use serde::{Deserialize, Serialize};

/// The grantee that stands for all roles. No role can have this name.
pub const PUBLIC: &str = "public";

/// Letter and name of each privilege, in the order of their bits. The bits are stored.
const PRIVILEGES: [(char, &str); 14] = [
    ('a', "INSERT"),
    ('r', "SELECT"),
    ('w', "UPDATE"),
    ('d', "DELETE"),
    ('D', "TRUNCATE"),
    ('x', "REFERENCES"),
    ('t', "TRIGGER"),
    ('X', "EXECUTE"),
    ('U', "USAGE"),
    ('C', "CREATE"),
    ('T', "TEMPORARY"),
    ('c', "CONNECT"),
    ('s', "SET"),
    ('A', "ALTER SYSTEM"),
];

/// A set of privileges.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct AclMode(u16);

#[expect(missing_docs, reason = "the names are those of SQL")]
impl AclMode {
    pub const NONE: Self = Self(0);
    pub const INSERT: Self = Self(1);
    pub const SELECT: Self = Self(1 << 1);
    pub const UPDATE: Self = Self(1 << 2);
    pub const DELETE: Self = Self(1 << 3);
    pub const TRUNCATE: Self = Self(1 << 4);
    pub const REFERENCES: Self = Self(1 << 5);
    pub const TRIGGER: Self = Self(1 << 6);
    pub const EXECUTE: Self = Self(1 << 7);
    pub const USAGE: Self = Self(1 << 8);
    pub const CREATE: Self = Self(1 << 9);
    pub const TEMPORARY: Self = Self(1 << 10);
    pub const CONNECT: Self = Self(1 << 11);
    pub const SET: Self = Self(1 << 12);
    pub const ALTER_SYSTEM: Self = Self(1 << 13);
}

impl AclMode {
    /// Returns the privilege with this name in any case.
    #[must_use]
    pub fn named(name: &str) -> Option<Self> {
        let name = if name.eq_ignore_ascii_case("temp") { "TEMPORARY" } else { name };
        PRIVILEGES
            .iter()
            .position(|(_, known)| known.eq_ignore_ascii_case(name))
            .map(|bit| Self(1 << bit))
    }

    /// Returns the single privileges of the set.
    pub fn iter(self) -> impl Iterator<Item = Self> {
        (0..PRIVILEGES.len()).map(|bit| Self(1 << bit)).filter(move |one| self.intersects(*one))
    }

    /// Returns true if the set has no privilege.
    #[must_use]
    pub const fn is_empty(self) -> bool {
        self.0 == 0
    }

    /// Returns true if the sets have a privilege in common.
    #[must_use]
    pub const fn intersects(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    fn entries(self) -> impl Iterator<Item = (char, &'static str)> {
        (0..)
            .zip(PRIVILEGES)
            .filter(move |(bit, _)| self.0 >> bit & 1 == 1u16)
            .map(|(_, entry): (u16, _)| entry)
    }
}

impl BitOr for AclMode {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        Self(self.0 | other.0)
    }
}

impl BitAnd for AclMode {
    type Output = Self;

    fn bitand(self, other: Self) -> Self {
        Self(self.0 & other.0)
    }
}

impl Sub for AclMode {
    type Output = Self;

    fn sub(self, other: Self) -> Self {
        Self(self.0 & !other.0)
    }
}

impl FromIterator<Self> for AclMode {
    fn from_iter<I: IntoIterator<Item = Self>>(sets: I) -> Self {
        sets.into_iter().fold(Self::NONE, BitOr::bitor)
    }
}

/// Writes the names as GRANT takes them.
impl fmt::Display for AclMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.entries().map(|(_, name)| name).collect::<Vec<_>>().join(", "))
    }
}

/// A kind of object that has an access control list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum AclKind {
    /// A table or a view of any kind.
    Table,
    /// A sequence.
    Sequence,
    /// A schema.
    Schema,
    /// A database.
    Database,
    /// A function or a procedure.
    Routine,
}

impl AclKind {
    /// Returns the word for the kind in GRANT.
    #[must_use]
    pub const fn keyword(self) -> &'static str {
        match self {
            Self::Table => "TABLE",
            Self::Sequence => "SEQUENCE",
            Self::Schema => "SCHEMA",
            Self::Database => "DATABASE",
            Self::Routine => "ROUTINE",
        }
    }

    /// Returns the privileges for which ALL stands.
    #[must_use]
    pub fn all_privileges(self) -> AclMode {
        use AclMode as Mode;
        match self {
            Self::Table => {
                Mode::INSERT
                    | Mode::SELECT
                    | Mode::UPDATE
                    | Mode::DELETE
                    | Mode::TRUNCATE
                    | Mode::REFERENCES
                    | Mode::TRIGGER
            }
            Self::Sequence => Mode::SELECT | Mode::UPDATE | Mode::USAGE,
            Self::Schema => Mode::USAGE | Mode::CREATE,
            Self::Database => Mode::CREATE | Mode::TEMPORARY | Mode::CONNECT,
            Self::Routine => Mode::EXECUTE,
        }
    }

    /// Returns the list of an object on which nothing was granted or revoked.
    #[must_use]
    pub fn default_acl(self, owner: &str) -> Vec<AclItem> {
        let own = AclItem::new(owner, owner, self.all_privileges());
        match self {
            Self::Table | Self::Sequence | Self::Schema => vec![own],
            Self::Routine => vec![AclItem::new(PUBLIC, owner, AclMode::EXECUTE), own],
            Self::Database => {
                vec![AclItem::new(PUBLIC, owner, AclMode::TEMPORARY | AclMode::CONNECT), own]
            }
        }
    }
}

/// The privileges that one role has granted to another. Its text is that of an `aclitem`, such as `ann=r*w/bob`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct AclItem {
    /// Name of the role that has the privileges, or [`PUBLIC`].
    pub grantee: String,
    /// Name of the role that granted them.
    pub grantor: String,
    /// The privileges.
    pub privileges: AclMode,
    /// The privileges that the grantee may pass on.
    pub options: AclMode,
}

impl AclItem {
    /// Creates an item without grant options.
    #[must_use]
    pub fn new(grantee: &str, grantor: &str, privileges: AclMode) -> Self {
        Self {
            grantee: grantee.to_owned(),
            grantor: grantor.to_owned(),
            privileges,
            options: AclMode::NONE,
        }
    }
}

impl fmt::Display for AclItem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.grantee != PUBLIC {
            write_name(f, &self.grantee)?;
        }
        f.write_char('=')?;
        for (privilege, (letter, _)) in self.privileges.iter().zip(self.privileges.entries()) {
            f.write_char(letter)?;
            f.write_str(if self.options.intersects(privilege) { "*" } else { "" })?;
        }
        f.write_char('/')?;
        write_name(f, &self.grantor)
    }
}

/// A text that is no `aclitem`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct InvalidAclItem;

impl FromStr for AclItem {
    type Err = InvalidAclItem;

    fn from_str(text: &str) -> Result<Self, InvalidAclItem> {
        let (grantee, rest) = split_name(text.trim())?;
        let (letters, rest) =
            rest.strip_prefix('=').and_then(|rest| rest.split_once('/')).ok_or(InvalidAclItem)?;
        let (grantor, rest) = split_name(rest)?;
        if grantor.is_empty() || !rest.is_empty() {
            return Err(InvalidAclItem);
        }
        let mut item =
            Self::new(if grantee.is_empty() { PUBLIC } else { &grantee }, &grantor, AclMode::NONE);
        let mut letters = letters.chars().peekable();
        while let Some(letter) = letters.next() {
            let bit =
                PRIVILEGES.iter().position(|(known, _)| *known == letter).ok_or(InvalidAclItem)?;
            item.privileges.0 |= 1 << bit;
            item.options.0 |= u16::from(letters.next_if_eq(&'*').is_some()) << bit;
        }
        Ok(item)
    }
}

const fn is_plain(letter: char) -> bool {
    letter.is_ascii_alphanumeric() || letter == '_'
}

fn write_name(f: &mut fmt::Formatter<'_>, name: &str) -> fmt::Result {
    match name.chars().all(is_plain) {
        true => f.write_str(name),
        false => write!(f, "\"{}\"", name.replace('"', "\"\"")),
    }
}

/// Returns the name at the start of a text, and the rest.
fn split_name(text: &str) -> Result<(String, &str), InvalidAclItem> {
    if !text.starts_with('"') {
        let (name, rest) =
            text.split_at(text.find(|letter| !is_plain(letter)).unwrap_or(text.len()));
        return Ok((name.to_owned(), rest));
    }
    let mut parts = Vec::new();
    let mut rest = text;
    while let Some(quoted) = rest.strip_prefix('"') {
        let (part, after) = quoted.split_once('"').ok_or(InvalidAclItem)?;
        parts.push(part);
        rest = after;
    }
    Ok((parts.join("\""), rest))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn items_come_back_from_their_texts() {
        for text in ["=Tc/ann", "Bob=a*rw*dDxt/ann", r#""a=""b/"=U/"c d""#] {
            assert_eq!(text.parse::<AclItem>().unwrap().to_string(), text);
        }
        for text in ["", "ann", "ann=r", "ann=q/bob", "ann=*/bob", "\"ann=r/bob", "ann=r/bob x"] {
            assert_eq!(text.parse::<AclItem>(), Err(InvalidAclItem), "{text}");
        }
    }
}
