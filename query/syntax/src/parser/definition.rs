//! Parses the statements that define views, sequences and comments, those that create a table from a query, and those on channels.

pub mod alter_table;
pub mod domain;
pub mod materialized_view;
pub mod object;
pub mod portable_text;
pub mod routine;
mod sequence;
pub(super) mod temporary;
pub mod trigger;
pub mod user_type;
pub mod view_text;

use std::ops::Range;

use hypertide_proto::row_security::ViewOption;
use sqlparser::{
    ast::{Expr, Ident, ObjectName, OnCommit, Query, SelectInto, SetExpr},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::Token,
};

pub use self::sequence::SequenceClauses;
use super::{
    Statement, fold,
    syntax::{is_name, syntax_error},
    table_options::NamedOption,
    tokens::{expect, is_word, unexpected, word},
};
use crate::{Error, pg_types::boolean::parse_bool};

/// CREATE VIEW.
#[derive(Clone, Debug)]
pub struct CreateView {
    /// The view.
    pub name: ObjectName,
    /// True for OR REPLACE.
    pub or_replace: bool,
    /// Names for the first columns of the query.
    pub columns: Vec<String>,
    /// The query.
    pub query: Box<Query>,
    /// Bytes of the query in the text of the statement.
    pub query_bytes: Range<usize>,
    /// True for WITH CHECK OPTION.
    pub has_check_option: bool,
    /// The other options that are on.
    pub options: Vec<ViewOption>,
}

/// CREATE TABLE AS.
#[derive(Clone, Debug)]
pub struct CreateTableAs {
    /// The table.
    pub name: ObjectName,
    /// True if an existing relation of that name is no error.
    pub if_not_exists: bool,
    /// Names for the first columns of the query.
    pub columns: Vec<String>,
    /// The query.
    pub query: Box<Query>,
    /// False for WITH NO DATA.
    pub with_data: bool,
    /// The action of ON COMMIT.
    pub on_commit: Option<OnCommit>,
    /// The options after WITH.
    pub options: Vec<NamedOption>,
    /// True for UNLOGGED.
    pub is_unlogged: bool,
}

/// `ALTER VIEW … RENAME TO`.
#[derive(Clone, Debug)]
pub struct RenameView {
    /// The view.
    pub name: ObjectName,
    /// True if a missing view is no error.
    pub if_exists: bool,
    /// Its new name.
    pub to: String,
}

/// CREATE SEQUENCE.
#[derive(Clone, Debug)]
pub struct CreateSequence {
    /// The sequence.
    pub name: ObjectName,
    /// True if an existing relation of that name is no error.
    pub if_not_exists: bool,
    /// True for UNLOGGED.
    pub is_unlogged: bool,
    /// Its options.
    pub clauses: SequenceClauses,
}

/// ALTER SEQUENCE.
#[derive(Clone, Debug)]
pub struct AlterSequence {
    /// The sequence.
    pub name: ObjectName,
    /// True if a missing sequence is no error.
    pub if_exists: bool,
    /// The change.
    pub action: SequenceAction,
}

/// The action of ALTER SEQUENCE.
#[derive(Clone, Debug)]
pub enum SequenceAction {
    /// The options that change.
    Options(Box<SequenceClauses>),
    /// RENAME TO.
    Rename(String),
    /// SET LOGGED or SET UNLOGGED.
    SetPersistence,
}

/// COMMENT ON.
#[derive(Clone, Debug)]
pub struct CommentOn {
    /// The relation.
    pub relation: ObjectName,
    /// The part of the relation that gets the comment.
    pub target: CommentTarget,
    /// The comment; `None` to remove it.
    pub text: Option<String>,
}

/// The object of COMMENT ON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CommentTarget {
    /// The relation itself, which must be a `table`, `view`, `materialized view` or `sequence`, as given here.
    Relation(&'static str),
    /// Its column with this name.
    Column(String),
    /// Its constraint with this name.
    Constraint(String),
}

/// Parses the statement. Returns `None` and consumes nothing if it is of another kind.
pub(super) fn parse(parser: &mut Parser<'_>, sql: &str) -> Result<Option<Statement>, Error> {
    let mut reader = DefinitionReader { parser, sql };
    Ok(Some(if reader.words(&["create", "view"]) {
        reader.create_view(false)?
    } else if reader.words(&["create", "or", "replace", "view"]) {
        reader.create_view(true)?
    } else if reader.words(&["alter", "view"]) {
        reader.rename_view()?
    } else if reader.words(&["create", "materialized", "view"]) {
        reader.create_materialized()?
    } else if reader.words(&["alter", "materialized", "view"]) {
        reader.alter_materialized()?
    } else if reader.words(&["refresh", "materialized", "view"]) {
        reader.refresh_materialized()?
    } else if reader.words(&["create", "sequence"])
        || reader.words(&["create", "unlogged", "sequence"])
    {
        let is_unlogged = is_word(&reader.parser.get_previous_token().token, "unlogged");
        let if_not_exists = reader.words(&["if", "not", "exists"]);
        Statement::CreateSequence(Box::new(CreateSequence {
            if_not_exists,
            is_unlogged,
            name: reader.new_name()?,
            clauses: reader.sequence_clauses()?,
        }))
    } else if reader.words(&["alter", "sequence"]) {
        reader.alter_sequence()?
    } else if reader.words(&["listen"]) {
        Statement::Listen(reader.simple_name()?)
    } else if reader.words(&["unlisten"]) {
        Statement::Unlisten(
            (!reader.parser.consume_token(&Token::Mul))
                .then(|| reader.name_or_text())
                .transpose()?,
        )
    } else if reader.words(&["notify"]) {
        let channel = reader.simple_name()?;
        let payload = if reader.parser.consume_token(&Token::Comma) {
            reader.quoted_text()?
        } else {
            String::new()
        };
        Statement::Notify(channel, payload)
    } else if reader.words(&["comment", "on"]) {
        reader.comment()?
    } else {
        return Ok(reader.create_table_as()?.map(Statement::CreateTableAs));
    }))
}

/// Takes the INTO clause out of a query, and returns the equivalent CREATE TABLE AS; `None` if there is no such clause.
pub(super) fn select_into(query: &mut Query) -> Result<Option<CreateTableAs>, Error> {
    let Some(SelectInto { temporary, unlogged, table: _, targets }) = take_into(&mut query.body)
    else {
        return Ok(None);
    };
    let mut name = match targets.as_slice() {
        [Expr::Identifier(name)] => ObjectName::from(vec![name.clone()]),
        [Expr::CompoundIdentifier(parts)] => ObjectName::from(parts.clone()),
        _ => return Err(Error::of("42601", "SELECT INTO requires the name of one table")),
    };
    if temporary {
        temporary::make_temporary(&mut name)?;
    }
    let query = Box::new(query.clone());
    let create = CreateTableAs {
        name,
        if_not_exists: false,
        columns: Vec::new(),
        query,
        with_data: true,
        on_commit: None,
        options: Vec::new(),
        is_unlogged: unlogged,
    };
    Ok(Some(create))
}

/// Takes the INTO clause of the first SELECT.
fn take_into(body: &mut SetExpr) -> Option<SelectInto> {
    match body {
        SetExpr::Select(select) => select.into.take(),
        SetExpr::SetOperation { left, .. } => take_into(left),
        SetExpr::Query(query) => take_into(&mut query.body),
        _ => None,
    }
}

/// Returns the options of a view with their values, except for `check_option`.
fn read_view_options(given: &[NamedOption]) -> Result<Vec<(ViewOption, bool)>, Error> {
    let mut options = Vec::new();
    for (name, value) in given {
        let value = value.as_deref().unwrap_or("true");
        let invalid =
            || Error::of("22023", format_args!("invalid value for option \"{name}\": {value}"));
        match ViewOption::ALL.into_iter().find(|own| own.name() == name) {
            Some(option) => options.push((option, parse_bool(value).ok_or_else(invalid)?)),
            None if name != "check_option" => {
                return Err(Error::of("22023", format_args!("unrecognized parameter \"{name}\"")));
            }
            None if matches!(value.to_ascii_lowercase().as_str(), "local" | "cascaded") => {}
            None => return Err(invalid()),
        }
    }
    Ok(options)
}

/// The tokens of a statement, with its text for errors.
struct DefinitionReader<'p, 'a> {
    parser: &'p mut Parser<'a>,
    sql: &'p str,
}

impl<'a> DefinitionReader<'_, 'a> {
    fn create_view(&mut self, or_replace: bool) -> Result<Statement, Error> {
        let (name, columns) = (self.new_name()?, self.column_names()?);
        let options = if self.words(&["with"]) { self.option_list(false)? } else { Vec::new() };

        expect(self.parser, "as", self.sql)?;
        let start = self.next_byte();
        let query = self.by_sqlparser(Parser::parse_query)?;
        let query_bytes = self.bytes_from(start)?;
        let has_check_option = options.iter().any(|(name, _)| name == "check_option")
            || self.phrase("with check option")
            || self.phrase("with local check option")
            || self.phrase("with cascaded check option");
        Ok(Statement::CreateView(CreateView {
            name,
            or_replace,
            columns,
            query,
            query_bytes,
            has_check_option,
            options: read_view_options(&options)?
                .into_iter()
                .filter_map(|(option, is_on)| is_on.then_some(option))
                .collect(),
        }))
    }

    fn rename_view(&mut self) -> Result<Statement, Error> {
        let (if_exists, name) = (self.words(&["if", "exists"]), self.name()?);
        if !self.words(&["rename", "to"]) {
            return Err(Error::unsupported("ALTER VIEW without RENAME TO"));
        }
        Ok(Statement::RenameView(RenameView { name, if_exists, to: fold(&self.new_identifier()?) }))
    }

    fn alter_sequence(&mut self) -> Result<Statement, Error> {
        let (if_exists, name) = (self.words(&["if", "exists"]), self.name()?);
        let clauses = self.sequence_clauses()?;
        let action = if clauses != SequenceClauses::default() {
            SequenceAction::Options(Box::new(clauses))
        } else if self.words(&["rename", "to"]) {
            SequenceAction::Rename(fold(&self.new_identifier()?))
        } else if self.words(&["set", "logged"]) || self.words(&["set", "unlogged"]) {
            SequenceAction::SetPersistence
        } else {
            return Err(unexpected(self.parser, self.sql));
        };
        Ok(Statement::AlterSequence(Box::new(AlterSequence { name, if_exists, action })))
    }

    fn comment(&mut self) -> Result<Statement, Error> {
        if self.words(&["constraint"]) {
            let target =
                CommentTarget::Constraint(fold(&self.by_sqlparser(Parser::parse_identifier)?));
            if !self.words(&["on"]) {
                return Err(unexpected(self.parser, self.sql));
            }
            let relation = self.name()?;
            return Ok(Statement::Comment(CommentOn {
                relation,
                target,
                text: self.comment_text()?,
            }));
        }
        let kind = ["table", "view", "sequence"].into_iter().find(|kind| word(self.parser, kind));
        let kind =
            kind.or_else(|| self.words(&["materialized", "view"]).then_some("materialized view"));
        if kind.is_none() && !self.words(&["column"]) {
            let Token::Word(kind) = self.parser.peek_token().token else {
                return Err(unexpected(self.parser, self.sql));
            };
            return Err(Error::unsupported(format_args!(
                "COMMENT ON {}",
                kind.value.to_ascii_uppercase()
            )));
        }
        let mut relation = self.name()?;
        let target = match kind {
            Some(kind) => CommentTarget::Relation(kind),
            None => {
                let column = relation.0.pop().filter(|_| !relation.0.is_empty());
                let column = column.and_then(|column| column.as_ident().map(fold));
                CommentTarget::Column(
                    column.ok_or_else(|| Error::of("42601", "column name must be qualified"))?,
                )
            }
        };
        Ok(Statement::Comment(CommentOn { relation, target, text: self.comment_text()? }))
    }

    /// Parses `IS text`. NULL and an empty text remove the comment.
    fn comment_text(&mut self) -> Result<Option<String>, Error> {
        expect(self.parser, "is", self.sql)?;
        let text = (!self.words(&["null"])).then(|| self.quoted_text()).transpose()?;
        Ok(text.filter(|text| !text.is_empty()))
    }

    fn quoted_text(&mut self) -> Result<String, Error> {
        let text = match self.parser.peek_token().token {
            Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => text,
            Token::DollarQuotedString(text) => text.value,

            _ => return Err(unexpected(self.parser, self.sql)),
        };
        self.parser.advance_token();
        Ok(text)
    }

    fn create_table_as(&mut self) -> Result<Option<CreateTableAs>, Error> {
        let sql = self.sql;
        let is_unlogged = is_word(&self.parser.peek_nth_token_ref(1).token, "unlogged");
        let head = self.by_sqlparser(|parser| {
            let other = || ParserError::ParserError("another statement".to_owned());
            parser.maybe_parse(|parser| {
                DefinitionReader { parser, sql }.table_head().ok_or_else(other)
            })
        })?;
        let Some((if_not_exists, name, columns)) = head else { return Ok(None) };
        let query = self.by_sqlparser(Parser::parse_query)?;
        let with_data = self.data_clause();
        Ok(Some(CreateTableAs {
            name,
            if_not_exists,
            columns,
            query,
            with_data,
            on_commit: None,
            options: Vec::new(),
            is_unlogged,
        }))
    }

    /// Parses `CREATE TABLE [IF NOT EXISTS] name [(column, …)] AS`.
    fn table_head(&mut self) -> Option<(bool, ObjectName, Vec<String>)> {
        (self.words(&["create", "table"]) || self.words(&["create", "unlogged", "table"]))
            .then_some(())?;
        let head = (
            self.words(&["if", "not", "exists"]),
            self.new_name().ok()?,
            self.column_names().ok()?,
        );
        self.parser.parse_keyword(Keyword::AS).then_some(head)
    }

    /// Parses a list of names in parentheses, if there is one.
    fn column_names(&mut self) -> Result<Vec<String>, Error> {
        let mut names = Vec::new();
        let mut separator = Token::LParen;
        while self.parser.consume_token(&separator) {
            names.push(fold(&self.new_identifier()?));
            separator = Token::Comma;
        }
        match names.is_empty() || self.parser.consume_token(&Token::RParen) {
            true => Ok(names),
            false => Err(unexpected(self.parser, self.sql)),
        }
    }

    fn name(&mut self) -> Result<ObjectName, Error> {
        self.by_sqlparser(|parser| parser.parse_object_name(false))
    }

    /// Parses the name of a new relation.
    fn new_name(&mut self) -> Result<ObjectName, Error> {
        let mut parts = vec![self.new_identifier()?];
        while self.parser.consume_token(&Token::Period) {
            parts.push(self.by_sqlparser(Parser::parse_identifier)?);
        }
        Ok(ObjectName::from(parts))
    }

    /// Parses a name, and refuses a reserved word: a query would read it as something else.
    fn new_identifier(&mut self) -> Result<Ident, Error> {
        match &self.parser.peek_token_ref().token {
            Token::Word(name) if is_name(&name.to_ident(self.parser.peek_token_ref().span)) => {
                self.by_sqlparser(Parser::parse_identifier)
            }
            _ => Err(unexpected(self.parser, self.sql)),
        }
    }

    /// Consumes these words if all of them come next; returns true if they did.
    fn words(&mut self, wanted: &[&str]) -> bool {
        let mut numbered = wanted.iter().enumerate();
        let found =
            numbered.all(|(at, wanted)| is_word(&self.parser.peek_nth_token_ref(at).token, wanted));
        if found {
            wanted.iter().for_each(|_| self.parser.advance_token());
        }
        found
    }

    fn by_sqlparser<T>(
        &mut self,
        parse: impl FnOnce(&mut Parser<'a>) -> Result<T, ParserError>,
    ) -> Result<T, Error> {
        parse(self.parser).map_err(|error| {
            let error = syntax_error(&error, self.sql);
            let has_place = error.position.is_some() || error.state.0 != "42601";
            if has_place { error } else { unexpected(self.parser, self.sql) }
        })
    }
}
