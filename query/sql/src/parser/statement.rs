//! Parses one statement.

use sqlparser::{
    ast::{self, Expr, SelectItem, SetExpr},
    keywords::Keyword,
    parser::{Parser, ParserError},
    tokenizer::Token,
};

use super::{
    call_places,
    copy::{self, Copy, Source},
    definition::{self, DefiningStatement},
    role::{self, RoleStatement},
    set::{self, Set},
    syntax::{is_name, parser, syntax_error},
    table_options::{self, TableOptions},
    tokens::unexpected,
};
use crate::Error;

/// First words of PostgreSQL's statements.
const COMMANDS: &str = "\
    ABORT ALTER ANALYSE ANALYZE BEGIN CALL CHECKPOINT CLOSE CLUSTER COMMENT COMMIT COPY CREATE DEALLOCATE DECLARE DELETE \
    DISCARD DO DROP END EXECUTE EXPLAIN FETCH GRANT IMPORT INSERT LISTEN LOAD LOCK MERGE MOVE NOTIFY PREPARE REASSIGN \
    REFRESH REINDEX RELEASE RESET REVOKE ROLLBACK SAVEPOINT SECURITY SELECT SET SHOW START TABLE TRUNCATE UNLISTEN \
    UPDATE VACUUM VALUES WITH";
/// Statements of which sqlparser knows the syntax. It knows others in part, or not at all.
const PARSED: [&str; 23] = [
    "ALTER TABLE",
    "ANALYZE",
    "BEGIN",
    "CREATE INDEX",
    "CREATE MATERIALIZED VIEW",
    "CREATE TABLE",
    "CREATE VIEW",
    "DELETE",
    "DROP INDEX",
    "DROP SEQUENCE",
    "DROP TABLE",
    "DROP VIEW",
    "EXPLAIN",
    "INSERT",
    "MERGE",
    "PREPARE",
    "SAVEPOINT",
    "SELECT",
    "START TRANSACTION",
    "TRUNCATE",
    "UPDATE",
    "VALUES",
    "WITH",
];
/// Words between the first one and the kind of an object.
const OPTIONS: [Keyword; 7] = [
    Keyword::GLOBAL,
    Keyword::LOCAL,
    Keyword::OR,
    Keyword::REPLACE,
    Keyword::TEMP,
    Keyword::TEMPORARY,
    Keyword::UNIQUE,
];
/// Kinds of objects that sqlparser does not know.
const OTHER_OBJECTS: [&str; 4] = ["conversion", "publication", "routine", "subscription"];
/// Greatest number of words in the name of a statement.
const NAME_WORDS_MAX: usize = 3;

/// A parsed statement.
#[derive(Clone, Debug)]
pub enum Statement {
    /// No statement: the text is empty.
    Empty,
    /// SET in all its forms.
    Set(Set),
    /// RESET of one setting, or of all.
    Reset(Option<String>),
    /// SHOW of one setting, or of all.
    Show(Option<String>),
    /// DISCARD ALL.
    Discard,
    /// DISCARD SEQUENCES.
    DiscardSequences,
    /// COPY.
    Copy(Box<Copy>),
    /// ALTER TABLE … SET (…) and RESET (…).
    TableOptions(Box<TableOptions>),
    /// CREATE ROLE, GRANT and the like.
    Role(Box<RoleStatement>),
    /// CREATE VIEW, CREATE SEQUENCE, COMMENT and the like.
    Definition(Box<DefiningStatement>),
    /// Everything else.
    Sql(Box<ast::Statement>),
}

impl Statement {
    /// Returns true if the text of the statement may have a password in it.
    pub fn may_hold_password(&self) -> bool {
        match self {
            Self::Role(_) => true,
            Self::Sql(ast) => matches!(ast.as_ref(), ast::Statement::Prepare { .. }),
            _ => false,
        }
    }
}

/// Parses one statement.
pub fn parse(sql: &str) -> Result<Statement, Error> {
    let mut parser = parser(sql)?;
    while parser.consume_token(&Token::SemiColon) {}
    if let Some(statement) = role::parse(&mut parser, sql)? {
        return Ok(Statement::Role(Box::new(statement)));
    }
    if let Some(definition) = definition::parse(&mut parser, sql)? {
        end(&mut parser, sql)?;
        return defining(definition);
    }
    let first = parser.peek_token();
    let keyword = match &first.token {
        Token::EOF => return Ok(Statement::Empty),
        Token::Word(word) if word.quote_style.is_none() => word.keyword,
        _ => Keyword::NoKeyword,
    };
    let mut statement = match keyword {
        Keyword::SET => set::parse_set(&mut parser, sql)?,
        Keyword::RESET => set::parse_reset(&mut parser, sql)?,
        Keyword::SHOW => set::parse_show(&mut parser, sql)?,
        Keyword::DISCARD => set::parse_discard(&mut parser, sql)?,
        Keyword::COPY => Statement::Copy(Box::new(copy::parse_copy(&mut parser, sql)?)),
        Keyword::ALTER => match table_options::parse_alter(&mut parser, sql)? {
            Some(options) => Statement::TableOptions(Box::new(options)),
            None => other(&mut parser, sql)?,
        },
        _ => other(&mut parser, sql)?,
    };
    end(&mut parser, sql)?;
    if let Statement::Sql(ast) = &mut statement
        && let ast::Statement::Query(query) = ast.as_mut()
        && let Some(definition) = definition::select_into(query)?
    {
        return defining(definition);
    }
    match &statement {
        Statement::Sql(ast) => call_places::check(ast, call_places::certain_calls(ast))?,
        Statement::Copy(copy) => {
            if let Source::Query(query) = &copy.source {
                call_places::check(query, 0)?;
            }
        }
        _ => {}
    }
    Ok(statement)
}

fn defining(definition: DefiningStatement) -> Result<Statement, Error> {
    definition.query().map_or(Ok(()), |query| call_places::check(query, 0))?;
    Ok(Statement::Definition(Box::new(definition)))
}

fn other(parser: &mut Parser<'_>, sql: &str) -> Result<Statement, Error> {
    parse_tree(parser, sql).map(|tree| Statement::Sql(Box::new(tree)))
}

/// Parses a statement by sqlparser.
fn parse_tree(parser: &mut Parser<'_>, sql: &str) -> Result<ast::Statement, Error> {
    let name = statement_name(parser);
    let first = name.split(' ').next().unwrap_or_default();
    if !name.is_empty() && !COMMANDS.split_whitespace().any(|command| command == first) {
        return Err(unexpected(parser, sql));
    }
    let tree = match parser.parse_statement() {
        Ok(tree) => tree,
        Err(error) => {
            let is_parsed = PARSED.iter().any(|known| name.starts_with(known));
            if !is_parsed && !matches!(name.as_str(), "" | "ALTER" | "CREATE" | "DROP") {
                return Err(Error::unsupported(name));
            }
            let error = syntax_error(&error, sql);
            let has_place = error.position.is_some() || error.state.0 != "42601";
            return Err(if has_place { error } else { unexpected(parser, sql) });
        }
    };
    check_names(&tree, sql)?;
    Ok(tree)
}

/// Refuses new tables and columns whose names need quotes. A query would read such a name as something else.
fn check_names(tree: &ast::Statement, sql: &str) -> Result<(), Error> {
    let added = |operation: &ast::AlterTableOperation| match operation {
        ast::AlterTableOperation::AddColumn { column_def, .. } => Some(column_def.name.clone()),
        _ => None,
    };
    let names: Vec<ast::Ident> = match tree {
        ast::Statement::CreateTable(table) => {
            let parts = table.name.0.iter().filter_map(ast::ObjectNamePart::as_ident).cloned();
            parts.chain(table.columns.iter().map(|column| column.name.clone())).collect()
        }
        ast::Statement::AlterTable(table) => table.operations.iter().filter_map(added).collect(),
        _ => return Ok(()),
    };
    match names.iter().find(|name| !is_name(name)) {
        Some(name) => {
            let message = format!("Expected: a name, found: {name}{}", name.span.start);
            Err(syntax_error(&ParserError::ParserError(message), sql))
        }
        None => Ok(()),
    }
}

/// Returns the first keywords of a statement without options, such as `CREATE TABLE`.
fn statement_name(parser: &Parser<'_>) -> String {
    let words = (0..).map_while(|at| match &parser.peek_nth_token_ref(at).token {
        Token::Word(word) => Some((at, word)),
        _ => None,
    });
    let words = words.filter(|(_, word)| !OPTIONS.contains(&word.keyword));
    let words = words.take_while(|(at, word)| {
        let is_object = OTHER_OBJECTS.iter().any(|object| word.value.eq_ignore_ascii_case(object));
        *at == 0 || is_object || word.keyword != Keyword::NoKeyword
    });
    let words = words.take(NAME_WORDS_MAX).map(|(_, word)| word.value.to_ascii_uppercase());
    words.collect::<Vec<String>>().join(" ")
}

/// Refuses tokens after the statement.
fn end(parser: &mut Parser<'_>, sql: &str) -> Result<(), Error> {
    let has_semicolon = parser.consume_token(&Token::SemiColon);
    while parser.consume_token(&Token::SemiColon) {}
    match parser.peek_token().token {
        Token::EOF => Ok(()),
        _ if has_semicolon => {
            Err(Error::of("42601", "cannot insert multiple commands into a prepared statement"))
        }
        _ => Err(unexpected(parser, sql)),
    }
}

/// Parses one statement by sqlparser alone, without the parsers of this folder.
pub fn one_statement(sql: &str) -> Result<ast::Statement, Error> {
    let mut parser = parser(sql)?;
    let tree = parse_tree(&mut parser, sql)?;
    end(&mut parser, sql)?;
    Ok(tree)
}

/// Parses an expression.
pub fn parse_expression(text: &str) -> Result<Expr, Error> {
    let mut parser = parser(text)?;
    let expr = parser.parse_expr().map_err(|error| syntax_error(&error, text))?;
    end(&mut parser, text)?;
    Ok(expr)
}

/// Builds a query that evaluates expressions, each with a unique alias.
pub fn select_of(expressions: &[Expr]) -> Result<ast::Statement, Error> {
    let mut ast = one_statement("SELECT 1")?;
    if let ast::Statement::Query(query) = &mut ast
        && let SetExpr::Select(select) = query.body.as_mut()
    {
        let item = |(number, expr): (usize, &Expr)| SelectItem::ExprWithAlias {
            expr: expr.clone(),
            alias: ast::Ident::new(format!("c{number}")),
        };
        select.projection = expressions.iter().enumerate().map(item).collect();
    }
    Ok(ast)
}

/// The error for a statement that can be parsed but not executed. It names the first keywords of the statement.
pub fn unsupported_statement(statement: &ast::Statement) -> Error {
    match statement {
        ast::Statement::Commit { .. } | ast::Statement::Rollback { .. } => {
            Error::unsupported("AND CHAIN")
        }
        other => {
            let text = other.to_string();
            let words: Vec<&str> = text
                .split_whitespace()
                .take_while(|word| {
                    word.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
                })
                .take(3)
                .collect();
            Error::unsupported(words.join(" "))
        }
    }
}
