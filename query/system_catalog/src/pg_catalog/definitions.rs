//! Definitions of defaults, checks, indexes and views in PostgreSQL's normal form, which tools compare with their own.
//!
//! The catalog keeps texts as their authors wrote them. The session binds a text only if a query returns it.

use std::sync::Arc;

use datafusion::{
    catalog::TableProvider,
    common::ScalarValue,
    datasource::{ViewTable, provider_as_source},
    logical_expr::{LogicalPlanBuilder, ident},
};
use hypertide_meta::catalog::{DomainCheck, Relation, Routine, Table, Trigger, UserType};
use hypertide_planner::catalog_function::entry::{ScalarBody::CheckedText, find_entry, function};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::deparse::{ColumnSpelling, NormalText, TextForm},
    pg_types::pg_type::PgType,
};
use serde::{Deserialize, Serialize};

use super::{
    dump::{JobView, portable_text},
    functions::{number, text},
    indexes::drop_default_classes,
    oid::{self, SessionCatalog},
    triggers,
};
use crate::{
    foreign_key_ddl,
    indexes::{RelationIndex, element_text},
    row_expression::{self, split_collation},
    trigger_ddl::condition_text,
    typed_row::TypedColumn,
    user_types::{domains::direct_base, sql_name},
    view_query::{self, full_name},
};

type Values<'a> = &'a [ScalarValue];
type ShownText = Result<Option<String>, Error>;

/// Stand around the OID and the modifier of a type, at the end of a `pg_node_tree`.
const TYPE_NOTE: [&str; 2] = [" /* type ", " */"];

/// Binds stored texts in a session.
pub trait TextBinder: Send + Sync {
    /// Returns the normal form of the text for which a statement stands. Without one, it warns.
    fn deparse(&self, sql: &str, form: TextForm, is_pretty: bool) -> Option<NormalText>;

    /// Tells a client that does not dump that the text for which a statement stands is not in its normal form.
    fn warn_of_form(&self, sql: &str, reason: &str);

    /// Returns the name and the type of the first column of a query.
    fn describe_result(&self, sql: &str) -> Option<(String, PgType)>;

    /// Returns the standard body of a routine, with each statement as [`Self::deparse`] gives it.
    fn deparse_body(&self, routine: &Routine) -> Result<String, Error>;
}

/// The source of a cell in a system view, whose text is computed for the rows that a query keeps.
#[derive(Debug, Serialize, Deserialize)]
pub enum DefinitionSource {
    /// The text of a `pg_node_tree`, and the OID of the relation whose columns it may name.
    Expression(String, i64),
    /// The condition of the check with this OID.
    Check(i64),
    /// The condition of the trigger with this OID.
    Trigger(i64),
    Index(i64),
    View(i64),
    /// A text that is final.
    Plain(String),
}

impl DefinitionSource {
    /// Returns the source for the default of a column, a domain or a parameter whose values have this type.
    pub(crate) fn of_default(text: &str, pg_type: PgType) -> Self {
        Self::Expression(default_tree(text, pg_type), 0)
    }

    fn show(&self, session: &SessionCatalog) -> ShownText {
        match self {
            Self::Expression(tree, relation) => {
                show_tree(session, tree, *relation, false).map(Some)
            }
            Self::Check(oid) => Ok(show_constraint(session, *oid, false)?
                .and_then(|text| text.strip_prefix("CHECK ").map(str::to_owned))),
            Self::Trigger(oid) => triggers::find(session, *oid)
                .map_or(Ok(None), |(table, own)| show_condition(session, table, own, false)),
            Self::Index(oid) => show_index(session, *oid, 0, false),
            Self::View(oid) => show_view(session, *oid, false),
            Self::Plain(text) => Ok(Some(text.clone())),
        }
    }
}

/// Returns the rows of a system table with texts in place of their [`DefinitionSource`]s.
pub(crate) fn show_sources(
    rows: Arc<dyn TableProvider>,
    columns: &[TypedColumn],
    session: impl FnOnce() -> SessionCatalog,
) -> Result<Arc<dyn TableProvider>, Error> {
    const NAME: &str = "definition";
    if columns.iter().all(|column| !column.is_definition) {
        return Ok(rows);
    }
    let entries = const { &[function(NAME, CheckedText(show_source))] };
    let show = find_entry(entries, NAME, session).expect("it is in the list").udf;
    let values =
        columns.iter().map(|TypedColumn { name, is_definition, .. }| match is_definition {
            true => show.call(vec![ident(*name)]).alias(*name),
            false => ident(*name),
        });
    let scan = LogicalPlanBuilder::scan("sources", provider_as_source(rows), None)?;
    Ok(Arc::new(ViewTable::new(scan.project(values)?.build()?, None)))
}

fn show_source(session: &SessionCatalog, values: Values<'_>) -> ShownText {
    let Some(cell) = text(values, 0) else { return Ok(None) };
    serde_json::from_str::<DefinitionSource>(&cell).expect("the row was made of one").show(session)
}

/// Returns the `pg_node_tree` of a default. `pg_get_expr` does not know its column, so a comment notes the type where it matters.
pub(crate) fn default_tree(text: &str, PgType { oid, modifier }: PgType) -> String {
    let [start, end] = TYPE_NOTE;
    match row_expression::is_call_or_number(text) {
        true => text.to_owned(),
        false => format!("{text}{start}{oid} {modifier}{end}"),
    }
}

/// `pg_get_expr(tree, relation [, pretty])`.
pub(super) fn of_expression(session: &SessionCatalog, values: Values<'_>) -> ShownText {
    let relation = number(values, 1).unwrap_or(0);
    text(values, 0).map(|tree| show_tree(session, &tree, relation, is_set(values, 2))).transpose()
}

/// `pg_get_constraintdef(constraint [, pretty])`.
pub(super) fn of_constraint(session: &SessionCatalog, values: Values<'_>) -> ShownText {
    number(values, 0).map_or(Ok(None), |oid| show_constraint(session, oid, is_set(values, 1)))
}

/// `pg_get_indexdef(index [, column, pretty])`.
pub(super) fn of_index(session: &SessionCatalog, values: Values<'_>) -> ShownText {
    let column = number(values, 1).unwrap_or(0);
    number(values, 0).map_or(Ok(None), |oid| show_index(session, oid, column, is_set(values, 2)))
}

/// `pg_get_viewdef(view [, pretty])`. A width in place of `pretty` counts as true.
pub(super) fn of_view(session: &SessionCatalog, values: Values<'_>) -> ShownText {
    let is_pretty = is_set(values, 1) || matches!(values.get(1), Some(ScalarValue::Int32(_)));
    let oid = text(values, 0).and_then(|name| oid::of_name(session, &name));
    let shown = oid.map_or(Ok(None), |oid| show_view(session, oid, is_pretty))?;
    if let (Some(text), Some(ScalarValue::Int32(Some(width)))) = (&shown, values.get(1))
        && *width != 0
    {
        session.binder.warn_of_form(text, "its lines are not filled to a width");
    }
    Ok(shown)
}

/// `pg_get_ruledef(rule [, pretty])`.
pub(super) fn of_rule(session: &SessionCatalog, values: Values<'_>) -> ShownText {
    let name = number(values, 0).and_then(|view| relation_name(session, view, is_set(values, 1)));
    Ok(name.zip(of_view(session, values)?).map(|(name, query)| {
        format!("CREATE RULE \"_RETURN\" AS\n    ON SELECT TO {name} DO INSTEAD {query}")
    }))
}

/// Returns the name and the type that an expression has as a column of an index.
pub(super) fn describe_element(
    session: &SessionCatalog,
    relation: Relation<'_>,
    text: &str,
) -> (String, PgType) {
    let sql = format!("SELECT {text}{}", from_clause(relation));
    let (name, pg_type) = session.binder.describe_result(&sql).unzip();
    (
        name.filter(|name| name != "?column?").unwrap_or_else(|| "expr".to_owned()),
        pg_type.unwrap_or(PgType::TEXT),
    )
}

/// Returns the condition of a trigger.
pub(super) fn show_condition(
    session: &SessionCatalog,
    table: &Table,
    trigger: &Trigger,
    is_pretty: bool,
) -> ShownText {
    let Some(stored) = &trigger.rule.condition else { return Ok(None) };
    let name = full_name(&table.schema, &table.name);
    let from = format!(" FROM {name} old, {name} new");
    let form = TextForm::Values(ColumnSpelling::Qualified, PgType::BOOL);
    let text = condition_text(&table.columns, stored);
    Ok(Some(show_values(session, &text, &from, form, is_pretty)?.0))
}

/// Returns the text of a `pg_node_tree` over the columns of the relation with this OID.
pub(super) fn show_tree(
    session: &SessionCatalog,
    tree: &str,
    relation: i64,
    is_pretty: bool,
) -> Result<String, Error> {
    let [start, end] = TYPE_NOTE;
    let noted = tree.strip_suffix(end).and_then(|rest| rest.rsplit_once(start));
    let noted = noted.and_then(|(text, note)| {
        let (oid, modifier) = note.split_once(' ')?;
        Some((text, PgType::of(oid.parse().ok()?).with_modifier(modifier.parse().ok()?)))
    });
    let (text, target) = noted.unwrap_or((tree, PgType::UNKNOWN));
    let from = oid::relation(session, relation).map(from_clause).unwrap_or_default();
    let form = TextForm::Values(ColumnSpelling::Unqualified, target);
    Ok(show_values(session, text, &from, form, is_pretty)?.0)
}

/// Returns the normal form of a list of expressions, or else its stored text. The flag is that of [`NormalText::is_call`].
fn show_values(
    session: &SessionCatalog,
    text: &str,
    from: &str,
    form: TextForm,
    is_pretty: bool,
) -> Result<(String, Option<bool>), Error> {
    let sql = format!("SELECT {}{from}", portable_text::with_schemas(session, text)?);
    let normal = session.binder.deparse(&sql, form, is_pretty);
    let shown = normal.as_ref().map_or(text, |own| &own.text);
    Ok((portable_text::of_expression(session, shown)?, normal.map(|own| own.is_call)))
}

fn show_constraint(session: &SessionCatalog, wanted: i64, is_pretty: bool) -> ShownText {
    let clause = |condition: String, is_unvalidated: bool| {
        Some(format!("CHECK ({condition}){}", if is_unvalidated { " NOT VALID" } else { "" }))
    };
    if let Some((_, table, check)) = oid::checks(session).find(|(oid, ..)| *oid == wanted) {
        let text = row_expression::current_text(&table.columns, &check.condition);
        let tree = default_tree(&text, PgType::BOOL);
        let condition = show_tree(session, &tree, oid::of_table(table), is_pretty)?;
        return Ok(clause(condition, check.is_unvalidated));
    }
    if let Some((_, own, check)) = oid::domain_checks(session).find(|(oid, ..)| *oid == wanted) {
        return Ok(clause(
            show_domain_check(session, own, check, is_pretty)?,
            check.is_unvalidated,
        ));
    }
    if let Some((_, link)) = oid::foreign_keys(session).find(|(oid, _)| *oid == wanted) {
        let parent = oid::name(session, oid::of_table(link.parent));
        return Ok(parent.map(|parent| foreign_key_ddl::definition(link, &parent)));
    }
    Ok(oid::index(session, wanted).filter(|index| index.definition.unique).map(|index| {
        let kind = if index.is_primary() { "PRIMARY KEY" } else { "UNIQUE" };
        format!("{kind}{} ({})", index.nulls_clause(), index.value_texts().join(", "))
    }))
}

fn show_domain_check(
    session: &SessionCatalog,
    own: &UserType,
    check: &DomainCheck,
    is_pretty: bool,
) -> Result<String, Error> {
    let base = direct_base(own.domain().expect("only a domain has checks"));
    let from = format!(" FROM (SELECT NULL::{} AS value) d", sql_name(&session.catalog, base));
    let form = TextForm::Values(ColumnSpelling::DomainValue, PgType::BOOL);
    Ok(show_values(session, &check.condition, &from, form, is_pretty)?.0)
}

/// Returns the definition of an index, or that of its column with a number from 1.
fn show_index(session: &SessionCatalog, oid: i64, column: i64, is_pretty: bool) -> ShownText {
    let Some(mut index) = oid::index(session, oid) else { return Ok(None) };
    drop_default_classes(session, &mut index);
    let mut values = Vec::new();
    for (number, (written, expression)) in
        (1..).zip(index.value_texts().into_iter().zip(index.value_expressions()))
    {
        if column == 0 || column == number {
            values.push(match expression {
                Some(text) if column == 0 => show_element(session, &index, &text, is_pretty)?,
                Some(text) => show_element(session, &index, &split_collation(&text).0, is_pretty)?,
                None => written,
            });
        }
    }
    if column != 0 {
        return Ok(Some(values.pop().unwrap_or_default()));
    }
    let form = TextForm::Values(ColumnSpelling::Unqualified, PgType::BOOL);
    let predicate = index.definition.predicate.as_ref().map(|stored| {
        let text = index.expression_text(stored);
        let shown = show_values(session, &text, &from_clause(index.relation), form, is_pretty);
        shown.map(|(text, is_call)| if is_call.is_some() { text } else { format!("({text})") })
    });
    let table = relation_name(session, oid::of_relation(index.relation.id()), is_pretty);
    let table = table.expect("the index was found by its relation");
    let text = index.write_statement(&table, values, predicate.transpose()?);
    portable_text::of_expression(session, &text).map(Some)
}

fn show_element(
    session: &SessionCatalog,
    index: &RelationIndex<'_>,
    text: &str,
    is_pretty: bool,
) -> Result<String, Error> {
    let (value, collation) = split_collation(text);
    let form = TextForm::Values(ColumnSpelling::Unqualified, PgType::UNKNOWN);
    Ok(match show_values(session, &value, &from_clause(index.relation), form, is_pretty)? {
        (_, None) => element_text(text),
        (value, Some(is_call)) if is_call || row_expression::is_column(&value) => {
            value + &collation
        }
        (value, Some(_)) => format!("({value}){collation}"),
    })
}

fn show_view(session: &SessionCatalog, oid: i64, is_pretty: bool) -> ShownText {
    let Some(view) = oid::relation(session, oid).and_then(Relation::as_view) else {
        let of_jobs = || JobView::find(&session.catalog, oid).map(|_| JobView::QUERY.into());
        return Ok(oid::view(oid).and_then(|table| table.definition()).or_else(of_jobs));
    };
    let sql = view_query::current_text(&session.catalog, view);
    if view_query::has_former_names(&session.catalog, view) {
        session.binder.warn_of_form(&sql, "a source of the view has changed its names");
        return portable_text::of_view(session, view).map(Some);
    }
    let names = view.relation.columns().into_iter().map(|column| column.name);
    Ok(Some(match session.binder.deparse(&sql, TextForm::View(names.collect()), is_pretty) {
        Some(normal) => portable_text::of_expression(session, &normal.text)? + ";",
        None => portable_text::of_view(session, view)?,
    }))
}

/// Returns the name of a relation. Only a pretty text leaves out a schema of the search path.
fn relation_name(session: &SessionCatalog, oid: i64, is_pretty: bool) -> Option<String> {
    let relation = oid::relation(session, oid).filter(|_| !is_pretty);
    relation.map(|own| full_name(own.schema(), own.name())).or_else(|| oid::name(session, oid))
}

fn from_clause(relation: Relation<'_>) -> String {
    format!(" FROM {}", full_name(relation.schema(), relation.name()))
}

fn is_set(values: Values<'_>, at: usize) -> bool {
    values.get(at) == Some(&ScalarValue::Boolean(Some(true)))
}
