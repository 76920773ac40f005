//! Parses CREATE, ALTER and REFRESH MATERIALIZED VIEW.

use std::ops::Range;

use sqlparser::{
    ast::{DataType, ObjectName},
    parser::Parser,
    tokenizer::Token,
};

use super::{CreateView, DefinitionReader, view_text::end_of_statement};
use crate::{
    Error,
    parser::{
        Statement, byte_position, fold,
        table_options::{NamedOption, read_options},
        tokens::{expect, unexpected},
    },
};

/// CREATE MATERIALIZED VIEW.
#[derive(Clone, Debug)]
pub struct CreateMaterialized {
    /// Name, columns and query.
    pub view: CreateView,
    /// True if an existing relation of that name is no error.
    pub if_not_exists: bool,
    /// The options after WITH.
    pub options: Vec<NamedOption>,
    /// The name after TABLESPACE.
    pub tablespace: Option<String>,
    /// False for WITH NO DATA.
    pub with_data: bool,
}

/// REFRESH MATERIALIZED VIEW.
#[derive(Clone, Debug)]
pub struct RefreshMaterialized {
    /// The view.
    pub name: ObjectName,
    /// True for CONCURRENTLY.
    pub concurrently: bool,
    /// False for WITH NO DATA.
    pub with_data: bool,
}

/// ALTER MATERIALIZED VIEW, except for OWNER TO.
#[derive(Clone, Debug)]
pub struct AlterMaterialized {
    /// The view.
    pub name: ObjectName,
    /// True if a missing view is no error.
    pub if_exists: bool,
    /// The change.
    pub action: MaterializedAction,
}

/// The change of an ALTER MATERIALIZED VIEW.
#[derive(Clone, Debug)]
pub enum MaterializedAction {
    /// RENAME TO.
    Rename(String),
    /// RENAME COLUMN.
    RenameColumn {
        /// The present name.
        from: String,
        /// The new name.
        to: String,
    },
    /// SET SCHEMA.
    SetSchema(String),
    /// SET TABLESPACE.
    SetTablespace(String),
    /// `SET (…)` or `RESET (…)`.
    Options {
        /// The options.
        options: Vec<NamedOption>,
        /// True for RESET.
        reset: bool,
    },
    /// ADD COLUMN.
    AddColumn(AddedAggregate),
}

/// `ADD COLUMN name type GENERATED ALWAYS AS (aggregate) STORED`.
#[derive(Clone, Debug)]
pub struct AddedAggregate {
    /// Name of the column.
    pub name: String,
    /// True if an existing column of that name is no error.
    pub if_not_exists: bool,
    /// Type of the column.
    pub data_type: DataType,
    /// Bytes of the expression in the text of the statement.
    pub expression_bytes: Range<usize>,
}

impl DefinitionReader<'_, '_> {
    pub(super) fn create_materialized(&mut self) -> Result<Statement, Error> {
        let if_not_exists = self.words(&["if", "not", "exists"]);
        let name = self.new_name()?;
        let columns = self.column_names()?;
        if let Some(method) = self.name_after(&["using"])?.filter(|method| method != "heap") {
            return Err(Error::of(
                "42704",
                format_args!("access method \"{method}\" does not exist"),
            ));
        }
        let options = if self.words(&["with"]) { self.option_list(false)? } else { Vec::new() };
        let tablespace = self.name_after(&["tablespace"])?;
        expect(self.parser, "as", self.sql)?;
        let start = self.next_byte();
        let query = self.by_sqlparser(Parser::parse_query)?;
        let view = CreateView {
            name,
            or_replace: false,
            columns,
            query,
            query_bytes: self.bytes_from(start)?,
            has_check_option: false,
            options: Vec::new(),
        };
        let create = CreateMaterialized {
            view,
            if_not_exists,
            options,
            tablespace,
            with_data: self.data_clause(),
        };
        Ok(Statement::CreateMaterialized(Box::new(create)))
    }

    pub(super) fn refresh_materialized(&mut self) -> Result<Statement, Error> {
        Ok(Statement::RefreshMaterialized(RefreshMaterialized {
            concurrently: self.words(&["concurrently"]),
            name: self.name()?,
            with_data: self.data_clause(),
        }))
    }

    pub(super) fn alter_materialized(&mut self) -> Result<Statement, Error> {
        Ok(Statement::AlterMaterialized(Box::new(AlterMaterialized {
            if_exists: self.words(&["if", "exists"]),
            name: self.name()?,
            action: self.materialized_action()?,
        })))
    }

    fn materialized_action(&mut self) -> Result<MaterializedAction, Error> {
        Ok(if let Some(to) = self.name_after(&["rename", "to"])? {
            MaterializedAction::Rename(to)
        } else if self.words(&["rename", "column"]) || self.words(&["rename"]) {
            let from = fold(&self.new_identifier()?);
            expect(self.parser, "to", self.sql)?;
            MaterializedAction::RenameColumn { from, to: fold(&self.new_identifier()?) }
        } else if let Some(schema) = self.name_after(&["set", "schema"])? {
            MaterializedAction::SetSchema(schema)
        } else if let Some(tablespace) = self.name_after(&["set", "tablespace"])? {
            MaterializedAction::SetTablespace(tablespace)
        } else if self.words(&["add", "column"]) || self.words(&["add"]) {
            MaterializedAction::AddColumn(self.added_aggregate()?)
        } else {
            let others: [&[&str]; 7] = [
                &["alter"],
                &["drop"],
                &["cluster"],
                &["depends"],
                &["in", "tablespace"],
                &["set", "without", "cluster"],
                &["set", "access", "method"],
            ];
            if let Some(other) = others.into_iter().find(|other| self.words(other)) {
                let action = other.join(" ").to_ascii_uppercase();
                return Err(Error::unsupported(format_args!("ALTER MATERIALIZED VIEW … {action}")));
            }
            let reset = self.words(&["reset"]);
            if !reset {
                expect(self.parser, "set", self.sql)?;
            }
            MaterializedAction::Options { options: self.option_list(reset)?, reset }
        })
    }

    fn added_aggregate(&mut self) -> Result<AddedAggregate, Error> {
        let if_not_exists = self.words(&["if", "not", "exists"]);
        let name = fold(&self.new_identifier()?);
        let data_type = self.by_sqlparser(Parser::parse_data_type)?;
        if !self.words(&["generated", "always", "as"]) {
            return Err(Error::unsupported(
                "ALTER MATERIALIZED VIEW … ADD COLUMN without GENERATED ALWAYS AS (aggregate) STORED",
            ));
        }
        self.by_sqlparser(|parser| parser.expect_token(&Token::LParen))?;
        let start = self.next_byte();
        self.by_sqlparser(Parser::parse_expr)?;
        let expression_bytes = self.bytes_from(start)?;
        self.by_sqlparser(|parser| parser.expect_token(&Token::RParen))?;
        expect(self.parser, "stored", self.sql)?;
        if self.parser.consume_token(&Token::Comma) {
            return Err(Error::unsupported("ALTER MATERIALIZED VIEW with several actions"));
        }
        Ok(AddedAggregate { name, if_not_exists, data_type, expression_bytes })
    }

    /// Parses `WITH [NO] DATA`, which is optional; returns false for NO.
    pub(super) fn data_clause(&mut self) -> bool {
        self.words(&["with", "data"]) || !self.words(&["with", "no", "data"])
    }

    pub(super) fn option_list(&mut self, reset: bool) -> Result<Vec<NamedOption>, Error> {
        match self.parser.consume_token(&Token::LParen) {
            true => read_options(self.parser, self.sql, reset),
            false => Err(unexpected(self.parser, self.sql)),
        }
    }

    /// Parses these words and a name, if the words come next.
    fn name_after(&mut self, words: &[&str]) -> Result<Option<String>, Error> {
        self.words(words).then(|| Ok(fold(&self.new_identifier()?))).transpose()
    }

    /// Returns the offset of the next token in the text, or the length of the text at its end.
    pub(super) fn next_byte(&self) -> usize {
        let next = Some(self.parser.peek_token_ref()).filter(|next| next.token != Token::EOF);
        next.and_then(|next| byte_position(self.sql, next.span.start))
            .map_or(self.sql.len(), |position| position - 1)
    }

    /// Returns the bytes from an offset to the end of the last token that was parsed.
    pub(super) fn bytes_from(&self, start: usize) -> Result<Range<usize>, Error> {
        Ok(start..end_of_statement(self.sql.split_at(self.next_byte()).0)?)
    }
}
