//! Writes a statement of a bound body in PostgreSQL's normal form: with all parentheses, casts and qualifiers.
//!
//! The bound tree has lost the shape of the text. So the binder notes the meaning of each expression, and the deparser walks the
//! syntax tree with these notes. It returns `None` for syntax that it does not know, and the caller then shows the stored text.

mod expressions;
mod statements;

use std::{
    collections::HashMap,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
};

use sqlparser::ast::{Expr, Ident, Spanned as _, Statement, Value};

use super::RoutineInstance;
use crate::{
    binder::{
        Binder,
        tree::{ColumnId, Scalar, ScalarKind},
    },
    functions::quote_identifier,
    parser::fold,
    pg_types::pg_type::PgType,
};

/// Marks the end of a line, before which spaces are dropped. No literal has this character.
const LINE_END: char = '\0';

/// The session's names of objects.
pub struct ShownNames<'a> {
    /// Returns the name of a type.
    pub of_type: &'a dyn Fn(PgType) -> String,
    /// Returns true if a relation, given by schema and name, needs no schema.
    pub is_visible: &'a dyn Fn(&str, &str) -> bool,
}

impl std::fmt::Debug for ShownNames<'_> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("ShownNames")
    }
}

/// The meanings of a statement's expressions, by [`key_of`].
pub(in crate::binder) type ExpressionNotes = HashMap<u64, (PgType, Option<NameMeaning>)>;

/// The meaning of a name. Both parts are quoted.
#[derive(Clone, Debug)]
pub(in crate::binder) enum NameMeaning {
    /// A table and its column.
    Column(String, String),
    /// The routine and its parameter.
    Parameter(String, String),
}

struct BodyPrinter<'a> {
    binder: Binder<'a>,
    notes: ExpressionNotes,
    names: &'a ShownNames<'a>,
    /// Indentation of the current query's clauses; `None` within RETURN, which has one line.
    margin: Option<usize>,
    /// True within a query that has tables, where a parameter needs the name of its routine.
    has_tables: bool,
}

impl<'a> Binder<'a> {
    /// Returns the normal form of a statement in a body. The query that `is_return` stands for `RETURN …`.
    #[must_use]
    pub fn deparse_body_statement(
        mut self,
        instance: &RoutineInstance,
        statement: &Statement,
        is_return: bool,
        names: &'a ShownNames<'a>,
    ) -> Option<String> {
        self.enter_body(&instance.routine);
        self.notes = Some(HashMap::new());
        self.bind_statement(statement).ok()?;
        let notes = self.notes.take()?;
        let margin = (!is_return).then_some(1);
        let mut deparser = BodyPrinter { binder: self, notes, names, margin, has_tables: false };
        let text = deparser.write_statement(statement)?;
        let lines: Vec<_> = text.split(LINE_END).map(|line| line.trim_end_matches(' ')).collect();
        Some(lines.join("\n"))
    }

    /// Notes the meaning of an expression in the statement's own text.
    #[cold]
    pub(in crate::binder) fn note_expression(&mut self, expr: &Expr, value: &Scalar) {
        if self.is_in_stored_text {
            return;
        }
        let name = match expr {
            Expr::Identifier(name) => Some(name),
            Expr::CompoundIdentifier(names) => names.last(),
            _ => None,
        };
        let is_numbered =
            matches!(expr, Expr::Value(own) if matches!(own.value, Value::Placeholder(_)));
        let meaning = match (&value.kind, name) {
            (ScalarKind::Column(id), Some(name)) => self.qualify_column(*id, &fold(name)),
            _ if name.is_some() || is_numbered => self.qualify_parameter(value),
            _ => None,
        };
        if let Some(notes) = &mut self.notes {
            notes.insert(key_of(expr), (value.pg_type, meaning));
        }
    }

    /// Finds the table of a column, unless an inner table hides its name.
    fn qualify_column(&mut self, id: ColumnId, name: &str) -> Option<NameMeaning> {
        let table = self
            .scopes()
            .flat_map(|scope| &scope.tables)
            .find(|table| !table.is_join() && table.columns.iter().any(|own| own.id == id))?
            .name
            .clone();
        let found = self.bind_scope_name(&[table.as_str(), name].map(exact_name)).ok()?;
        (found.scalar.kind == ScalarKind::Column(id))
            .then(|| NameMeaning::Column(quote(&table), quote(name)))
    }

    /// Finds the name of a parameter, unless a column hides it.
    fn qualify_parameter(&mut self, value: &Scalar) -> Option<NameMeaning> {
        let body = self.routines.body.as_ref()?;
        let (name, _) = body.values.iter().find(|(name, own)| own == value && !name.is_empty())?;
        let meaning = NameMeaning::Parameter(quote(&body.routine), quote(name));
        let names = [body.routine.as_str(), name.as_str()].map(exact_name);
        self.bind_scope_name(&names).is_err().then_some(meaning)
    }
}

impl BodyPrinter<'_> {
    fn type_of(&self, expr: &Expr) -> Option<PgType> {
        self.notes.get(&key_of(expr)).map(|(pg_type, _)| *pg_type)
    }

    fn meaning_of(&self, expr: &Expr) -> Option<&NameMeaning> {
        self.notes.get(&key_of(expr))?.1.as_ref()
    }

    /// Returns the start of a line with this indentation, or a space within RETURN.
    fn new_line(&self, indent: usize) -> String {
        self.margin.map_or_else(
            || " ".to_owned(),
            |margin| format!("{LINE_END}{}", " ".repeat(margin + indent)),
        )
    }

    /// Writes a part with a wider margin.
    fn indented(
        &mut self,
        indent: usize,
        write: impl FnOnce(&mut Self) -> Option<String>,
    ) -> Option<String> {
        let outer = (self.margin, self.has_tables);
        self.margin = self.margin.map(|margin| margin + indent);
        let text = write(self);
        (self.margin, self.has_tables) = outer;
        text
    }
}

/// Identifies an expression by its content and place. Its address would not do, since the binder copies queries.
fn key_of(expr: &Expr) -> u64 {
    BuildHasherDefault::<DefaultHasher>::default().hash_one((expr, expr.span()))
}

fn exact_name(name: &str) -> Ident {
    Ident::with_quote('"', name)
}

fn quote(name: &str) -> String {
    quote_identifier(name).into_owned()
}

fn join(parts: impl Iterator<Item = Option<String>>, separator: &str) -> Option<String> {
    Some(parts.collect::<Option<Vec<_>>>()?.join(separator))
}
