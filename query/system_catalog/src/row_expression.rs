//! Converts the expressions of checks, generated columns and keys to their stored form, and back.

use std::ops::ControlFlow;

use hypertide_proto::schema::{Key, RowExpression, TableSchema};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::schema::KeyDefinition,
    functions::quote_identifier,
    parser::{fold, parse_expression, tree_walk::walk_expressions_mut},
    quoting::quoted,
};
use sqlparser::{
    ast::{
        ArrayElemTypeDef, DataType, Expr, FunctionArg, FunctionArguments, Ident, ObjectName,
        ObjectNamePart, TypedString, UnaryOperator, Value,
    },
    tokenizer::Location,
};

/// A unique key in SQL syntax, with the current names of its columns.
#[derive(Debug)]
pub struct KeyTexts {
    pub elements: Vec<String>,
    pub predicate: Option<String>,
}

impl KeyTexts {
    pub fn of(columns: &TableSchema, key: &Key) -> Self {
        let Some(computed) = &key.computed else {
            let own = key.columns.iter().filter_map(|stored| columns.column_stored_as(stored));
            return Self::of_names(own.map(|column| &column.name));
        };
        let text = |stored| current_text(columns, stored);
        Self {
            elements: computed.elements.iter().map(text).collect(),
            predicate: computed.predicate.as_ref().map(text),
        }
    }

    pub fn of_names<'a>(names: impl Iterator<Item = &'a String>) -> Self {
        Self {
            elements: names.map(|name| quote_identifier(name).into_owned()).collect(),
            predicate: None,
        }
    }

    pub fn parse(&self, name: &str) -> Result<KeyDefinition, hypertide_sql::Error> {
        Ok(KeyDefinition {
            name: name.to_owned(),
            elements: self
                .elements
                .iter()
                .map(|text| parse_expression(text))
                .collect::<Result<_, _>>()?,
            predicate: self.predicate.as_deref().map(parse_expression).transpose()?,
        })
    }

    /// Returns the condition that the key concerns a row. It is never NULL.
    pub fn condition(&self) -> String {
        self.predicate
            .as_ref()
            .map_or_else(|| "true".to_owned(), |text| format!("({text}) IS TRUE"))
    }

    /// Returns the elements in a form that cannot fail for the rows which the predicate excludes.
    pub fn guarded_elements(&self) -> impl Iterator<Item = String> {
        self.elements.iter().map(|text| match &self.predicate {
            Some(predicate) if !matches!(parse_expression(text), Ok(Expr::Identifier(_))) => {
                format!("CASE WHEN {predicate} THEN {text} END")
            }
            _ => format!("({text})"),
        })
    }
}

/// Returns the stored form of an expression over the columns of the table with this name.
pub fn to_stored(table: &str, columns: &TableSchema, expr: &Expr) -> Result<RowExpression, Error> {
    let (mut expr, mut read) = (expr.clone(), Vec::new());
    let whole_row = walk_expressions_mut(&mut expr, |part| {
        // The table may be renamed.
        if let Expr::CompoundIdentifier(names) = part
            && let [.., qualifier, column] = names.as_slice()
            && fold(qualifier) == table
        {
            *part = Expr::Identifier(column.clone());
        }
        let Expr::Identifier(name) = part else { return ControlFlow::Continue(()) };
        match columns.column(&fold(name)).map(|column| column.reference()) {
            Some(column) if !read.contains(&column) => read.push(column),
            None if fold(name) == table => return ControlFlow::Break(()),
            _ => {}
        }
        ControlFlow::Continue(())
    });
    let text = print_expression(expr.clone());
    // The printer of syntax trees does not know all of PostgreSQL's syntax.
    if whole_row.is_break() || parse_expression(&text).ok() != Some(expr) {
        return Err(Error::unsupported(format_args!("storing the expression {text}")));
    }
    Ok(RowExpression { text, columns: read })
}

/// Replaces the literals at these places in the text of a stored expression, and gives schemas to the calls there.
pub fn replace_literals(stored: &mut String, literals: &[(Location, String)]) -> Result<(), Error> {
    let mut expr = parse_expression(stored)?;
    let _ = walk_expressions_mut(&mut expr, |part| {
        if let Expr::Value(literal) | Expr::TypedString(TypedString { value: literal, .. }) = part
            && let Some((_, text)) = literals.iter().find(|(start, _)| *start == literal.span.start)
        {
            literal.value = Value::SingleQuotedString(text.clone());
        } else if let Expr::Function(call) = part
            && let [ObjectNamePart::Identifier(name)] = call.name.0.as_slice()
            && let Some((_, schema)) = literals.iter().find(|(start, _)| *start == name.span.start)
        {
            call.name.0.insert(0, ObjectNamePart::Identifier(Ident::new(schema)));
        }
        ControlFlow::<()>::Continue(())
    });
    *stored = print_expression(expr);
    Ok(())
}

/// Parses a stored expression, and gives its columns their current names.
pub fn parse(columns: &TableSchema, stored: &RowExpression) -> Result<Expr, Error> {
    let mut expr = parse_expression(&stored.text)?;
    let _ = walk_expressions_mut(&mut expr, |part| {
        if let Expr::Identifier(name) = part
            && let Some(old) = stored.columns.iter().find(|column| column.name == fold(name))
            && let Some(new) = columns.column_stored_as(&old.stored)
        {
            *name = match quote_identifier(&new.name) == new.name {
                true => Ident::new(&new.name),
                false => Ident::with_quote('"', &new.name),
            };
        }
        ControlFlow::<()>::Continue(())
    });
    Ok(expr)
}

/// Returns the text of a stored expression with the current names of its columns.
pub fn current_text(columns: &TableSchema, stored: &RowExpression) -> String {
    // A text that this version cannot parse is shown as it is. Statements that need it report the error.
    parse(columns, stored).map_or_else(|_| stored.text.clone(), print_expression)
}

/// Returns the text of an expression whose columns and types may have any names. A superuser's restore runs this text.
pub fn print_expression(mut expr: Expr) -> String {
    let _ = walk_expressions_mut(&mut expr, |part| {
        match part {
            Expr::Identifier(name) => escape_identifier(name),
            Expr::Function(call) => {
                escape_name(&mut call.name);
                escape_argument_names(&mut call.args);
            }
            Expr::Cast { data_type, .. } | Expr::TypedString(TypedString { data_type, .. }) => {
                escape_type(data_type)
            }
            // The printer would join two prefix operators to one, or to the start of a comment.
            Expr::UnaryOp { op, expr: operand } if *op != UnaryOperator::Not => {
                let text = operand.to_string();
                if text.starts_with(['+', '-', '~', '@', '|', '!', '#', '?']) {
                    **operand = Expr::Identifier(Ident::new(format!(" {text}")));
                }
            }
            _ => {}
        }
        ControlFlow::<()>::Continue(())
    });
    expr.to_string()
}

/// Returns true for the text of a call or of a number.
pub(crate) fn is_call_or_number(text: &str) -> bool {
    text.parse::<i64>().is_ok() || matches!(parse_bare(text), Some(Expr::Function(_)))
}

/// Returns true for the text of a column's name.
pub(crate) fn is_column(text: &str) -> bool {
    matches!(parse_bare(text), Some(Expr::Identifier(_)))
}

/// Splits the text of an expression into its value and its final COLLATE clause, which may be empty.
pub(crate) fn split_collation(text: &str) -> (String, String) {
    match parse_bare(text) {
        Some(Expr::Collate { expr, collation }) => {
            (print_expression(*expr), format!(" COLLATE {}", print_name(collation)))
        }
        _ => (text.to_owned(), String::new()),
    }
}

/// Parses an expression without its outer parentheses.
fn parse_bare(text: &str) -> Option<Expr> {
    let mut expr = parse_expression(text).ok()?;
    while let Expr::Nested(inner) = expr {
        expr = *inner;
    }
    Some(expr)
}

/// Like [`print_expression`], for a name.
pub fn print_name(mut name: ObjectName) -> String {
    escape_name(&mut name);
    name.to_string()
}

fn escape_argument_names(arguments: &mut FunctionArguments) {
    let FunctionArguments::List(list) = arguments else { return };
    for argument in &mut list.args {
        if let FunctionArg::Named { name, .. } = argument {
            escape_identifier(name);
        }
    }
}

fn escape_type(data_type: &mut DataType) {
    match data_type {
        DataType::Custom(name, _) => escape_name(name),
        DataType::Array(
            ArrayElemTypeDef::SquareBracket(element, _)
            | ArrayElemTypeDef::AngleBracket(element)
            | ArrayElemTypeDef::Parenthesis(element)
            | ArrayElemTypeDef::Qualified(element, _),
        ) => escape_type(element),
        _ => {}
    }
}

fn escape_name(name: &mut ObjectName) {
    for part in &mut name.0 {
        if let ObjectNamePart::Identifier(part) = part {
            escape_identifier(part);
        }
    }
}

/// Writes the quotes into the name itself. The printer of syntax trees does not double a quote after a backslash or a quote.
fn escape_identifier(name: &mut Ident) {
    if name.quote_style.take().is_some() {
        name.value = quoted(&name.value);
    }
}
