//! Parses one statement.

use std::sync::Arc;

use sqlparser::{
    ast::{self, Expr, ObjectType, SelectItem, SetExpr},
    keywords::Keyword,
    parser::{IsOptional, Parser, ParserError},
    tokenizer::Token,
};

use super::{
    DropRelations, DroppedKind, PrepareStatement, Statement, cursor,
    feature_name::{partitioning_clause, statement_name},
    row_change::query_or_change,
};
use crate::{
    Error,
    parser::{
        call_places::{CallPlaces, HasEffects},
        copy,
        copy::Source,
        definition,
        definition::{CreateTableAs, CreateView, temporary::TemporaryClauses},
        fold, role, set,
        syntax::{is_name, parser, syntax_error},
        table_options,
        tokens::{is_word, unexpected},
    },
};

/// First words of PostgreSQL's statements.
const COMMANDS: &str = "\
    ABORT ALTER ANALYSE ANALYZE BEGIN CALL CHECKPOINT CLOSE CLUSTER COMMENT COMMIT COPY CREATE DEALLOCATE DECLARE DELETE \
    DISCARD DO DROP END EXECUTE EXPLAIN FETCH GRANT IMPORT INSERT LISTEN LOAD LOCK MERGE MOVE NOTIFY PREPARE REASSIGN \
    REFRESH REINDEX RELEASE RESET REVOKE ROLLBACK SAVEPOINT SECURITY SELECT SET SHOW START TABLE TRUNCATE UNLISTEN \
    UPDATE VACUUM VALUES WITH";
/// Statements of which sqlparser knows the syntax. It knows others in part, or not at all.
const PARSED: [&str; 24] = [
    "ALTER TABLE",
    "ANALYZE",
    "BEGIN",
    "CREATE INDEX",
    "CREATE TABLE",
    "CREATE VIEW",
    "DELETE",
    "DROP INDEX",
    "DROP MATERIALIZED VIEW",
    "DROP SEQUENCE",
    "DROP TABLE",
    "DROP VIEW",
    "EXPLAIN",
    "INSERT",
    "LOCK",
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

/// Parses one statement. Refuses it if a function that `has_effects` might not run exactly as often as the statement says.
pub fn parse(sql: &str, has_effects: HasEffects) -> Result<Statement, Error> {
    let places = CallPlaces { has_effects };
    let mut parser = parser(sql)?;
    while parser.consume_token(&Token::SemiColon) {}
    if let Some(statement) = cursor::parse(&mut parser, sql, places)? {
        return end(&mut parser, sql).map(|()| Statement::Cursor(statement));
    }
    let (parser, temporary) = TemporaryClauses::take(parser, sql)?;
    temporary.store(parse_tokens(parser, sql, &places)?)
}

fn parse_tokens(parser: Parser<'_>, sql: &str, places: &CallPlaces) -> Result<Statement, Error> {
    if is_word(&parser.peek_token_ref().token, "create")
        && statement_name(&parser) == "CREATE TABLE"
        && let Some(clause) = partitioning_clause(&parser)
    {
        let error = Error::unsupported(format_args!("{clause} (use create_hypertable instead)"));
        return Ok(Statement::Unsupported(Box::new(error)));
    }
    let (mut parser, options) = table_options::take_storage_clauses(parser, sql)?;
    if let Some(mut statement) = parse_by_hand(&mut parser, sql)? {
        end(&mut parser, sql)?;
        if let Statement::CreateTableAs(create) = &mut statement {
            create.options = options;
        }
        if let Statement::CreateView(CreateView { query, .. })
        | Statement::CreateTableAs(CreateTableAs { query, .. }) = &statement
        {
            places.check_inner_query(query)?;
        } else if let Statement::AlterTable(alter) = &statement {
            let tree = alter.standard_tree();
            check_names(&tree, sql)?;
            places.check_statement(&tree)?;
        } else if let Statement::CreateMaterialized(create) = &statement {
            places.check_inner_query(&create.view.query)?;
        } else if let Statement::CopyTo(copy) = &statement
            && let Source::Query(query) = &copy.source
        {
            places.check_inner_query(query)?;
        }
        return Ok(statement);
    }
    let mut tree = Box::new(parse_tree(&mut parser, sql)?);
    if let Err(error) = end(&mut parser, sql) {
        // sqlparser does not know all clauses of the statements that cannot run.
        return Err(if let Statement::Unsupported(refusal) = convert_tree(tree) {
            *refusal
        } else {
            error
        });
    }
    if let ast::Statement::Query(query) = tree.as_mut()
        && let Some(create) = definition::select_into(query)?
    {
        places.check_inner_query(&create.query)?;
        return Ok(Statement::CreateTableAs(create));
    }
    if let ast::Statement::CreateTable(create) = tree.as_mut() {
        table_options::store_options(create, options);
    }
    places.check_statement(&tree)?;
    Ok(convert_tree(tree))
}

/// Parses a statement that has a parser of its own. Returns `None` and consumes nothing if it is another one.
fn parse_by_hand(parser: &mut Parser<'_>, sql: &str) -> Result<Option<Statement>, Error> {
    if let Some(statement) = definition::routine::parse(parser, sql)? {
        return Ok(Some(statement));
    }
    if let Some(statement) = definition::object::database::parse(parser, sql)? {
        return Ok(Some(Statement::Database(Box::new(statement))));
    }
    if let Some(statement) = definition::object::parse(parser, sql)? {
        return Ok(Some(Statement::Object(Box::new(statement))));
    }
    if let Some(statement) = role::parse(parser, sql)? {
        return Ok(Some(Statement::Role(statement)));
    }
    if let Some(definition) = definition::parse(parser, sql)? {
        return Ok(Some(definition));
    }
    if ["analyse", "analyze", "vacuum"]
        .iter()
        .any(|verb| is_word(&parser.peek_token_ref().token, verb))
    {
        return parser.maybe_parse(parse_maintenance).map_err(|error| syntax_error(&error, sql));
    }
    let keyword = match &parser.peek_token_ref().token {
        Token::EOF => return Ok(Some(Statement::Empty)),
        Token::Word(word) if word.quote_style.is_none() => word.keyword,
        _ => Keyword::NoKeyword,
    };
    Ok(match keyword {
        Keyword::BEGIN | Keyword::START => Some(set::parse_begin(parser, sql)?),
        Keyword::SET => Some(set::parse_set(parser, sql)?),
        Keyword::RESET => Some(set::parse_reset(parser, sql)?),
        Keyword::SHOW => Some(set::parse_show(parser, sql)?),
        Keyword::DISCARD => Some(set::parse_discard(parser, sql)?),
        Keyword::COPY => {
            let copy = Box::new(copy::parse_copy(parser, sql)?);
            Some(if copy.from { Statement::CopyFrom(copy) } else { Statement::CopyTo(copy) })
        }
        Keyword::ALTER => {
            definition::alter_table::parse(parser, sql)?.map(|alter| match table_options::of_alter(
                &alter,
            ) {
                Some(options) => Statement::TableOptions(Box::new(options)),
                None => Statement::AlterTable(Box::new(alter)),
            })
        }
        _ => None,
    })
}

/// Parses ANALYZE or VACUUM with a list of tables. sqlparser knows only one.
fn parse_maintenance(parser: &mut Parser<'_>) -> Result<Statement, ParserError> {
    let is_vacuum = is_word(&parser.next_token().token, "vacuum");
    let is_at_end = |parser: &Parser<'_>| {
        matches!(parser.peek_token_ref().token, Token::EOF | Token::SemiColon)
    };
    let analyzes = parser.parse_keyword(Keyword::ANALYZE);
    let mut tables = Vec::new();
    if !is_at_end(parser) {
        tables = parser.parse_comma_separated(|parser| {
            let name = parser.parse_object_name(false)?;
            parser.parse_parenthesized_column_list(IsOptional::Optional, false).map(|_| name)
        })?;
    }
    if !is_at_end(parser) {
        return parser.expected("end of statement", parser.peek_token());
    }
    Ok(if is_vacuum {
        Statement::Vacuum(analyzes.then_some(tables))
    } else {
        Statement::Analyze(tables)
    })
}

/// Converts a tree of sqlparser. Kinds that are not listed here cannot run.
fn convert_tree(tree: Box<ast::Statement>) -> Statement {
    use ast::Statement as Ast;
    match *tree {
        Ast::Query(_) | Ast::Insert(_) | Ast::Update(_) | Ast::Delete(_) | Ast::Merge(_) => {
            query_or_change(tree)
        }
        Ast::Explain { .. } => Statement::Explain(tree),
        Ast::Commit { chain, .. } => Statement::Commit { chain },
        Ast::Rollback { chain, savepoint: None } => Statement::Rollback { chain },
        Ast::Rollback { savepoint: Some(name), .. } => Statement::RollbackTo(name),
        Ast::Savepoint { name } => Statement::Savepoint(name),
        Ast::ReleaseSavepoint { name } => Statement::Release(name),
        Ast::Prepare { name, data_types: types, statement } => {
            let statement = Arc::new(convert_tree(statement));
            Statement::Prepare(PrepareStatement { name, types, statement })
        }
        Ast::Execute { name: Some(name), parameters, .. } => Statement::Execute(name, parameters),
        Ast::Deallocate { name, .. } => {
            Statement::Deallocate(Some(fold(&name)).filter(|name| name != "all"))
        }
        Ast::Analyze(analyze) => {
            Statement::Analyze(analyze.table_name.clone().into_iter().collect())
        }
        Ast::Vacuum(_) => Statement::Vacuum(None),

        Ast::Call(function) => Statement::Call(Box::new(function)),
        Ast::CreateTable(create) => Statement::CreateTable(Box::new(create)),
        Ast::Lock(lock) => Statement::LockTable(lock),
        Ast::Truncate(truncate) => Statement::Truncate(Box::new(truncate)),
        Ast::Drop { object_type: ObjectType::Table, names, if_exists, cascade, .. } => {
            Statement::Drop(DroppedKind::Table, DropRelations { names, if_exists, cascade })
        }
        Ast::Drop { object_type: ObjectType::View, names, if_exists, cascade, .. } => {
            Statement::Drop(DroppedKind::View, DropRelations { names, if_exists, cascade })
        }
        Ast::Drop {
            object_type: ObjectType::MaterializedView, names, if_exists, cascade, ..
        } => Statement::Drop(
            DroppedKind::MaterializedView,
            DropRelations { names, if_exists, cascade },
        ),
        Ast::Drop { object_type: ObjectType::Sequence, names, if_exists, cascade, .. } => {
            Statement::Drop(DroppedKind::Sequence, DropRelations { names, if_exists, cascade })
        }
        _ => Statement::Unsupported(Box::new(unsupported_statement(&tree))),
    }
}

/// Parses a statement by sqlparser.
fn parse_tree(parser: &mut Parser<'_>, sql: &str) -> Result<ast::Statement, Error> {
    let name = statement_name(parser);
    let first = name.split(' ').next().unwrap_or_default();
    if !name.is_empty() && !COMMANDS.split_whitespace().any(|command| command == first) {
        return Err(unexpected(parser, sql));
    }
    if name.ends_with(" PREPARED") {
        return Err(Error::unsupported(name));
    }
    let tree = match parser.parse_statement() {
        Ok(tree) => tree,
        Err(error) => {
            let is_parsed = PARSED.contains(&name.as_str());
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
            // Every word can follow a period.
            let parts =
                table.name.0.iter().take(1).filter_map(ast::ObjectNamePart::as_ident).cloned();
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

/// Parses one statement by sqlparser alone, without the parsers for single kinds.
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
    select_in("SELECT 1", expressions)
}

/// Like [`select_of`], with the other clauses of a plain SELECT.
pub fn select_in(query: &str, expressions: &[Expr]) -> Result<ast::Statement, Error> {
    let mut ast = one_statement(query)?;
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

/// The error for a statement that can be parsed but not executed.
pub fn unsupported_statement(statement: &ast::Statement) -> Error {
    match statement {
        ast::Statement::Commit { .. } | ast::Statement::Rollback { .. } => {
            Error::unsupported("AND CHAIN")
        }
        other => {
            let text = other.to_string();
            // The printer does not write all literals in a form that the lexer reads.
            let head: String =
                text.chars().take_while(|c| c.is_ascii_uppercase() || *c == ' ').collect();
            parser(&head)
                .map_or_else(|error| error, |parser| Error::unsupported(statement_name(&parser)))
        }
    }
}
