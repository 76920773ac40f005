//! Parses the statements about triggers.

use hypertide_proto::trigger::{TriggerClauses, TriggerEvent, TriggerMode};
use sqlparser::{
    ast::{Expr, ObjectName},
    parser::Parser,
    tokenizer::Token,
};

use super::DefinitionReader;
use crate::{
    Error,
    parser::{
        fold,
        tokens::{expect, unexpected},
    },
};

/// A statement about one trigger.
#[derive(Clone, Debug)]
pub struct TriggerStatement {
    /// The trigger.
    pub name: String,
    /// Its table.
    pub table: ObjectName,
    /// The rest of the statement.
    pub action: TriggerAction,
}

/// The effect of a statement on its trigger.
#[derive(Clone, Debug)]
pub enum TriggerAction {
    /// CREATE TRIGGER.
    Create(Box<CreateTrigger>),
    /// ALTER TRIGGER … RENAME TO.
    Rename(String),
    /// COMMENT ON TRIGGER.
    Comment(Option<String>),
    /// DROP TRIGGER, with true for IF EXISTS.
    Drop(bool),
}

/// CREATE TRIGGER.
#[derive(Clone, Debug)]
pub struct CreateTrigger {
    /// True for OR REPLACE.
    pub or_replace: bool,
    /// True for INSTEAD OF.
    pub is_instead: bool,
    /// Timing, events and arguments.
    pub clauses: TriggerClauses,
    /// The columns of UPDATE OF.
    pub columns: Vec<String>,
    /// WHEN.
    pub condition: Option<Expr>,
    /// The function.
    pub function: ObjectName,
}

/// The triggers that ALTER TABLE enables or disables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TriggerChoice {
    /// ALL, which in PostgreSQL includes those of foreign keys.
    All,
    /// USER.
    User,
    /// The one with this name.
    Named(String),
}

impl TriggerStatement {
    pub(super) const fn tag(&self) -> &'static str {
        match self.action {
            TriggerAction::Create(_) => "CREATE TRIGGER",
            TriggerAction::Rename(_) => "ALTER TRIGGER",
            TriggerAction::Comment(_) => "COMMENT",
            TriggerAction::Drop(_) => "DROP TRIGGER",
        }
    }
}

impl DefinitionReader<'_, '_> {
    /// Parses the statement. Returns `None` and consumes nothing if it is of another kind.
    pub(super) fn trigger_statement(&mut self) -> Result<Option<TriggerStatement>, Error> {
        let or_replace = self.words(&["create", "or", "replace", "trigger"]);
        if or_replace || self.words(&["create", "trigger"]) {
            self.create_trigger(or_replace).map(Some)
        } else if self.words(&["create", "constraint", "trigger"])
            || self.words(&["create", "or", "replace", "constraint", "trigger"])
        {
            Err(Error::unsupported("CREATE CONSTRAINT TRIGGER").with_hint("Use an AFTER trigger."))
        } else if self.words(&["alter", "trigger"]) {
            self.on_trigger(|reader| {
                reader.expect_action("ALTER TRIGGER", &["rename", "to"])?;
                reader.simple_name().map(TriggerAction::Rename)
            })
        } else if self.words(&["comment", "on", "trigger"]) {
            self.on_trigger(|reader| reader.comment_text().map(TriggerAction::Comment))
        } else if self.words(&["drop", "trigger"]) {
            let if_exists = self.words(&["if", "exists"]);
            self.on_trigger(|reader| {
                // Nothing depends on a trigger.
                reader.is_cascade();
                Ok(TriggerAction::Drop(if_exists))
            })
        } else {
            Ok(None)
        }
    }

    /// Parses the action of ALTER TABLE that enables or disables triggers, if it comes next.
    pub(super) fn trigger_mode(&mut self) -> Result<Option<(TriggerChoice, TriggerMode)>, Error> {
        let Some(mode) = TriggerMode::ALL.into_iter().find(|mode| self.phrase(mode.action()))
        else {
            return Ok(None);
        };
        let allows_many = matches!(mode, TriggerMode::Origin | TriggerMode::Disabled);
        let choice = if allows_many && self.words(&["all"]) {
            TriggerChoice::All
        } else if allows_many && self.words(&["user"]) {
            TriggerChoice::User
        } else {
            TriggerChoice::Named(self.simple_name()?)
        };
        Ok(Some((choice, mode)))
    }

    /// Parses `name ON table`, and then the action.
    fn on_trigger(
        &mut self,
        action: impl FnOnce(&mut Self) -> Result<TriggerAction, Error>,
    ) -> Result<Option<TriggerStatement>, Error> {
        let name = self.simple_name()?;
        expect(self.parser, "on", self.sql)?;
        Ok(Some(TriggerStatement { name, table: self.name()?, action: action(self)? }))
    }

    fn create_trigger(&mut self, or_replace: bool) -> Result<TriggerStatement, Error> {
        let name = self.simple_name()?;
        let mut clauses =
            TriggerClauses { is_before: self.words(&["before"]), ..Default::default() };
        let is_instead = !clauses.is_before && self.words(&["instead", "of"]);
        if !clauses.is_before && !is_instead {
            expect(self.parser, "after", self.sql)?;
        }
        let columns = self.trigger_events(&mut clauses)?;
        expect(self.parser, "on", self.sql)?;
        let table = self.name()?;
        if self.words(&["referencing"]) {
            self.transition_tables(&mut clauses)?;
        }
        if self.words(&["for"]) {
            self.words(&["each"]);
            clauses.is_for_row = self.words(&["row"]);
            if !clauses.is_for_row {
                expect(self.parser, "statement", self.sql)?;
            }
        }
        let condition = self.words(&["when"]).then(|| self.trigger_condition()).transpose()?;
        expect(self.parser, "execute", self.sql)?;
        if !self.words(&["procedure"]) {
            expect(self.parser, "function", self.sql)?;
        }
        let function = self.name()?;
        self.by_sqlparser(|parser| parser.expect_token(&Token::LParen))?;
        if !self.parser.consume_token(&Token::RParen) {
            clauses.arguments = self.comma_list(Self::trigger_argument)?;
            self.by_sqlparser(|parser| parser.expect_token(&Token::RParen))?;
        }
        let create =
            CreateTrigger { or_replace, is_instead, clauses, columns, condition, function };
        Ok(TriggerStatement { name, table, action: TriggerAction::Create(Box::new(create)) })
    }

    /// Parses the events, and returns the columns of UPDATE OF.
    fn trigger_events(&mut self, clauses: &mut TriggerClauses) -> Result<Vec<String>, Error> {
        let mut columns = Vec::new();
        while clauses.events.is_empty() || self.words(&["or"]) {
            let event = TriggerEvent::ALL.into_iter().find(|event| self.words(&[event.word()]));
            let event = event.ok_or_else(|| unexpected(self.parser, self.sql))?;
            if event == TriggerEvent::Update && self.words(&["of"]) {
                columns = self.comma_list(Self::simple_name)?;
            }
            if !clauses.events.insert(event) {
                return Err(Error::of("42601", "duplicate trigger events specified"));
            }
        }
        Ok(columns)
    }

    fn transition_tables(&mut self, clauses: &mut TriggerClauses) -> Result<(), Error> {
        while let Some(side) = ["OLD", "NEW"].into_iter().find(|side| self.words(&[side])) {
            if self.words(&["row"]) {
                return Err(Error::unsupported("ROW variable naming in the REFERENCING clause"));
            }
            expect(self.parser, "table", self.sql)?;
            self.words(&["as"]);
            let name = if side == "OLD" { &mut clauses.old_table } else { &mut clauses.new_table };
            if name.replace(self.simple_name()?).is_some() {
                let message = format_args!("{side} TABLE cannot be specified multiple times");
                return Err(Error::of("42P17", message));
            }
        }
        clauses
            .has_transition_tables()
            .then_some(())
            .ok_or_else(|| unexpected(self.parser, self.sql))
    }

    fn trigger_condition(&mut self) -> Result<Expr, Error> {
        self.by_sqlparser(|parser| {
            parser.expect_token(&Token::LParen)?;
            let condition = parser.parse_expr()?;
            parser.expect_token(&Token::RParen).map(|_| condition)
        })
    }

    fn trigger_argument(&mut self) -> Result<String, Error> {
        let text = match &self.parser.peek_token_ref().token {
            Token::Word(_) => return Ok(fold(&self.by_sqlparser(Parser::parse_identifier)?)),
            Token::Number(digits, _) => {
                digits.parse::<i32>().map_or_else(|_| digits.clone(), |number| number.to_string())
            }
            Token::DollarQuotedString(text) => text.value.clone(),
            _ => return self.by_sqlparser(Parser::parse_literal_string),
        };
        self.parser.advance_token();
        Ok(text)
    }
}
