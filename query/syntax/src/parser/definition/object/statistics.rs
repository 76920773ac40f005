//! Parses the statements about the statistics of PostgreSQL's planner. Dumps contain them, and they change no answer.

use sqlparser::{parser::Parser, tokenizer::Token};

use super::{AlteredName, DefinitionReader, ObjectStatement};
use crate::{Error, parser::tokens::expect};

impl DefinitionReader<'_, '_> {
    /// Parses a statement about extended statistics. Returns `None` and consumes nothing if it is of another kind.
    pub(super) fn statistics_statement(&mut self) -> Result<Option<ObjectStatement>, Error> {
        let tag = if self.words(&["create", "statistics"]) {
            return self.create_statistics().map(Some);
        } else if self.words(&["alter", "statistics"]) {
            self.altered_name()?;
            if self.words(&["owner", "to"]) {
                self.role_name()?;
            } else {
                self.statistics_target("ALTER STATISTICS")?;
            }
            "ALTER STATISTICS"
        } else if self.words(&["drop", "statistics"]) {
            self.words(&["if", "exists"]);
            self.comma_list(Self::name)?;
            self.is_cascade();
            "DROP STATISTICS"
        } else if self.words(&["comment", "on", "statistics"]) {
            self.name()?;
            self.comment_text()?;
            "COMMENT"
        } else {
            return Ok(None);
        };
        Ok(Some(ObjectStatement::Statistics(tag, None)))
    }

    /// Parses the rest of `ALTER INDEX name ALTER`.
    pub(super) fn index_statistics(
        &mut self,
        index: AlteredName,
    ) -> Result<ObjectStatement, Error> {
        self.words(&["column"]);
        self.by_sqlparser(Parser::parse_literal_uint)?;
        self.statistics_target("ALTER INDEX")?;
        Ok(ObjectStatement::SetIndexStatistics(index))
    }

    fn create_statistics(&mut self) -> Result<ObjectStatement, Error> {
        self.words(&["if", "not", "exists"]);
        self.new_name()?;
        let _kinds = self.column_names()?;
        expect(self.parser, "on", self.sql)?;
        self.comma_list(|reader| reader.by_sqlparser(Parser::parse_expr))?;
        expect(self.parser, "from", self.sql)?;
        Ok(ObjectStatement::Statistics("CREATE STATISTICS", Some(self.name()?)))
    }

    fn statistics_target(&mut self, statement: &str) -> Result<(), Error> {
        self.expect_action(statement, &["set", "statistics"])?;
        let _is_negative = self.parser.consume_token(&Token::Minus);
        self.by_sqlparser(Parser::parse_literal_uint).map(drop)
    }
}
