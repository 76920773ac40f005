//! The statements of a body that run SQL: with INTO, by PERFORM, EXECUTE or CALL.

use super::{
    BodyParser,
    tree::{IntoClause, QuerySource, Sql, StepKind},
};
use crate::{
    Error,
    parser::{Statement, definition::object::database::DatabaseAction},
};

/// Refuses a statement that no routine can run.
pub fn check_nested(statement: &Statement) -> Result<(), Error> {
    let tag = statement.properties().tag;
    let needs_own_transaction =
        || Error::of("25001", format_args!("{tag} cannot be executed from a function"));
    match statement {
        Statement::Unsupported(error) => Err(Error::clone(error)),
        Statement::Begin(_)
        | Statement::StartTransaction(_)
        | Statement::Commit { .. }
        | Statement::Rollback { .. }
        | Statement::Savepoint(_)
        | Statement::Release(_)
        | Statement::RollbackTo(_)
        | Statement::CopyFrom(_)
        | Statement::CopyTo(_) => {
            Err(Error::unsupported(format_args!("{tag} in this place of a routine")))
        }
        Statement::Discard | Statement::Vacuum(_) => Err(needs_own_transaction()),
        Statement::Database(database) if !matches!(database.action, DatabaseAction::Alter(_)) => {
            Err(needs_own_transaction())
        }
        _ => Ok(()),
    }
}

impl BodyParser<'_> {
    /// Parses the statement of SQL whose first token is at `start`, and takes INTO out of it.
    pub(super) fn parse_sql(&mut self, start: usize) -> Result<StepKind, Error> {
        let mut into = None;
        let mut gap = 0..0;
        // The body of a nested CREATE FUNCTION may have semicolons.
        let mut open_ends = 0_usize;
        while open_ends > 0 || !self.tokens.is_next(&[";"]) {
            let at = self.tokens.at;
            if self.tokens.is_at_end() {
                return Err(self.tokens.fault("unexpected end of function definition"));
            }
            let follows = |word| self.tokens.is_at(at - 1, word);
            if self.tokens.is_at(at, "into")
                && !["insert", "merge", "as", "."].into_iter().any(follows)
            {
                if into.is_some() {
                    return Err(self.tokens.fault("INTO specified more than once"));
                }
                into = self.parse_into()?;
                gap = at..self.tokens.at;
                continue;
            }
            if (self.tokens.is_at(at, "atomic") && follows("begin"))
                || (open_ends > 0 && self.tokens.is_at(at, "case"))
            {
                open_ends += 1;
            } else if self.tokens.is_at(at, "end") {
                open_ends = open_ends.saturating_sub(1);
            }
            self.tokens.at += 1;
        }
        let sql = self.embed_statement("", start..self.tokens.at, gap)?;
        Ok(StepKind::Run(QuerySource::Written(sql), into))
    }

    fn parse_into(&mut self) -> Result<Option<IntoClause>, Error> {
        if !self.tokens.take("into") {
            return Ok(None);
        }
        Ok(Some(IntoClause {
            is_strict: self.tokens.take("strict"),
            targets: self.parse_targets()?,
        }))
    }

    pub(super) fn parse_perform(&mut self) -> Result<StepKind, Error> {
        let tokens = self.tokens.take_until(&[";"])?;
        self.embed_statement("SELECT ", tokens, 0..0).map(StepKind::Perform)
    }

    pub(super) fn parse_execute(&mut self) -> Result<StepKind, Error> {
        let text = self.parse_expression(&[";", "into", "using"])?;
        self.program.executed.push(Sql::clone(&text));
        let mut into = self.parse_into()?;
        let values = self.parse_using(&[";", ",", "into"])?;
        if into.is_none() {
            into = self.parse_into()?;
        }
        Ok(StepKind::Run(QuerySource::Dynamic(text, values), into))
    }

    /// Parses a query or an EXECUTE before the token `end`.
    pub(super) fn parse_source(&mut self, end: &str) -> Result<QuerySource, Error> {
        let Some(text) = self.parse_clause("execute", &[end, "using"])? else {
            return self.parse_query(end).map(QuerySource::Written);
        };
        self.program.executed.push(Sql::clone(&text));
        Ok(QuerySource::Dynamic(text, self.parse_using(&[end, ","])?))
    }

    pub(super) fn parse_query(&mut self, end: &str) -> Result<Sql, Error> {
        let tokens = self.tokens.take_until(&[end])?;
        self.embed_statement("", tokens, 0..0)
    }

    fn parse_using(&mut self, ends: &[&str]) -> Result<Vec<Sql>, Error> {
        match self.tokens.take("using") {
            true => self.parse_list(|parser| parser.parse_expression(ends)),
            false => Ok(Vec::new()),
        }
    }

    /// Parses the CALL or DO whose first token is at `start`.
    pub(super) fn parse_call(&mut self, start: usize) -> Result<StepKind, Error> {
        self.tokens.take_until(&[";", "("])?;
        let mut arguments = Vec::new();
        if self.tokens.take("(") && !self.tokens.take(")") {
            arguments = self.parse_list(|parser| {
                let name = parser.take_argument_name();
                let tokens = parser.tokens.take_until(&[")", ","])?;
                let names = parser.tokens.names_at(tokens.start);
                Ok((
                    name,
                    parser.find_variable(&names).filter(|_| tokens.len() + 1 == 2 * names.len()),
                ))
            })?;
            self.tokens.expect(")")?;
        }
        Ok(StepKind::Call(self.embed_statement("", start..self.tokens.at, 0..0)?, arguments))
    }

    /// Consumes `name =>` or `name :=`.
    pub(super) fn take_argument_name(&mut self) -> Option<String> {
        let at = self.tokens.at;
        let name = self
            .tokens
            .name_at(at)
            .filter(|_| self.tokens.is_at(at + 1, "=>") || self.tokens.is_at(at + 1, ":="))?;
        self.tokens.at += 2;
        Some(name)
    }

    pub(super) fn parse_transaction_end(&mut self, commits: bool) -> Result<StepKind, Error> {
        let mut chains = false;
        if self.tokens.take("and") {
            chains = !self.tokens.take("no");
            self.tokens.expect("chain")?;
        }
        Ok(StepKind::EndTransaction { commits, chains })
    }
}
