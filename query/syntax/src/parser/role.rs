//! Parses statements about roles, their memberships, their settings, their objects and their privileges.
//!
//! No error of this parser repeats a quoted text, because it may be a password.

mod grant;
mod login_setting;
#[cfg(test)]
mod tests;

use std::{borrow::Cow, fmt, mem::discriminant};

use sqlparser::{parser::Parser, tokenizer::Token};

pub use self::{
    grant::{GrantMembership, GrantOnObjects, GrantTarget},
    login_setting::{LoginSetting, SettingAction},
};
use super::tokens::{unexpected, word};
use crate::Error;

/// Word before each password in a statement.
const PASSWORD: &str = "password";
/// Text in place of everything after that word.
const HIDDEN: &str = " <hidden>";
/// First words of these statements.
const VERBS: [&str; 6] = ["create", "alter", "drop", "grant", "revoke", "reassign"];
/// Words for a role after the verb.
const NOUNS: [&str; 3] = ["role", "user", "group"];

/// A statement about roles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleStatement {
    /// CREATE ROLE and CREATE USER.
    Create {
        /// Name of the new role.
        name: String,
        /// Attributes, each at most once.
        attributes: Vec<Attribute>,
        /// IN ROLE, ROLE and ADMIN.
        memberships: Vec<GrantMembership>,
        /// True to leave an existing role of that name as it is.
        if_not_exists: bool,
    },
    /// ALTER ROLE and ALTER USER.
    Alter {
        /// Role to change.
        role: RoleName,
        /// New attributes, each at most once.
        attributes: Vec<Attribute>,
    },
    /// DROP ROLE and DROP USER.
    Drop {
        /// Roles to drop.
        roles: Vec<RoleName>,
        /// True if a role that does not exist is no error.
        if_exists: bool,
    },
    /// GRANT or REVOKE of roles.
    Membership(GrantMembership),
    /// GRANT or REVOKE on objects, and ALTER DEFAULT PRIVILEGES.
    Privileges(Box<GrantOnObjects>),
    /// SET or RESET in ALTER ROLE.
    Setting(LoginSetting),
    /// DROP OWNED.
    DropOwned {
        /// Roles that own the objects.
        roles: Vec<RoleName>,
        /// True to drop dependent objects of others, too.
        cascade: bool,
    },
    /// REASSIGN OWNED.
    Reassign {
        /// Roles that own the objects.
        from: Vec<RoleName>,
        /// New owner.
        to: RoleName,
    },
}

impl RoleStatement {
    /// Returns the command tag.
    #[must_use]
    pub fn tag(&self) -> &'static str {
        match self {
            Self::Create { .. } => "CREATE ROLE",
            Self::Alter { .. } | Self::Setting(_) => "ALTER ROLE",
            Self::Drop { .. } => "DROP ROLE",
            Self::Membership(GrantMembership { is_grant: true, .. }) => "GRANT ROLE",
            Self::Membership(_) => "REVOKE ROLE",
            Self::Privileges(statement) => statement.tag,
            Self::DropOwned { .. } => "DROP OWNED",
            Self::Reassign { .. } => "REASSIGN OWNED",
        }
    }
}

/// Name of an existing role in a statement.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleName {
    /// A name as written.
    Named(String),
    /// CURRENT_USER or CURRENT_ROLE.
    CurrentUser,
    /// SESSION_USER.
    SessionUser,
}

/// Attribute of a role.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Attribute {
    /// SUPERUSER or NOSUPERUSER.
    Superuser(bool),
    /// LOGIN or NOLOGIN.
    Login(bool),
    /// INHERIT or NOINHERIT.
    Inherit(bool),
    /// CREATEDB or NOCREATEDB.
    CreateDb(bool),
    /// CREATEROLE or NOCREATEROLE.
    CreateRole(bool),
    /// REPLICATION or NOREPLICATION.
    Replication(bool),
    /// BYPASSRLS or NOBYPASSRLS.
    BypassRls(bool),
    /// PASSWORD; `None` removes the password.
    Password(Option<Password>),
    /// VALID UNTIL, with the text of a time.
    ValidUntil(String),
    /// CONNECTION LIMIT; `None` for no limit.
    ConnectionLimit(Option<u32>),
}

/// Text of a password, or a ready verifier.
#[derive(Clone, PartialEq, Eq)]
pub struct Password(pub String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password(..)")
    }
}

/// Parses a statement about roles. Returns `None` and consumes nothing if it is another one.
pub(super) fn parse(parser: &mut Parser<'_>, sql: &str) -> Result<Option<RoleStatement>, Error> {
    let Token::Word(first) = parser.peek_token().token else { return Ok(None) };
    let named = |verb: &&str| first.quote_style.is_none() && first.value.eq_ignore_ascii_case(verb);
    let Some(verb) = VERBS.into_iter().find(named) else { return Ok(None) };
    let about_role = match verb {
        "grant" | "revoke" => true,
        "drop" if is_next(parser, 1, "owned") => true,
        "alter" if is_next(parser, 1, "default") => true,
        "reassign" => is_next(parser, 1, "owned"),
        _ => NOUNS.iter().any(|noun| is_next(parser, 1, noun)),
    };
    if !about_role {
        return Ok(None);
    }
    parser.next_token();
    let mut rest = Rest { parser, sql };
    let statement = match verb {
        "grant" | "revoke" => rest.grant(verb == "grant")?,
        "reassign" => rest.reassign()?,
        "drop" => rest.drop()?,
        "create" => rest.create()?,
        _ => rest.alter()?,
    };
    while rest.parser.consume_token(&Token::SemiColon) {}
    match rest.parser.peek_token().token {
        Token::EOF => Ok(Some(statement)),
        _ => Err(rest.unexpected()),
    }
}

fn is_next(parser: &Parser<'_>, at: usize, wanted: &str) -> bool {
    match parser.peek_nth_token(at).token {
        Token::Word(word) => word.quote_style.is_none() && word.value.eq_ignore_ascii_case(wanted),
        _ => false,
    }
}

/// Part of a statement that is not parsed yet.
struct Rest<'a, 'p> {
    parser: &'a mut Parser<'p>,
    sql: &'a str,
}

impl Rest<'_, '_> {
    fn word(&mut self, wanted: &str) -> bool {
        word(self.parser, wanted)
    }

    fn expect(&mut self, wanted: &str) -> Result<(), Error> {
        if self.word(wanted) { Ok(()) } else { Err(self.unexpected()) }
    }

    /// Returns the syntax error for the next token, without its text if it is quoted.
    fn unexpected(&self) -> Error {
        match self.parser.peek_token().token {
            Token::Word(_) | Token::EOF | Token::Comma | Token::SemiColon | Token::Number(..) => {
                unexpected(self.parser, self.sql)
            }
            _ => Error::of("42601", "syntax error in a statement about roles"),
        }
    }

    /// Consumes these words if all of them follow.
    fn words(&mut self, wanted: &[&str]) -> bool {
        wanted.iter().enumerate().all(|(at, word)| is_next(self.parser, at, word))
            && wanted.iter().all(|word| self.word(word))
    }

    fn is_at_end(&self) -> bool {
        matches!(self.parser.peek_token_ref().token, Token::EOF | Token::SemiColon)
    }

    fn create(&mut self) -> Result<RoleStatement, Error> {
        let is_user = self.noun()? == "user";
        let if_not_exists = self.words(&["if", "not", "exists"]);
        let RoleName::Named(name) = self.role()? else {
            return Err(Error::of("42939", "CURRENT_USER and SESSION_USER cannot be created"));
        };
        let new = || vec![RoleName::Named(name.clone())];
        self.word("with");
        let mut attributes = Vec::new();
        let mut memberships = Vec::new();
        while !self.is_at_end() {
            if self.words(&["in", "role"]) || self.words(&["in", "group"]) {
                memberships.push(GrantMembership::new(self.roles()?, new()));
            } else if self.word("role") || self.word("user") {
                memberships.push(GrantMembership::new(new(), self.roles()?));
            } else if self.word("admin") {
                memberships.push(GrantMembership {
                    admin_option: true,
                    ..GrantMembership::new(new(), self.roles()?)
                });
            } else {
                self.add_attribute(&mut attributes)?;
            }
        }
        if is_user && !attributes.iter().any(|known| matches!(known, Attribute::Login(_))) {
            attributes.push(Attribute::Login(true));
        }
        Ok(RoleStatement::Create { name, attributes, memberships, if_not_exists })
    }

    fn alter(&mut self) -> Result<RoleStatement, Error> {
        if self.words(&["default", "privileges"]) {
            return self.default_privileges();
        }
        let is_group = self.noun()? == "group";
        if self.word("all") {
            return self.role_setting(None);
        }
        let role = self.role()?;
        if ["set", "reset", "in"].iter().any(|word| is_next(self.parser, 0, word)) {
            return self.role_setting(Some(role));
        }
        if self.word("rename") {
            return Err(Error::unsupported("ALTER ROLE … RENAME"));
        }
        for (verb, is_grant) in [("add", true), ("drop", false)] {
            if is_group && self.words(&[verb, "user"]) {
                let membership = GrantMembership::new(vec![role], self.roles()?);
                return Ok(RoleStatement::Membership(GrantMembership { is_grant, ..membership }));
            }
        }
        self.word("with");
        let mut attributes = Vec::new();
        while !self.is_at_end() {
            self.add_attribute(&mut attributes)?;
        }
        Ok(RoleStatement::Alter { role, attributes })
    }

    fn add_attribute(&mut self, attributes: &mut Vec<Attribute>) -> Result<(), Error> {
        let attribute = self.attribute()?;
        if attributes.iter().any(|known| discriminant(known) == discriminant(&attribute)) {
            return Err(Error::of("42601", "conflicting or redundant options"));
        }
        attributes.push(attribute);
        Ok(())
    }

    /// Parses ROLE, USER or GROUP, and refuses user mappings.
    fn noun(&mut self) -> Result<&'static str, Error> {
        let noun = NOUNS.into_iter().find(|noun| self.word(noun));
        if is_next(self.parser, 0, "mapping") && is_next(self.parser, 1, "for") {
            return Err(Error::unsupported("USER MAPPING"));
        }
        noun.ok_or_else(|| self.unexpected())
    }

    fn attribute(&mut self) -> Result<Attribute, Error> {
        for (name, attribute) in [
            ("superuser", Attribute::Superuser as fn(bool) -> Attribute),
            ("login", Attribute::Login),
            ("inherit", Attribute::Inherit),
            ("createdb", Attribute::CreateDb),
            ("createrole", Attribute::CreateRole),
            ("replication", Attribute::Replication),
            ("bypassrls", Attribute::BypassRls),
        ] {
            let is_set = self.word(name);
            if is_set || self.word(&format!("no{name}")) {
                return Ok(attribute(is_set));
            }
        }
        if self.word("encrypted") || is_next(self.parser, 0, "password") {
            self.expect("password")?;
            return self.password().map(Attribute::Password);
        }
        if self.word("valid") {
            self.expect("until")?;
            let text = self.text("VALID UNTIL requires a time in single quotes")?;
            return Ok(Attribute::ValidUntil(text));
        }
        if self.word("connection") {
            self.expect("limit")?;
            return self.limit().map(Attribute::ConnectionLimit);
        }
        match ["UNENCRYPTED", "SYSID"].into_iter().find(|other| is_next(self.parser, 0, other)) {
            Some(other) => Err(Error::unsupported(format_args!("the role option {other}"))),
            None => Err(self.unexpected()),
        }
    }

    fn password(&mut self) -> Result<Option<Password>, Error> {
        if self.word("null") {
            return Ok(None);
        }
        let text = self.text("PASSWORD requires a text in single quotes, or NULL")?;
        Ok(Some(Password(text)))
    }

    fn limit(&mut self) -> Result<Option<u32>, Error> {
        let negative = self.parser.consume_token(&Token::Minus);
        let Token::Number(digits, _) = self.parser.peek_token().token else {
            return Err(self.unexpected());
        };
        self.parser.next_token();
        match digits.parse::<u32>() {
            Ok(1) if negative => Ok(None),
            Ok(limit) if !negative => Ok(Some(limit)),
            _ => {
                let sign = if negative { "-" } else { "" };
                Err(Error::of("22023", format_args!("invalid connection limit: {sign}{digits}")))
            }
        }
    }

    /// Parses a quoted text. The error does not repeat what is there instead.
    fn text(&mut self, wanted: &str) -> Result<String, Error> {
        match self.parser.next_token().token {
            Token::SingleQuotedString(text)
            | Token::EscapedStringLiteral(text)
            | Token::UnicodeStringLiteral(text) => Ok(text),
            Token::DollarQuotedString(text) => Ok(text.value),
            _ => Err(Error::of("42601", wanted)),
        }
    }

    fn drop(&mut self) -> Result<RoleStatement, Error> {
        if self.words(&["owned", "by"]) {
            return Ok(RoleStatement::DropOwned { roles: self.roles()?, cascade: self.cascade() });
        }
        self.noun()?;
        let if_exists = self.word("if");
        if if_exists {
            self.expect("exists")?;
        }
        Ok(RoleStatement::Drop { roles: self.roles()?, if_exists })
    }

    fn reassign(&mut self) -> Result<RoleStatement, Error> {
        self.expect("owned")?;
        self.expect("by")?;
        let from = self.roles()?;
        self.expect("to")?;
        Ok(RoleStatement::Reassign { from, to: self.role()? })
    }

    /// Parses CASCADE, RESTRICT or neither, and returns true for the first.
    fn cascade(&mut self) -> bool {
        !self.word("restrict") && self.word("cascade")
    }

    fn roles(&mut self) -> Result<Vec<RoleName>, Error> {
        self.list(Self::role)
    }

    /// Parses items with commas between them.
    fn list<T>(&mut self, item: impl Fn(&mut Self) -> Result<T, Error>) -> Result<Vec<T>, Error> {
        let mut items = vec![item(self)?];
        while self.parser.consume_token(&Token::Comma) {
            items.push(item(self)?);
        }
        Ok(items)
    }

    fn role(&mut self) -> Result<RoleName, Error> {
        for (word, role) in [
            ("current_user", RoleName::CurrentUser),
            ("current_role", RoleName::CurrentUser),
            ("session_user", RoleName::SessionUser),
        ] {
            if self.word(word) {
                return Ok(role);
            }
        }
        self.name().map(RoleName::Named)
    }

    /// Parses a name, in lower case unless it is quoted.
    fn name(&mut self) -> Result<String, Error> {
        match self.parser.peek_token().token {
            Token::Word(word) => {
                self.parser.next_token();
                Ok(match word.quote_style {
                    Some(_) => word.value,
                    None => word.value.to_ascii_lowercase(),
                })
            }
            _ => Err(self.unexpected()),
        }
    }
}

/// Cuts the text of a statement off before a password that it may contain.
pub fn without_password(sql: &str) -> Cow<'_, str> {
    let mut places = sql.as_bytes().windows(PASSWORD.len());
    let found = places.position(|place| place.eq_ignore_ascii_case(PASSWORD.as_bytes()));
    match found.and_then(|at| sql.split_at_checked(at + PASSWORD.len())) {
        // A password is a quoted text, or anything in a mistyped statement on a role. Other uses of the word stay.
        Some((before, after)) if after.contains(['\'', '$']) || defines_role(before) => {
            Cow::Owned(format!("{before}{HIDDEN}"))
        }
        _ => match before_stray_text(sql) {
            Some(before) => Cow::Owned(format!("{before}{HIDDEN}")),
            None => Cow::Borrowed(sql),
        },
    }
}

/// Returns true if [`without_password`] may have cut a text off. Different statements then have the same text.
#[must_use]
pub fn is_cut_off(sql: &str) -> bool {
    sql.contains(HIDDEN)
}

/// Returns the start of a statement on a role whose first quoted text can only be a password, as after IDENTIFIED BY.
fn before_stray_text(sql: &str) -> Option<&str> {
    let follows_by = |at: usize| {
        sql.split_at(at)
            .0
            .split_whitespace()
            .next_back()
            .is_some_and(|word| word.eq_ignore_ascii_case("by"))
    };
    let (start, _) = sql.match_indices(['\'', '$', '"']).find(|(at, quote)| {
        *quote != "\"" || (sql.split_at(*at).0.ends_with(' ') && follows_by(*at))
    })?;
    let before = sql.split_at(start).0.trim_end();
    let statement = before.rsplit(';').next()?;
    let takes_text =
        |word: &str| ["set", "until"].iter().any(|known| word.eq_ignore_ascii_case(known));
    (defines_role(statement) && !statement.split_whitespace().any(takes_text)).then_some(before)
}

/// Returns true if a text has the first two words of a statement that can set a password.
fn defines_role(text: &str) -> bool {
    let words = text.split(|c: char| !c.is_alphanumeric()).filter(|word| !word.is_empty());
    let is_any =
        |word: &str, known: &[&str]| known.iter().any(|known| word.eq_ignore_ascii_case(known));
    words.clone().zip(words.skip(1)).any(|(verb, noun)| {
        is_any(verb, &["create", "alter"]) && is_any(noun, &["role", "user", "group"])
    })
}
