//! Parses the statements about policies.

use hypertide_proto::row_security::PolicyCommand;
use sqlparser::{ast::ObjectName, parser::Parser, tokenizer::Token};

use crate::{
    Error,
    parser::{
        definition::DefinitionReader,
        role::RoleName,
        tokens::{expect, unexpected},
    },
};

/// A statement about one policy.
#[derive(Clone, Debug)]
pub struct PolicyStatement {
    /// The policy.
    pub name: String,
    /// Its table.
    pub table: ObjectName,
    /// The change.
    pub action: PolicyAction,
}

/// The change of a policy.
#[derive(Clone, Debug)]
pub enum PolicyAction {
    /// CREATE POLICY, with true unless it is restrictive.
    Create(PolicyCommand, bool, PolicyClauses),
    /// ALTER POLICY.
    Alter(PolicyClauses),
    /// ALTER POLICY … RENAME TO.
    Rename(String),
    /// COMMENT ON POLICY.
    Comment(Option<String>),
    /// DROP POLICY, with true for IF EXISTS.
    Drop(bool),
}

/// The clauses that CREATE and ALTER share.
#[derive(Clone, Debug)]
pub struct PolicyClauses {
    /// The roles after TO.
    pub roles: Option<Vec<RoleName>>,
    /// The text of USING.
    pub using: Option<String>,
    /// The text of WITH CHECK.
    pub check: Option<String>,
}

impl PolicyStatement {
    pub(super) const fn tag(&self) -> &'static str {
        match self.action {
            PolicyAction::Create(..) => "CREATE POLICY",
            PolicyAction::Alter(_) | PolicyAction::Rename(_) => "ALTER POLICY",
            PolicyAction::Comment(_) => "COMMENT",
            PolicyAction::Drop(_) => "DROP POLICY",
        }
    }
}

impl DefinitionReader<'_, '_> {
    /// Parses the statement. Returns `None` and consumes nothing if it is of another kind.
    pub(super) fn policy_statement(&mut self) -> Result<Option<PolicyStatement>, Error> {
        let starts: [&[&str]; 4] = [
            &["create", "policy"],
            &["alter", "policy"],
            &["drop", "policy"],
            &["comment", "on", "policy"],
        ];
        let Some(&[verb, ..]) = starts.into_iter().find(|words| self.words(words)) else {
            return Ok(None);
        };
        let if_exists = verb == "drop" && self.words(&["if", "exists"]);
        let name = self.simple_name()?;
        expect(self.parser, "on", self.sql)?;
        let table = self.name()?;
        let action = match verb {
            "create" => self.create_policy()?,
            "alter" if self.words(&["rename", "to"]) => PolicyAction::Rename(self.simple_name()?),
            "alter" => PolicyAction::Alter(self.policy_clauses()?),
            "comment" => PolicyAction::Comment(self.comment_text()?),
            _ => {
                // Nothing depends on a policy.
                self.is_cascade();
                PolicyAction::Drop(if_exists)
            }
        };
        Ok(Some(PolicyStatement { name, table, action }))
    }

    fn create_policy(&mut self) -> Result<PolicyAction, Error> {
        let is_permissive =
            self.words(&["as", "permissive"]) || !self.words(&["as", "restrictive"]);
        let command = match self.words(&["for"]) {
            true => PolicyCommand::ALL
                .into_iter()
                .find(|own| self.words(&[own.word()]))
                .ok_or_else(|| unexpected(self.parser, self.sql))?,
            false => PolicyCommand::All,
        };
        Ok(PolicyAction::Create(command, is_permissive, self.policy_clauses()?))
    }

    fn policy_clauses(&mut self) -> Result<PolicyClauses, Error> {
        Ok(PolicyClauses {
            roles: self.words(&["to"]).then(|| self.comma_list(Self::role_name)).transpose()?,
            using: self.words(&["using"]).then(|| self.condition_text()).transpose()?,
            check: self.words(&["with", "check"]).then(|| self.condition_text()).transpose()?,
        })
    }

    fn condition_text(&mut self) -> Result<String, Error> {
        self.by_sqlparser(|parser| parser.expect_token(&Token::LParen))?;
        let start = self.next_byte();
        self.by_sqlparser(Parser::parse_expr)?;
        let text =
            self.sql.get(self.bytes_from(start)?).expect("tokens begin and end there").to_owned();
        self.by_sqlparser(|parser| parser.expect_token(&Token::RParen))?;
        Ok(text)
    }
}
