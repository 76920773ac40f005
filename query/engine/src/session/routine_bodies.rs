//! The bodies of routines in the two forms in which a statement uses them: queries for the binder, and code for the interpreter.

use std::{
    collections::BTreeMap,
    ops::ControlFlow,
    sync::{Arc, Mutex, PoisonError},
};

use hypertide_meta::catalog::Routine;
use hypertide_proto::{
    ids::TableId,
    routine::{AggregateDefinition, RoutineKind, RoutineLanguage, RoutineType, RoutineVolatility},
};
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::routine::{QueryBody, RoutineInstance},
    parser::{
        Statement, definition::routine::body_statements, limits::check_expressions, parse,
        tree_walk::walk_relations,
    },
    pg_types::pg_type::PgType,
};
use hypertide_system_catalog::user_routines::{
    aggregates::{SupportProperties, aggregate_body},
    standard_body::current_definition,
};
use sqlparser::ast::{Expr, Statement as Ast};

use super::{
    Frame,
    resolve_table::volatile_function,
    routine_code::{CodeLanguage, CodeParameter, CodeResult, RoutineCode},
};

/// The bodies that a statement may inline, each parsed once.
#[derive(Debug, Default)]
pub(super) struct QueryBodies(Mutex<BTreeMap<TableId, Option<Arc<QueryBody>>>>);

impl QueryBodies {
    pub(super) fn get(&self, frame: &Frame, routine: &Routine) -> Option<Arc<QueryBody>> {
        let mut bodies = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        bodies
            .entry(routine.id)
            .or_insert_with(|| parse_query_body(frame, routine).map(Arc::new))
            .clone()
    }
}

/// Returns a body that is one query, and that runs with the rights and settings of its caller.
fn parse_query_body(frame: &Frame, routine: &Routine) -> Option<QueryBody> {
    let attributes = &routine.definition.attributes;
    if routine.definition.language != RoutineLanguage::Sql
        || attributes.is_security_definer
        || !attributes.settings.is_empty()
    {
        return None;
    }
    let definition = current_definition(&frame.snapshot.defining().catalog, routine);
    let [text] = <[String; 1]>::try_from(body_statements(&definition).ok()?).ok()?;
    let Statement::Query(tree) = parse(&text, |_| false).ok()? else { return None };
    // The rights of such a frame to tables may exceed those of the caller.
    if frame.has_stored_names && walk_relations(&tree, |_| ControlFlow::Break(())).is_break() {
        return None;
    }
    let expressions = check_expressions(&tree).ok()?;
    let Ast::Query(query) = *tree else { return None };
    Some(QueryBody { query: *query, expressions })
}

impl Frame {
    /// Returns the name of a volatile function, built in or a user's, that an expression may call.
    pub(crate) fn volatile_function(&self, expr: &Expr) -> Option<String> {
        let own = self.user_routines().find_volatile(expr);
        own.map(|own| own.header.name.clone()).or_else(|| volatile_function(expr))
    }
}

impl RoutineCode {
    /// Returns the code of a routine with its declared types.
    pub(crate) fn of_routine(frame: &Frame, routine: &Routine) -> Result<Self, Error> {
        Self::of_instance(frame, routine, &frame.user_routines().describe(routine).as_declared())
    }

    /// Returns the code that computes an aggregate for one group. The binder has chosen its parameters.
    fn of_aggregate(
        frame: &Frame,
        routine: &Routine,
        aggregate: &AggregateDefinition,
        instance: &RoutineInstance,
    ) -> Self {
        let catalog = &frame.snapshot.defining().catalog;
        let parameters = instance.parameters.iter().map(|pg_type| CodeParameter {
            name: String::new(),
            pg_type: *pg_type,
            fields: Vec::new(),
            is_input: true,
            is_output: false,
        });
        let mut called = aggregate.finalizer.into_iter().chain([aggregate.transition]);
        Self {
            name: routine.header.name.clone(),
            signature: frame.user_routines().signature(routine),
            body: aggregate_body(
                catalog,
                aggregate,
                &Vec::from_iter(routine.definition.input_types()),
            ),
            parameters: parameters.collect(),
            result: CodeResult::Value(instance.result),
            is_volatile: called.any(|own| SupportProperties::of(catalog, own).is_volatile),
            ..Self::default()
        }
    }

    /// Returns the code of a routine with the types of one call.
    pub(crate) fn of_instance(
        frame: &Frame,
        routine: &Routine,
        instance: &RoutineInstance,
    ) -> Result<Self, Error> {
        let definition = current_definition(&frame.snapshot.defining().catalog, routine);
        if let Some(aggregate) = &definition.aggregate {
            return Ok(Self::of_aggregate(frame, routine, aggregate, instance));
        }
        let attributes = &definition.attributes;
        let (language, body) = match definition.language {
            RoutineLanguage::Sql => (CodeLanguage::Sql, body_statements(&definition)?.join(";\n")),
            RoutineLanguage::PlPgSql => (CodeLanguage::Plpgsql, definition.body.clone()),
        };
        let parameters =
            definition.parameters.iter().zip(&instance.parameters).map(|(own, pg_type)| {
                CodeParameter {
                    name: own.name.clone(),
                    pg_type: *pg_type,
                    fields: instance.routine.fields_of(own.declared).to_vec(),
                    is_input: own.mode.is_input(),
                    is_output: own.mode.is_output(),
                }
            });
        Ok(Self {
            name: routine.header.name.clone(),
            signature: frame.user_routines().signature(routine),
            language,
            body,
            parameters: parameters.collect(),
            result: match instance.result {
                _ if definition.result == RoutineType::TRIGGER => CodeResult::Trigger,
                PgType::VOID => CodeResult::Void,
                PgType::RECORD => CodeResult::Row(instance.columns.clone()),
                other => CodeResult::Value(other),
            },
            returns_set: definition.returns_set,
            is_procedure: definition.kind == RoutineKind::Procedure,
            is_volatile: attributes.volatility == RoutineVolatility::Volatile,
            is_strict: attributes.is_strict,
            definer: attributes.is_security_definer.then(|| routine.header.owner.clone()),
            settings: attributes.settings.clone(),
            is_batch: false,
        })
    }
}
