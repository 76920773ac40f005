//! Finds the literals in a stored text that the binder reads as enums, and the routines that its calls mean.

use hypertide_meta::catalog::{StoredText, TextPlace};
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::{Assignment, Binder, statement::TemporalLiteral},
    parser::definition::{routine::called_names, user_type::quoted_literals},
    pg_types::pg_type::PgType,
};
use hypertide_system_catalog::{
    indexes::named_columns, row_expression, trigger_ddl, user_types::sql_name, view_query,
};
use sqlparser::{
    ast::Expr,
    tokenizer::{Location, Span},
};

use super::{assignment_to, bind, routine_texts::bind_stored};
use crate::session::Frame;

/// Returns the literals of enums, with their places in the stored text.
pub(crate) async fn enum_literals(
    frame: &Frame,
    stored: &StoredText,
) -> Result<Vec<(Span, TemporalLiteral)>, Error> {
    let spans = |text: &str| Ok(quoted_literals(text)?.into_iter().map(|(span, _)| span).collect());
    find_bound(frame, stored, spans, |literal| literal.pg_type.enum_id().is_some()).await
}

/// Returns the calls of users' routines, with their places in the stored text.
pub(crate) async fn resolve_calls(
    frame: &Frame,
    stored: &StoredText,
) -> Result<Vec<(Span, TableId)>, Error> {
    let spans =
        |text: &str| Ok(called_names(text)?.into_iter().map(|called| called.span).collect());
    let found = find_bound(frame, stored, spans, |literal| literal.routine.is_some()).await?;
    Ok(found.into_iter().filter_map(|(span, call)| Some((span, call.routine?))).collect())
}

/// Returns what the binder has recorded at the places that `spans` finds in a text.
async fn find_bound(
    frame: &Frame,
    stored: &StoredText,
    spans: fn(&str) -> Result<Vec<Span>, Error>,
    is_wanted: fn(&TemporalLiteral) -> bool,
) -> Result<Vec<(Span, TemporalLiteral)>, Error> {
    let frame = &frame.for_constraint("", &[]);
    let parts = match frame.snapshot.image.catalog.routine(stored.relation) {
        Some(routine) => bind_stored(frame, routine, stored).await?,
        None => vec![bind_text(frame, stored).await?],
    };
    // The texts that were bound may have other names of relations, but have the same literals and calls.
    let mut places = spans(&stored.content.text)?.into_iter();
    let mut found = Vec::new();
    for (text, literals) in parts {
        found.extend(spans(&text)?.into_iter().zip(&mut places).filter_map(|(bound, span)| {
            Some((
                span,
                literals.iter().find(|own| own.start == bound.start && is_wanted(own))?.clone(),
            ))
        }));
    }
    Ok(found)
}

/// Returns a text with the meaning of the stored one, and its literals.
async fn bind_text(
    frame: &Frame,
    stored: &StoredText,
) -> Result<(String, Vec<TemporalLiteral>), Error> {
    let catalog = &frame.snapshot.image.catalog;
    if let Some(own) = catalog.user_type(stored.relation) {
        let pg_type = frame.user_types().base_type(PgType::of(own.oid(false)));
        let target = matches!(stored.place, TextPlace::Default(_))
            .then(|| Assignment { column: own.header.name.clone(), pg_type });
        return bind_select(
            frame,
            select_on_value(frame, pg_type, &stored.content.text),
            target.into_iter().collect(),
        )
        .await;
    }
    let relation = catalog.relation(stored.relation).expect("the text is from this catalog");
    let columns = named_columns(relation);
    let select = |from: String| {
        format!("SELECT {}{from}", row_expression::current_text(&columns, &stored.content))
    };
    let from = format!(" FROM {}", view_query::full_name(relation.schema(), relation.name()));
    let target = |name: &str| columns.column(name).map(assignment_to).into_iter().collect();
    let (text, targets): (String, Vec<Assignment>) = match &stored.place {
        TextPlace::Query => (
            view_query::current_text(catalog, relation.as_view().expect("it has a query")),
            Vec::new(),
        ),
        TextPlace::Index(_) | TextPlace::Check(_) => (select(from), Vec::new()),
        TextPlace::Trigger(_) => {
            let table = view_query::full_name(relation.schema(), relation.name());
            let condition = trigger_ddl::condition_text(&columns, &stored.content);
            (format!("SELECT {condition} FROM {table} AS new, {table} AS old"), Vec::new())
        }
        TextPlace::Policy(name) => {
            let table = catalog.table(stored.relation).expect("only tables have policies");
            let mut conditions =
                table.security.policies.get(name).into_iter().flat_map(|own| own.conditions());
            let condition = conditions
                .find(|own| own.expression == stored.content)
                .expect("the text is from this catalog");
            (
                format!(
                    "SELECT {}{from}",
                    view_query::policy_text::current_condition(catalog, table, condition)
                ),
                Vec::new(),
            )
        }
        TextPlace::Default(name) => (select(String::new()), target(name)),
        TextPlace::Generated(name) => (select(from), target(name)),
        TextPlace::RoutineBody | TextPlace::ParameterDefault(_) => {
            unreachable!("the text belongs to a relation")
        }
    };
    bind_select(frame, text, targets).await
}

async fn bind_select(
    frame: &Frame,
    text: String,
    targets: Vec<Assignment>,
) -> Result<(String, Vec<TemporalLiteral>), Error> {
    let query = view_query::parse_query(&text)?;
    let literals = bind(frame, query, Vec::new(), move |query, schema, environment| {
        Ok(Binder::new(schema, environment).query_literals(query, &targets)?)
    });
    Ok((text, literals.await?))
}

/// Like [`super::temporal_literals`], for a check of a domain over this type.
pub(crate) async fn domain_check_literals(
    frame: &Frame,
    base: PgType,
    condition: Expr,
) -> Result<Vec<(Location, String)>, Error> {
    let literals = bind(frame, condition, Vec::new(), move |condition, schema, environment| {
        Ok(Binder::new(schema, environment).domain_check_literals(base, condition)?)
    });
    super::literal_texts(literals.await?, frame.zone)
}

/// Returns a query that computes the check of a domain over this type.
pub(crate) fn select_on_value(frame: &Frame, base: PgType, condition: &str) -> String {
    format!(
        "SELECT {condition} FROM (SELECT NULL::{}) AS t (value)",
        sql_name(&frame.snapshot.image.catalog, base)
    )
}
