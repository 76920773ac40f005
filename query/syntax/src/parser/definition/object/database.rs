//! Parses CREATE, ALTER and DROP DATABASE, and COMMENT ON DATABASE.

use sqlparser::{parser::Parser, tokenizer::Token};

use super::DefinitionReader;
use crate::{
    Error,
    parser::{
        role::{RoleName, SettingAction},
        tokens::{expect, is_word, unexpected},
    },
};

/// A statement about a database.
#[derive(Clone, Debug)]
pub struct DatabaseStatement {
    /// The database.
    pub name: String,
    /// The action.
    pub action: DatabaseAction,
}

/// The name of an option in lower case, and its value; `None` for DEFAULT.
pub type GivenOption = (String, Option<String>);

/// The action of a [`DatabaseStatement`].
#[derive(Clone, Debug)]
pub enum DatabaseAction {
    /// CREATE DATABASE.
    Create(Vec<GivenOption>),
    /// DROP DATABASE.
    Drop {
        /// True if a missing database is no error.
        if_exists: bool,
        /// True to end its sessions.
        force: bool,
    },
    /// ALTER DATABASE or COMMENT ON DATABASE.
    Alter(DatabaseAlteration),
}

/// A change of an existing database.
#[derive(Clone, Debug)]
pub enum DatabaseAlteration {
    /// Options such as CONNECTION LIMIT.
    Options(Vec<GivenOption>),
    /// RENAME TO.
    Rename(String),
    /// OWNER TO.
    Owner(RoleName),
    /// SET or RESET.
    Setting(SettingAction),
    /// COMMENT ON DATABASE.
    Comment(Option<String>),
}

impl DatabaseStatement {
    /// Returns the command tag.
    #[must_use]
    pub const fn tag(&self) -> &'static str {
        match self.action {
            DatabaseAction::Create(_) => "CREATE DATABASE",
            DatabaseAction::Drop { .. } => "DROP DATABASE",
            DatabaseAction::Alter(DatabaseAlteration::Comment(_)) => "COMMENT",
            DatabaseAction::Alter(_) => "ALTER DATABASE",
        }
    }
}

/// Parses the statement. Returns `None` and consumes nothing if it is of another kind.
pub(in crate::parser) fn parse(
    parser: &mut Parser<'_>,
    sql: &str,
) -> Result<Option<DatabaseStatement>, Error> {
    use DatabaseAction::{Alter, Create, Drop};
    let mut reader = DefinitionReader { parser, sql };
    let (name, action) = if reader.words(&["create", "database"]) {
        (reader.simple_name()?, Create(reader.database_options()?))
    } else if reader.words(&["drop", "database"]) {
        let if_exists = reader.words(&["if", "exists"]);
        (reader.simple_name()?, Drop { if_exists, force: reader.is_forced()? })
    } else if reader.words(&["alter", "database"]) {
        (reader.simple_name()?, Alter(reader.database_alteration()?))
    } else if reader.words(&["comment", "on", "database"]) {
        (reader.simple_name()?, Alter(DatabaseAlteration::Comment(reader.comment_text()?)))
    } else {
        return Ok(None);
    };
    Ok(Some(DatabaseStatement { name, action }))
}

impl DefinitionReader<'_, '_> {
    fn is_forced(&mut self) -> Result<bool, Error> {
        if !self.words(&["with"]) && self.parser.peek_token_ref().token != Token::LParen {
            return Ok(false);
        }
        self.by_sqlparser(|parser| parser.expect_token(&Token::LParen))?;
        expect(self.parser, "force", self.sql)?;
        self.by_sqlparser(|parser| parser.expect_token(&Token::RParen)).map(|_| true)
    }

    fn database_alteration(&mut self) -> Result<DatabaseAlteration, Error> {
        let next = self.parser.peek_token().token;
        Ok(if self.words(&["rename", "to"]) {
            DatabaseAlteration::Rename(self.simple_name()?)
        } else if self.words(&["owner", "to"]) {
            DatabaseAlteration::Owner(self.role_name()?)
        } else if self.words(&["set", "tablespace"]) {
            DatabaseAlteration::Options(vec![("tablespace".to_owned(), Some(self.simple_name()?))])
        } else if self.words(&["refresh", "collation", "version"]) {
            return Err(Error::unsupported("ALTER DATABASE … REFRESH COLLATION VERSION"));
        } else if is_word(&next, "set") || is_word(&next, "reset") {
            DatabaseAlteration::Setting(SettingAction::parse(self.parser, self.sql)?)
        } else {
            DatabaseAlteration::Options(self.database_options()?)
        })
    }

    fn database_options(&mut self) -> Result<Vec<GivenOption>, Error> {
        self.words(&["with"]);
        let mut options: Vec<GivenOption> = Vec::new();
        while matches!(self.parser.peek_token_ref().token, Token::Word(_)) {
            let name = match self.words(&["connection", "limit"]) {
                true => "connection_limit".to_owned(),
                false => self.simple_name()?,
            };
            if options.iter().any(|(known, _)| *known == name) {
                return Err(Error::of("42601", "conflicting or redundant options"));
            }
            _ = self.parser.consume_token(&Token::Eq);
            let has_value = !self.words(&["default"]);
            options.push((name, has_value.then(|| self.database_option_value()).transpose()?));
        }
        Ok(options)
    }

    fn database_option_value(&mut self) -> Result<String, Error> {
        let sign = if self.parser.consume_token(&Token::Minus) { "-" } else { "" };
        match self.parser.peek_token().token {
            Token::Number(digits, _) => {
                self.parser.advance_token();
                Ok(format!("{sign}{digits}"))
            }
            _ if sign.is_empty() => self.name_or_text(),
            _ => Err(unexpected(self.parser, self.sql)),
        }
    }
}
