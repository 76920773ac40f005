//! Parses the statements about domains.

use sqlparser::{
    ast::{DataType, Expr, ObjectName},
    parser::Parser,
    tokenizer::Token,
};

use super::{
    DefinitionReader,
    alter_table::read_collation,
    user_type::{TypeAction, TypeStatement},
};
use crate::{
    Error,
    parser::tokens::{expect, is_word, unexpected},
};

/// CREATE DOMAIN.
#[derive(Clone, Debug)]
pub struct CreateDomain {
    /// The domain.
    pub name: ObjectName,
    /// True to accept an existing domain with this definition, which the tables of a backup may share.
    pub if_not_exists: bool,
    /// The type below it.
    pub base: DataType,
    /// COLLATE.
    pub collation: Option<String>,
    /// Its default and its constraints.
    pub clauses: Vec<DomainAction>,
}

/// A change of the default or the constraints of a domain.
#[derive(Clone, Debug)]
pub enum DomainAction {
    /// SET DEFAULT or DROP DEFAULT.
    SetDefault(Option<Box<Expr>>),
    /// SET NOT NULL, or with false DROP NOT NULL.
    SetNotNull(bool),
    /// ADD CHECK.
    AddCheck {
        /// Name of the constraint.
        name: Option<String>,
        /// Condition on `VALUE`.
        condition: Box<Expr>,
        /// True for NOT VALID.
        is_unvalidated: bool,
    },
    /// DROP CONSTRAINT.
    DropCheck {
        /// Name of the constraint.
        name: String,
        /// True if a missing constraint is no error.
        if_exists: bool,
    },
    /// RENAME CONSTRAINT, with the old and the new name.
    RenameCheck(String, String),
    /// VALIDATE CONSTRAINT.
    ValidateCheck(String),
    /// COMMENT ON CONSTRAINT.
    CommentOnCheck(String, Option<String>),
}

impl DefinitionReader<'_, '_> {
    /// Parses the statement. Returns `None` and consumes nothing if it is of another kind.
    pub(super) fn domain_statement(&mut self) -> Result<Option<TypeStatement>, Error> {
        Ok(Some(if self.words(&["create", "domain"]) {
            TypeStatement::CreateDomain(Box::new(self.create_domain()?))
        } else if self.words(&["alter", "domain"]) {
            let name = self.name()?;
            let action = match self.domain_action()? {
                Some(action) => TypeAction::Domain(action),
                None => self.type_action()?,
            };
            TypeStatement::AlterDomain(name, action)
        } else if self.words(&["comment", "on", "domain"]) {
            TypeStatement::AlterDomain(self.name()?, TypeAction::SetComment(self.comment_text()?))
        } else if self.words(&["drop", "domain"]) {
            TypeStatement::DropDomain(self.dropped_types()?)
        } else if self.is_on_domain() && self.words(&["comment", "on", "constraint"]) {
            let check = self.simple_name()?;
            expect(self.parser, "on", self.sql)?;
            self.parser.advance_token();
            let name = self.name()?;
            let action = DomainAction::CommentOnCheck(check, self.comment_text()?);
            TypeStatement::AlterDomain(name, TypeAction::Domain(action))
        } else {
            return Ok(None);
        }))
    }

    /// Tells `COMMENT ON CONSTRAINT c ON DOMAIN d` from a comment for a table or schema with the name `domain`.
    fn is_on_domain(&self) -> bool {
        let [kind, next] = [5, 6].map(|at| &self.parser.peek_nth_token_ref(at).token);
        is_word(kind, "domain") && matches!(next, Token::Word(_)) && !is_word(next, "is")
    }

    fn create_domain(&mut self) -> Result<CreateDomain, Error> {
        let if_not_exists = self.words(&["if", "not", "exists"]);
        let name = self.new_name()?;
        self.words(&["as"]);
        let base = self.by_sqlparser(Parser::parse_data_type)?;
        let mut create =
            CreateDomain { name, if_not_exists, base, collation: None, clauses: Vec::new() };
        while !matches!(self.parser.peek_token_ref().token, Token::EOF | Token::SemiColon) {
            if self.words(&["collate"]) {
                create.collation = read_collation(&self.name()?)?;
                continue;
            }
            let clause = self.domain_clause()?;
            create.clauses.iter().try_for_each(|earlier| check_compatible(earlier, &clause))?;
            create.clauses.push(clause);
        }
        Ok(create)
    }

    fn domain_clause(&mut self) -> Result<DomainAction, Error> {
        let name = self.words(&["constraint"]).then(|| self.simple_name()).transpose()?;
        Ok(if self.words(&["not", "null"]) {
            DomainAction::SetNotNull(true)
        } else if self.words(&["null"]) {
            DomainAction::SetNotNull(false)
        } else if self.words(&["check"]) {
            self.by_sqlparser(|parser| parser.expect_token(&Token::LParen))?;
            let condition = Box::new(self.by_sqlparser(Parser::parse_expr)?);
            self.by_sqlparser(|parser| parser.expect_token(&Token::RParen))?;
            DomainAction::AddCheck { name, condition, is_unvalidated: false }
        } else if self.words(&["default"]) {
            self.domain_default()?
        } else {
            return Err(unexpected(self.parser, self.sql));
        })
    }

    fn domain_default(&mut self) -> Result<DomainAction, Error> {
        Ok(DomainAction::SetDefault(Some(Box::new(self.by_sqlparser(Parser::parse_expr)?))))
    }

    /// Parses an action that only domains have.
    fn domain_action(&mut self) -> Result<Option<DomainAction>, Error> {
        Ok(Some(if self.words(&["set", "default"]) {
            self.domain_default()?
        } else if self.words(&["drop", "default"]) {
            DomainAction::SetDefault(None)
        } else if self.words(&["set", "not", "null"]) {
            DomainAction::SetNotNull(true)
        } else if self.words(&["drop", "not", "null"]) {
            DomainAction::SetNotNull(false)
        } else if self.words(&["add"]) {
            let misplaced = unexpected(self.parser, self.sql);
            let DomainAction::AddCheck { name, condition, .. } = self.domain_clause()? else {
                return Err(misplaced);
            };
            DomainAction::AddCheck {
                name,
                condition,
                is_unvalidated: self.words(&["not", "valid"]),
            }
        } else if self.words(&["drop", "constraint"]) {
            let if_exists = self.words(&["if", "exists"]);
            let name = self.simple_name()?;
            // Nothing depends on a check.
            self.is_cascade();
            DomainAction::DropCheck { name, if_exists }
        } else if self.words(&["rename", "constraint"]) {
            let from = self.simple_name()?;
            expect(self.parser, "to", self.sql)?;
            DomainAction::RenameCheck(from, self.simple_name()?)
        } else if self.words(&["validate", "constraint"]) {
            DomainAction::ValidateCheck(self.simple_name()?)
        } else {
            return Ok(None);
        }))
    }
}

fn check_compatible(earlier: &DomainAction, later: &DomainAction) -> Result<(), Error> {
    let message = match (earlier, later) {
        (DomainAction::SetDefault(_), DomainAction::SetDefault(_)) => {
            "multiple default expressions"
        }
        (DomainAction::SetNotNull(one), DomainAction::SetNotNull(other)) if one != other => {
            "conflicting NULL/NOT NULL constraints"
        }
        _ => return Ok(()),
    };
    Err(Error::of("42601", message))
}
