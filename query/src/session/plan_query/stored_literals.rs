//! Finds the literals in a stored text that the binder reads as enums.

use hypertide_meta::catalog::{StoredText, TextPlace};
use hypertide_sql::{
    binder::{Assignment, Binder, statement::TemporalLiteral},
    parser::definition::user_type::quoted_literals,
};
use sqlparser::tokenizer::Span;

use super::{assignment_to, bind};
use crate::{
    Error,
    session::Frame,
    system_catalog::{indexes::named_columns, row_expression, view_query},
};

/// Returns the literals of enums, with their places in the stored text.
pub(crate) async fn enum_literals(
    frame: &Frame,
    stored: &StoredText,
) -> Result<Vec<(Span, TemporalLiteral)>, Error> {
    let (bound_text, literals) = bind_text(&frame.for_constraint("", &[]), stored).await?;
    // The text that was bound may have other names, but has the same literals.
    let places =
        quoted_literals(&bound_text)?.into_iter().zip(quoted_literals(&stored.content.text)?);
    let found = places.filter_map(|((bound, _), (span, _))| {
        let mut enums = literals.iter().filter(|literal| literal.pg_type.enum_id().is_some());
        Some((span, enums.find(|literal| literal.start == bound.start)?.clone()))
    });
    Ok(found.collect())
}

/// Returns a text with the meaning of the stored one, and its literals.
async fn bind_text(
    frame: &Frame,
    stored: &StoredText,
) -> Result<(String, Vec<TemporalLiteral>), Error> {
    let catalog = &frame.snapshot.image.catalog;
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
        TextPlace::Default(name) => (select(String::new()), target(name)),
        TextPlace::Generated(name) => (select(from), target(name)),
    };
    let query = view_query::parse_query(&text)?;
    let literals = bind(frame, query, Vec::new(), move |query, schema, environment| {
        Ok(Binder::new(schema, environment).query_literals(query, &targets)?)
    });
    Ok((text, literals.await?))
}
