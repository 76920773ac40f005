//! The clauses TEMPORARY and ON COMMIT. A temporary relation is one whose name has the schema `pg_temp`.

use sqlparser::{
    ast::{Ident, ObjectName, ObjectNamePart, OnCommit},
    parser::Parser,
    tokenizer::Token,
};

use super::DefinitionReader;
use crate::{
    Error,
    parser::{
        Statement, table_name,
        tokens::{is_word, unexpected},
    },
};

const TEMP_SCHEMA: &str = "pg_temp";

/// The clauses of a CREATE.
#[derive(Clone, Copy, Debug, Default)]
pub(in crate::parser) struct TemporaryClauses {
    is_temporary: bool,
    on_commit: Option<OnCommit>,
}

impl TemporaryClauses {
    /// Takes the clauses out of a statement, so that the parser for permanent relations can read the rest.
    pub(in crate::parser) fn take<'a>(
        mut parser: Parser<'a>,
        sql: &str,
    ) -> Result<(Parser<'a>, Self), Error> {
        let is_at = |at, words: &[&str]| {
            words.iter().any(|word| is_word(&parser.peek_nth_token_ref(at).token, word))
        };
        if !is_at(0, &["create"]) {
            return Ok((parser, Self::default()));
        }
        let start = if is_at(1, &["or"]) { 3 } else { 1 };
        let word = start + usize::from(is_at(start, &["global", "local"]));
        let is_temporary =
            is_at(word, &["temp", "temporary"]) && is_at(word + 1, &["table", "view", "sequence"]);
        let end = if is_temporary { word + 1 } else { start };
        let mut may_follow = is_at(end, &["table"]);
        let mut clauses = Self { is_temporary, on_commit: None };
        if !is_temporary && !may_follow {
            return Ok((parser, clauses));
        }
        let mut kept: Vec<_> = (0..end).map(|_| parser.next_token()).collect();
        kept.truncate(start);
        let mut reader = DefinitionReader { parser: &mut parser, sql };
        let mut depth = 0_i64;
        while reader.parser.peek_token_ref().token != Token::EOF {
            if may_follow && depth == 0 && reader.words(&["on", "commit"]) {
                clauses.on_commit = Some(reader.commit_action()?);
                may_follow = false;
                continue;
            }
            let next = reader.parser.next_token();
            depth +=
                i64::from(next.token == Token::LParen) - i64::from(next.token == Token::RParen);
            may_follow &= depth != 0 || !is_word(&next.token, "as");
            kept.push(next);
        }
        Ok((parser.with_tokens_with_locations(kept), clauses))
    }

    /// Puts the clauses into the statement that they were taken from.
    pub(in crate::parser) fn store(self, mut statement: Statement) -> Result<Statement, Error> {
        let name = match &mut statement {
            Statement::CreateTable(create) => {
                create.on_commit = self.on_commit.or(create.on_commit);
                &mut create.name
            }
            Statement::CreateTableAs(create) => {
                create.on_commit = self.on_commit;
                &mut create.name
            }
            Statement::CreateView(create) => &mut create.name,
            Statement::CreateSequence(create) => &mut create.name,
            _ => return Ok(statement),
        };
        if self.is_temporary {
            make_temporary(name)?;
        }
        Ok(statement)
    }
}

impl DefinitionReader<'_, '_> {
    fn commit_action(&mut self) -> Result<OnCommit, Error> {
        let actions = [
            ("DROP", OnCommit::Drop),
            ("DELETE ROWS", OnCommit::DeleteRows),
            ("PRESERVE ROWS", OnCommit::PreserveRows),
        ];
        let found = actions.into_iter().find(|(words, _)| self.phrase(words));
        found.map(|(_, action)| action).ok_or_else(|| unexpected(self.parser, self.sql))
    }
}

/// Puts the name of a new relation into the temporary schema.
pub(super) fn make_temporary(name: &mut ObjectName) -> Result<(), Error> {
    match table_name(name)?.0.as_deref() {
        None => name.0.insert(0, ObjectNamePart::Identifier(Ident::new(TEMP_SCHEMA))),
        Some(TEMP_SCHEMA) => {}
        Some(_) => {
            let message = "cannot create temporary relation in non-temporary schema";
            return Err(Error::of("42P16", message));
        }
    }
    Ok(())
}
