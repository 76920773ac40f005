//! Parses statements about roles: CREATE, ALTER and DROP ROLE or USER, GRANT and REVOKE of privileges, and REASSIGN
//! OWNED.
//!
//! Attributes that Hypertide does not have are refused by their names, since a role that seems to be restricted, but is
//! not, would be worse than an error. No error of this parser repeats a quoted text, because it may be a password.

#[cfg(test)]
mod tests;

use std::{borrow::Cow, fmt, mem::discriminant};

use sqlparser::{parser::Parser, tokenizer::Token};

use super::tokens::{is_word, unexpected, word};
use crate::Error;

/// Word before each password in a statement.
const PASSWORD: &str = "password";
/// Text in place of everything after that word.
const HIDDEN: &str = " <hidden>";
/// First words of these statements.
const VERBS: [&str; 6] = ["create", "alter", "drop", "grant", "revoke", "reassign"];
/// Words for a role after the verb.
const NOUNS: [&str; 3] = ["role", "user", "group"];

/// Predefined roles of PostgreSQL that stand for privileges. There are no other privileges.
pub const PREDEFINED_ROLES: [&str; 3] = ["pg_read_all_data", "pg_write_all_data", "pg_monitor"];

/// Attributes of PostgreSQL that are refused.
const OTHER_ATTRIBUTES: [&str; 17] = [
    "createdb",
    "nocreatedb",
    "createrole",
    "nocreaterole",
    "inherit",
    "noinherit",
    "replication",
    "noreplication",
    "bypassrls",
    "nobypassrls",
    "unencrypted",
    "sysid",
    "in",
    "role",
    "user",
    "admin",
    "set",
];

/// A statement about roles.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RoleStatement {
    /// CREATE ROLE and CREATE USER.
    Create {
        /// Name of the new role.
        name: String,
        /// Attributes, each at most once.
        attributes: Vec<Attribute>,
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
    /// GRANT of privileges to roles, or their REVOKE.
    Grant {
        /// Names of the privileges, which are those of [`PREDEFINED_ROLES`].
        privileges: Vec<String>,
        /// Roles that get or lose them.
        roles: Vec<RoleName>,
        /// True for GRANT.
        grant: bool,
    },
    /// REASSIGN OWNED.
    Reassign {
        /// Roles that own the objects.
        from: Vec<RoleName>,
        /// New owner.
        to: RoleName,
    },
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
        verb => rest.define(verb == "create")?,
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

    /// Parses CREATE or ALTER after the verb.
    fn define(&mut self, create: bool) -> Result<RoleStatement, Error> {
        let user = self.noun()? == "user";
        let statement = if create { "CREATE ROLE" } else { "ALTER ROLE" };
        if !create && self.word("all") {
            return Err(Error::unsupported("ALTER ROLE ALL"));
        }
        let role = self.role()?;
        for other in ["set", "reset", "rename", "in"] {
            if !create && is_next(self.parser, 0, other) {
                let other = other.to_ascii_uppercase();
                return Err(Error::unsupported(format_args!("{statement} … {other}")));
            }
        }
        self.word("with");
        let mut attributes = Vec::new();
        while !matches!(self.parser.peek_token().token, Token::EOF | Token::SemiColon) {
            let attribute = self.attribute(statement)?;
            let kind = discriminant(&attribute);
            if attributes.iter().any(|known| discriminant(known) == kind) {
                return Err(Error::of("42601", "conflicting or redundant options"));
            }
            attributes.push(attribute);
        }
        if !create {
            return Ok(RoleStatement::Alter { role, attributes });
        }
        let login = attributes.iter().any(|known| matches!(known, Attribute::Login(_)));
        if user && !login {
            attributes.push(Attribute::Login(true));
        }
        match role {
            RoleName::Named(name) => Ok(RoleStatement::Create { name, attributes }),
            _ => Err(Error::of("42939", "CURRENT_USER and SESSION_USER cannot be created")),
        }
    }

    /// Parses ROLE, USER or GROUP, and refuses user mappings.
    fn noun(&mut self) -> Result<&'static str, Error> {
        let noun = NOUNS.into_iter().find(|noun| self.word(noun));
        if is_next(self.parser, 0, "mapping") && is_next(self.parser, 1, "for") {
            return Err(Error::unsupported("USER MAPPING"));
        }
        noun.ok_or_else(|| self.unexpected())
    }

    fn attribute(&mut self, statement: &str) -> Result<Attribute, Error> {
        for (name, attribute) in [
            ("superuser", Attribute::Superuser(true)),
            ("nosuperuser", Attribute::Superuser(false)),
            ("login", Attribute::Login(true)),
            ("nologin", Attribute::Login(false)),
        ] {
            if self.word(name) {
                return Ok(attribute);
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
        match OTHER_ATTRIBUTES.into_iter().find(|other| is_next(self.parser, 0, other)) {
            Some(other) => {
                let other = other.to_ascii_uppercase();
                Err(Error::unsupported(format_args!("{statement} … {other}")).with_hint(
                    "Roles have the attributes LOGIN, SUPERUSER, PASSWORD, VALID UNTIL and CONNECTION LIMIT.",
                ))
            }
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

    fn grant(&mut self, grant: bool) -> Result<RoleStatement, Error> {
        let statement = if grant { "GRANT" } else { "REVOKE" };
        if !grant && is_next(self.parser, 1, "option") {
            return Err(Error::unsupported("REVOKE … OPTION FOR"));
        }
        let mut privileges = Vec::new();
        loop {
            let name = self.name()?;
            if !PREDEFINED_ROLES.contains(&name.as_str()) {
                return Err(no_privilege(self.parser, statement, &name));
            }
            privileges.push(name);
            if !self.parser.consume_token(&Token::Comma) {
                break;
            }
        }
        self.expect(if grant { "to" } else { "from" })?;
        let roles = self.roles()?;
        for other in ["with", "granted", "cascade"] {
            if is_next(self.parser, 0, other) {
                let other = other.to_ascii_uppercase();
                return Err(Error::unsupported(format_args!("{statement} … {other}")));
            }
        }
        if !grant {
            // The default.
            self.word("restrict");
        }
        Ok(RoleStatement::Grant { privileges, roles, grant })
    }

    fn roles(&mut self) -> Result<Vec<RoleName>, Error> {
        let mut roles = vec![self.role()?];
        while self.parser.consume_token(&Token::Comma) {
            roles.push(self.role()?);
        }
        Ok(roles)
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

/// The error for a privilege or role that cannot be granted.
fn no_privilege(parser: &Parser<'_>, statement: &str, name: &str) -> Error {
    let rest = (parser.index()..).map(|at| &parser.token_at(at).token);
    let what =
        match rest.take_while(|token| **token != Token::EOF).any(|token| is_word(token, "on")) {
            true => "privileges on objects".to_owned(),
            false => format!("role \"{name}\""),
        };
    let names = PREDEFINED_ROLES.join(", ");
    Error::unsupported(format_args!("{statement} of {what}"))
        .with_hint(format_args!("Roles can be members of {names}. They apply to all tables."))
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

/// Returns the start of a statement on a role whose first quoted text can only be a password, as after IDENTIFIED BY.
fn before_stray_text(sql: &str) -> Option<&str> {
    let before = sql.split_once(['\'', '$'])?.0.trim_end();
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
