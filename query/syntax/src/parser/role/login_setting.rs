//! Parses SET and RESET within ALTER ROLE and ALTER DATABASE.

use sqlparser::{parser::Parser, tokenizer::Token};

use super::{Rest, RoleName, RoleStatement, is_next};
use crate::{
    Error,
    parser::{
        Statement,
        set::{Set, SettingScope, parse_reset, parse_set, setting_name},
    },
    quoting::quoted,
};

/// A change of the settings with which sessions begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoginSetting {
    /// The role of the sessions; `None` for all.
    pub role: Option<RoleName>,
    /// The database of the sessions; `None` for all.
    pub database: Option<String>,
    /// The change.
    pub action: SettingAction,
}

/// The clause SET or RESET.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SettingAction {
    /// Gives the setting with this name a value.
    Set(String, String),
    /// Gives it the value that it has in the running session.
    FromCurrent(String),
    /// Removes its value; `None` removes all.
    Reset(Option<String>),
}

impl SettingAction {
    pub(in crate::parser) fn parse(parser: &mut Parser<'_>, sql: &str) -> Result<Self, Error> {
        Rest { parser, sql }.setting_action()
    }
}

impl Rest<'_, '_> {
    pub(super) fn role_setting(&mut self, role: Option<RoleName>) -> Result<RoleStatement, Error> {
        let database = self.words(&["in", "database"]).then(|| self.name()).transpose()?;
        let action = self.setting_action()?;
        Ok(RoleStatement::Setting(LoginSetting { role, database, action }))
    }

    fn setting_action(&mut self) -> Result<SettingAction, Error> {
        let statement = if is_next(self.parser, 0, "reset") {
            parse_reset(self.parser, self.sql)?
        } else if !is_next(self.parser, 0, "set") {
            return Err(self.unexpected());
        } else if [2, 4].into_iter().any(|at| is_next(self.parser, at, "from")) {
            self.expect("set")?;
            let name = setting_name(self.parser, self.sql)?;
            self.expect("from")?;
            self.expect("current")?;
            return Ok(SettingAction::FromCurrent(name));
        } else if !is_next(self.parser, 3, "default") && self.words(&["set", "search_path"]) {
            if !self.parser.consume_token(&Token::Eq) {
                self.expect("to")?;
            }
            return Ok(SettingAction::Set(
                "search_path".to_owned(),
                self.list(Self::path_element)?.join(", "),
            ));
        } else {
            parse_set(self.parser, self.sql)?
        };
        match statement {
            Statement::Reset(name) => Ok(SettingAction::Reset(name)),
            Statement::Set(Set::Value(name, Some(value), SettingScope::Session)) => {
                Ok(SettingAction::Set(name, value))
            }
            Statement::Set(Set::Value(name, None, SettingScope::Session)) => {
                Ok(SettingAction::Reset(Some(name)))
            }
            _ => Err(Error::unsupported("this form of SET for a role, a database or a routine")),
        }
    }

    /// Parses a schema of a search path, which `pg_dumpall` writes as a text, and quotes it if necessary.
    fn path_element(&mut self) -> Result<String, Error> {
        let name = match self.parser.peek_token_ref().token {
            Token::Word(_) => self.name()?,
            _ => self.text("search_path requires names of schemas")?,
        };
        let is_plain = !name.is_empty()
            && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        Ok(if is_plain { name } else { quoted(&name) })
    }
}
