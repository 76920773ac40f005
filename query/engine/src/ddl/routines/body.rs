//! Checks the body and the defaults of a new routine. A default and a standard body get a text that means the same in every session.

use std::{ops::ControlFlow, sync::Arc};

use hypertide_meta::catalog::{Relation, Routine, ViewSource};
use hypertide_proto::routine::{RoutineDefinition, RoutineLanguage, RoutineType};
use hypertide_runtime::Error;
use hypertide_sql::{
    ErrorCause,
    binder::{routine::value_type, statement::TemporalLiteral},
    parser::{
        Statement,
        definition::{
            routine::{body_statements, join_statements},
            user_type::replace_spans,
            view_text::ViewText,
        },
        one_statement, parse, parse_expression, regclass,
        tree_walk::{SyntaxTree, walk_expressions},
    },
    pg_types::catalog::is_polymorphic,
};
use hypertide_system_catalog::{
    user_routines::{
        standard_body::{current_definition, find_sources, written_tables},
        type_oid,
    },
    user_types::sql_name,
    view_query::full_name,
};
use sqlparser::{
    ast::{Expr, Value},
    tokenizer::Location,
};

use crate::{
    Notice, Session,
    admin::{call, registry},
    session::{
        Frame,
        plan_query::{literal_texts, routine_texts},
        resolve_table::{relation_named, sequence_name},
        routine_code::RoutineCode,
    },
};

/// Returns true if a routine has this definition already.
pub(super) fn is_unchanged(
    frame: &Frame,
    routine: &Routine,
    definition: &RoutineDefinition,
) -> bool {
    *current_definition(&frame.snapshot.image.catalog, routine) == *definition
}

pub(super) async fn define_defaults(
    frame: &Frame,
    definition: &mut RoutineDefinition,
) -> Result<(), Error> {
    for parameter in &mut definition.parameters {
        let Some(text) = &mut parameter.default else { continue };
        let default = parse_expression(text)?;
        let pg_type = value_type(parameter.declared);
        let literals = routine_texts::bind_default(frame, default.clone(), pg_type).await.map_err(
            |error| match error.state.0 {
                "42703" => {
                    Error::of("42P10", "cannot use table references in parameter default value")
                }
                _ => error,
            },
        )?;
        *text = with_schemas(frame, text, &default, literals, &[])?;
        frame.user_types().qualify_expression(text)?;
        // Tools compare the text with that of PostgreSQL. A cast to `character` or `bit` would shorten the value.
        let name = sql_name(&frame.snapshot.image.catalog, pg_type);
        if matches!(&default, Expr::Value(literal) if matches!(literal.value, Value::Null | Value::SingleQuotedString(_)))
            && !is_polymorphic(pg_type.oid)
            && !["character", "bit", "record"].contains(&name.trim_end_matches("[]"))
        {
            *text = format!("{text}::{name}");
        }
    }
    Ok(())
}

/// Checks the body of a routine that the frame has already. One that `is_restored` may name objects that do not exist yet.
pub(super) async fn define_body(
    session: &mut Session,
    frame: &Frame,
    routine: &mut Routine,
    is_restored: bool,
) -> Result<(), Error> {
    let definition = Arc::clone(&routine.definition);
    for default in definition.parameters.iter().flat_map(|own| &own.default) {
        add_sequences(frame, &parse_expression(default)?, &mut routine.sources);
    }
    if !is_restored
        && definition.aggregate.is_none()
        && (definition.has_standard_body || session.settings.on("check_function_bodies"))
    {
        let checked = Box::pin(check_body(session, frame, routine)).await;
        checked.or_else(|error| warn_of_unsupported(session, routine, error))?;
    }
    if routine.definition.has_standard_body {
        routine.sources.extend(find_sources(&frame.snapshot.image.catalog, &routine.definition)?);
        for sql in body_statements(&routine.definition)? {
            add_sequences(frame, &one_statement(&sql)?, &mut routine.sources);
        }
    }
    Ok(())
}

async fn check_body(
    session: &mut Session,
    frame: &Frame,
    routine: &mut Routine,
) -> Result<(), Error> {
    if routine.definition.language == RoutineLanguage::PlPgSql {
        return session.validate_routine(&RoutineCode::of_routine(frame, routine)?).await;
    }
    if routine.definition.has_standard_body {
        let statements = bind_statements(&frame.for_definition(), routine).await;
        let definition = Arc::make_mut(&mut routine.definition);
        if statements.is_err() {
            // If the error becomes a warning, each call binds the body.
            definition.body = body_statements(definition)?.join(";\n");
            definition.has_standard_body = false;
        }
        definition.body = join_statements(definition, &statements?)?;
    } else {
        bind_statements(frame, routine).await?;
    }
    session.validate_sql_routine(&RoutineCode::of_routine(frame, routine)?).await
}

/// Turns the error of a missing feature into a warning. Applications replay old migrations, whose routines never run.
fn warn_of_unsupported(
    session: &mut Session,
    routine: &Routine,
    error: Error,
) -> Result<(), Error> {
    if error.cause != Some(ErrorCause::MissingFeature)
        || session.settings.on("hypertide.refuse_unsupported_routines")
    {
        return Err(error);
    }
    let error = error.into_inner();
    session.notice_with(Notice {
        severity: "WARNING",
        state: error.state,
        message: format!(
            "{} \"{}\" can fail when it runs: {}",
            routine.definition.kind.noun(),
            routine.header.name,
            error.message
        ),
        detail: error.context.map(|place| format!("Found in the {place}.")),
        hint: error.hint,
    });
    Ok(())
}

/// Binds the statements of a body in SQL, and returns their texts.
async fn bind_statements(frame: &Frame, routine: &Routine) -> Result<Vec<String>, Error> {
    check_statements(frame, routine).await.map_err(|mut error| {
        error.context = Some(format!("SQL function \"{}\"", routine.header.name));
        error.without_position()
    })
}

async fn check_statements(frame: &Frame, routine: &Routine) -> Result<Vec<String>, Error> {
    let definition = &routine.definition;
    let instance = frame.user_routines().describe(routine).as_declared();
    let mut statements = body_statements(definition)?;
    let mut has_result = false;
    for (following, sql) in (0..statements.len()).rev().zip(&mut statements) {
        let statement = parse(sql, registry::has_effects)?;
        has_result = matches!(statement, Statement::Query(_) | Statement::Change(_));
        let mut tree = match statement {
            Statement::Query(tree) => *tree,
            Statement::Change(change) => *change.tree,
            Statement::Unsupported(error) => return Err((*error).into()),
            other if definition.has_standard_body => {
                return Err(Error::of(
                    "0A000",
                    format_args!(
                        "{} in an unquoted function body is not supported",
                        other.properties().tag
                    ),
                ));
            }
            _ => continue,
        };
        // Only a call tells polymorphic types, and the binder does not know administrative functions.
        if definition.input_types().map(type_oid).any(is_polymorphic)
            || !call::take(&mut tree)?.is_empty()
        {
            if definition.has_standard_body {
                return Err(Error::of(
                    "0A000",
                    "an administrative function in an unquoted function body is not supported",
                )
                .with_hint("Write the body after AS."));
            }
            continue;
        }
        let (literals, relations) = routine_texts::bind_body_statement(
            frame,
            instance.clone(),
            tree.clone(),
            following == 0,
        )
        .await?;
        if definition.has_standard_body {
            *sql = qualify_written(frame, &with_schemas(frame, sql, &tree, literals, &relations)?)?;
            *sql = frame.user_types().qualify(sql, &one_statement(sql)?)?;
        }
    }
    if has_result || definition.result == RoutineType::VOID {
        Ok(statements)
    } else {
        Err(instance.no_final_query().into())
    }
}

/// Fixes the values of literals, and the schemas of calls and of the relations at these places.
fn with_schemas(
    frame: &Frame,
    sql: &str,
    tree: &dyn SyntaxTree,
    literals: Vec<TemporalLiteral>,
    relations: &[Location],
) -> Result<String, Error> {
    let mut texts = literal_texts(literals, frame.zone)?;
    texts.extend(
        named_sequences(frame, tree)
            .into_iter()
            .map(|(start, own)| (start, full_name(own.schema(), own.name()))),
    );
    let text = ViewText::new(sql, 0..sql.len(), tree)?.with_literals(&texts)?;
    Ok(text.with_items(|named| {
        found_name(frame, named.schema.as_deref(), &named.name)
            .filter(|_| relations.contains(&named.start))
    }))
}

fn qualify_written(frame: &Frame, sql: &str) -> Result<String, Error> {
    let tables = written_tables(&one_statement(sql)?).into_iter();
    let edits = tables.filter_map(|table| {
        Some((table.span, found_name(frame, table.schema.as_deref(), &table.name)?))
    });
    Ok(replace_spans(sql, edits.collect()))
}

fn found_name(frame: &Frame, schema: Option<&str>, name: &str) -> Option<String> {
    Some(full_name(schema.or_else(|| frame.path.schema_of(&frame.snapshot.image, name))?, name))
}

/// Returns the sequences in calls of `nextval`, with the places of their names.
fn named_sequences<'a>(frame: &'a Frame, tree: &dyn SyntaxTree) -> Vec<(Location, Relation<'a>)> {
    let mut found = Vec::new();
    let mut called = None;
    let _ = walk_expressions(tree, |expr| {
        if let Some(Ok((schema, name))) = sequence_name(expr).map(regclass) {
            called =
                relation_named(&frame.snapshot.image, schema.as_deref(), &name, &frame.path).ok();
        } else if let Expr::Value(literal) = expr {
            found.extend(called.take().map(|sequence| (literal.span.start, sequence)));
        }
        ControlFlow::<()>::Continue(())
    });
    found
}

fn add_sequences(frame: &Frame, tree: &dyn SyntaxTree, sources: &mut Vec<ViewSource>) {
    for (_, own) in named_sequences(frame, tree) {
        if sources.iter().all(|source| source.relation != own.id()) {
            sources.push(ViewSource {
                relation: own.id(),
                schema: own.schema().to_owned(),
                name: own.name().to_owned(),
                columns: Vec::new(),
            });
        }
    }
}
