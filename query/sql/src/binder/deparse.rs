//! Writes stored SQL in PostgreSQL's normal form: with all casts and qualifiers, and with all parentheses unless it is pretty.
//!
//! The bound tree has lost the shape of the text. So the binder notes the meaning of each expression, and the deparser walks the
//! syntax tree with these notes. It returns `None` for syntax that it does not know, and the caller then shows the stored text.

mod calls;
mod changes;
mod expressions;
mod from_items;
mod parentheses;
mod queries;

use std::{
    collections::HashMap,
    fmt::Display,
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
};

use sqlparser::ast::{Expr, Ident, SelectItem, Spanned as _, Statement, Value};

use self::{parentheses::ExpressionShape, queries::OutputTargets};
use crate::{
    binder::{
        Binder,
        routine::RoutineInstance,
        tree::{ColumnId, Scalar, ScalarKind},
    },
    functions::quote_identifier,
    parser::fold,
    pg_types::pg_type::PgType,
};

/// Marks the end of a line, before which spaces are dropped. No literal has this character.
const LINE_END: char = '\0';
/// Indentation of a query within another.
const QUERY_INDENT: isize = 8;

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

/// The kind of stored text for which a statement stands.
#[derive(Clone, Debug)]
pub enum TextForm {
    /// A statement of a routine's body.
    BodyStatement(Box<RoutineInstance>),
    /// The query for `RETURN …`.
    ReturnValue(Box<RoutineInstance>),
    /// The query of a view with these columns.
    View(Vec<String>),
    /// The select list of a query, whose values are converted to this type, unless it is unknown.
    Values(ColumnSpelling, PgType),
}

/// The way in which a text names columns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ColumnSpelling {
    /// With their table.
    Qualified,
    /// Alone.
    Unqualified,
    /// As `VALUE`, in the check of a domain.
    DomainValue,
}

/// A text in its normal form.
#[derive(Debug)]
pub struct NormalText {
    /// The text.
    pub text: String,
    /// True for an expression with the look of a call, which needs no parentheses in an index.
    pub is_call: bool,
}

/// The meanings of a statement's expressions, by [`key_of`].
pub(in crate::binder) type ExpressionNotes = HashMap<u64, ExpressionNote>;

/// The meaning of an expression.
#[derive(Debug)]
pub(in crate::binder) struct ExpressionNote {
    pg_type: PgType,
    domain: Option<PgType>,
    name: Option<NameMeaning>,
}

/// The meaning of a name. Both parts are quoted.
#[derive(Clone, Debug)]
enum NameMeaning {
    /// A table and its column.
    Column(String, String),
    /// The routine and its parameter.
    Parameter(String, String),
}

struct TextPrinter<'a> {
    binder: Binder<'a>,
    notes: ExpressionNotes,
    names: &'a ShownNames<'a>,
    spelling: ColumnSpelling,
    /// True if only the parentheses stand that PostgreSQL takes for necessary.
    is_pretty: bool,
    /// Indentation of the current query's clauses; `None` within RETURN, which has one line.
    margin: Option<isize>,
    /// Names of the tables in the current query and in those around it.
    tables: Vec<String>,
    /// Names and columns of the common table expressions in reach.
    common_tables: Vec<(String, Vec<String>)>,
}

impl<'a> Binder<'a> {
    /// Returns the normal form of the text for which a statement stands.
    #[must_use]
    pub fn deparse(
        mut self,
        statement: &Statement,
        form: &TextForm,
        is_pretty: bool,
        names: &'a ShownNames<'a>,
    ) -> Option<NormalText> {
        if let TextForm::BodyStatement(instance) | TextForm::ReturnValue(instance) = form {
            self.enter_body(&instance.routine);
        }
        self.notes = Some(HashMap::new());
        self.bind_statement(statement).ok()?;
        let notes = self.notes.take()?;
        let (margin, spelling) = match form {
            TextForm::BodyStatement(_) => (Some(1), ColumnSpelling::Qualified),
            TextForm::ReturnValue(_) => (None, ColumnSpelling::Qualified),
            TextForm::View(_) => (Some(0), ColumnSpelling::Qualified),
            TextForm::Values(spelling, _) => (Some(-QUERY_INDENT), *spelling),
        };
        let (tables, common_tables) = Default::default();
        let mut printer = TextPrinter {
            binder: self,
            notes,
            names,
            spelling,
            is_pretty,
            margin,
            tables,
            common_tables,
        };
        let NormalText { text, is_call } = printer.write_form(statement, form)?;
        let lines: Vec<_> = text.split(LINE_END).map(|line| line.trim_end_matches(' ')).collect();
        Some(NormalText { text: lines.join("\n"), is_call })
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
        let note =
            ExpressionNote { pg_type: value.pg_type, domain: self.domain_of(value), name: meaning };
        if let Some(notes) = &mut self.notes {
            notes.insert(key_of(expr), note);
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
        let [routine, name] = self.parameter_names(value)?;
        let is_free = self.bind_scope_name(&[exact_name(&routine), exact_name(&name)]).is_err();
        is_free.then(|| NameMeaning::Parameter(quote(&routine), quote(&name)))
    }
}

impl TextPrinter<'_> {
    fn write_form(&mut self, statement: &Statement, form: &TextForm) -> Option<NormalText> {
        let text = match (form, statement) {
            (TextForm::BodyStatement(_), Statement::Query(query)) => {
                self.write_query(query, OutputTargets::UNNAMED)?.text
            }
            (TextForm::BodyStatement(_), change) => self.write_change(change)?,
            (TextForm::View(names), Statement::Query(query)) => {
                format!(
                    " {}",
                    self.write_query(query, OutputTargets { names: Some(names), types: &[] })?.text
                )
            }
            (TextForm::ReturnValue(_), _) => {
                format!("RETURN {}", self.write_values(statement, PgType::TEXT)?.text)
            }
            (TextForm::Values(_, target), _) => return self.write_values(statement, *target),
            (TextForm::View(_), _) => return None,
        };
        Some(NormalText { text, is_call: false })
    }

    fn write_values(&mut self, statement: &Statement, target: PgType) -> Option<NormalText> {
        let Statement::Query(query) = statement else { return None };
        let values = query.body.as_select()?.projection.iter().map(|item| match item {
            SelectItem::UnnamedExpr(value) => self.write_stored(value, target),
            _ => None,
        });
        let values: Vec<_> = values.collect::<Option<_>>()?;
        let is_call = values
            .iter()
            .all(|own| matches!(own.shape, ExpressionShape::Call | ExpressionShape::LikeCall));
        Some(NormalText { text: join(values.into_iter().map(Some), ", ")?, is_call })
    }

    fn type_of(&self, expr: &Expr) -> Option<PgType> {
        self.notes.get(&key_of(expr)).map(|note| note.pg_type)
    }

    /// Like [`Self::type_of`], with the domain in place of its base type.
    fn declared_type_of(&self, expr: &Expr) -> Option<PgType> {
        self.notes.get(&key_of(expr)).map(|note| note.domain.unwrap_or(note.pg_type))
    }

    fn meaning_of(&self, expr: &Expr) -> Option<&NameMeaning> {
        self.notes.get(&key_of(expr))?.name.as_ref()
    }

    /// Returns the start of a line with this indentation, or a space within RETURN.
    fn new_line(&self, indent: isize) -> String {
        self.margin.map_or_else(
            || " ".to_owned(),
            |margin| format!("{LINE_END}{}", " ".repeat((margin + indent).max(0).unsigned_abs())),
        )
    }

    /// Writes a part with a wider margin.
    fn indented<T>(
        &mut self,
        indent: isize,
        write: impl FnOnce(&mut Self) -> Option<T>,
    ) -> Option<T> {
        let outer = self.margin;
        self.margin = outer.map(|margin| margin + indent);
        let text = write(self);
        self.margin = outer;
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

fn join(parts: impl Iterator<Item = Option<impl Display>>, separator: &str) -> Option<String> {
    let texts = parts.map(|part| Some(part?.to_string()));
    Some(texts.collect::<Option<Vec<_>>>()?.join(separator))
}
