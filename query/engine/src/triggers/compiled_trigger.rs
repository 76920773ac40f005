//! The work for a trigger that all statements share.

use std::sync::Arc;

use hypertide_meta::catalog::{Reject, Routine, Table, Trigger};
use hypertide_planner::catalog_function::state_use::SharedState;
use hypertide_proto::trigger::TriggerEvent;
use hypertide_runtime::Error;
use hypertide_sql::parser::plpgsql::new_assignments;
use hypertide_system_catalog::trigger_ddl::parse_condition;
use sqlparser::{
    ast::Expr,
    dialect::PostgreSqlDialect,
    tokenizer::{Token, Tokenizer},
};

use crate::{
    routines::effects::name_reach,
    session::{
        Frame,
        compiled::rows_query::RowsQuery,
        plan_query::bind_trigger_value,
        routine_code::RoutineCode,
        statement_cache::table_parts::{LinkedPart, TablePart},
    },
};

/// Words with which an assigned value may depend on other rows, or on the call of the trigger.
pub(super) const CALLED_WORDS: [&str; 9] = [
    "select",
    "table",
    "values",
    "currval",
    "lastval",
    "setval",
    "set_config",
    "pg_notify",
    "pg_trigger_depth",
];

/// Words and operators after which the subscripts of an array do not matter, or are those of `TG_ARGV`.
const WHOLE_ARRAY_WORDS: &str = "- ?| ?& #> #>> @> <@ && all any array array_length array_lower \
    array_to_string array_upper cardinality to_json to_jsonb unnest variadic";

/// A trigger for one event. Its queries read the columns of NEW, followed by those of OLD.
#[derive(Debug)]
pub(super) struct CompiledTrigger {
    pub(super) code: Arc<RoutineCode>,
    pub(super) condition: Option<RowsQuery>,
    /// Positions of columns with their values, if the function does nothing but assign these to NEW.
    pub(super) assignments: Option<Vec<(usize, RowsQuery)>>,
    /// True for a BEFORE trigger that may read or write its own table.
    pub(super) uses_table: bool,
}

impl CompiledTrigger {
    pub(super) async fn link(
        frame: &Frame,
        table: &Table,
        trigger: &Trigger,
        event: TriggerEvent,
    ) -> Result<LinkedPart<Self>, Error> {
        let compile = |own: Frame| async move { Self::new(&own, table, trigger, event).await };
        let part = TablePart::Trigger(trigger.name.clone(), event);
        frame.link_part(table, part, |own| Box::pin(compile(own))).await
    }

    async fn new(
        frame: &Frame,
        table: &Table,
        trigger: &Trigger,
        event: TriggerEvent,
    ) -> Result<Self, Error> {
        let (catalog, clauses) = (&frame.snapshot.image.catalog, &trigger.rule.clauses);
        let function =
            catalog.routine(trigger.rule.function).ok_or(Reject::StaleSchema(table.id))?;
        if !clauses.arguments.is_empty() && copies_arguments(&function.definition.body) {
            frame.warn(format!("function {} uses TG_ARGV as a whole array, whose subscripts then begin at 1 instead of 0; write TG_ARGV[0:]", function.header.name));
        }
        let (mut condition, mut assignments) = (None, None);
        if let Some(stored) = &trigger.rule.condition {
            let value = parse_condition(&table.columns, stored)?;
            condition = Some(compile_value(&frame.for_stored_text(), table, value, None).await?);
        }
        if clauses.is_before && clauses.is_for_row && event != TriggerEvent::Delete {
            assignments = bind_assignments(frame, table, function).await;
        }
        let uses_table = clauses.is_before
            && assignments.is_none()
            && name_reach::may_use(catalog, function, table.id);
        let code = Arc::new(RoutineCode::of_routine(frame, function)?);
        Ok(Self { code, condition, assignments, uses_table })
    }
}

async fn compile_value(
    frame: &Frame,
    table: &Table,
    value: Expr,
    target: Option<usize>,
) -> Result<RowsQuery, Error> {
    let (bound, _) = bind_trigger_value(frame, table, value, target).await?;
    RowsQuery::new(frame, bound).await
}

/// Binds the body of a function that only assigns to NEW. Returns `None` if it needs the interpreter, which also reports the
/// errors of binding, and knows variables such as `TG_OP`.
async fn bind_assignments(
    frame: &Frame,
    table: &Table,
    function: &Routine,
) -> Option<Vec<(usize, RowsQuery)>> {
    let attributes = &function.definition.attributes;
    if attributes.is_security_definer || !attributes.settings.is_empty() {
        return None;
    }
    let assignments = new_assignments(&function.definition.body)?;
    let catalog = &frame.snapshot.image.catalog;
    let needs_call = |name: &String| {
        CALLED_WORDS.contains(&name.as_str()) || catalog.routines_named(name).next().is_some()
    };
    if name_reach::names_in(&function.definition.body)?.iter().any(needs_call) {
        return None;
    }
    // Two calls for one sequence take its values in turns.
    let used = name_reach::use_of_expression(catalog, &function.definition.body);
    let sequences = used.reads.iter().filter(|own| matches!(own, SharedState::Sequence(_))).count();
    if function.definition.body.to_lowercase().matches("nextval").count() > sequences.max(1) {
        return None;
    }
    let mut bound = Vec::with_capacity(assignments.len());
    for (column, value) in assignments {
        let at = table.columns.position(&column)?;
        bound.push((at, compile_value(frame, table, value, Some(at)).await.ok()?));
    }
    Some(bound)
}

/// Returns true if a body passes on `TG_ARGV` in a way that loses its lower bound.
fn copies_arguments(body: &str) -> bool {
    let tokens = Tokenizer::new(&PostgreSqlDialect {}, body).tokenize().into_iter().flatten();
    let tokens = tokens.filter(|token| !matches!(token, Token::Whitespace(_) | Token::LParen));
    let words: Vec<String> = tokens.map(|token| token.to_string().to_lowercase()).collect();
    words.windows(3).any(|near| {
        matches!(near, [before, name, after] if name == "tg_argv"
            && !["[", "is"].contains(&after.as_str())
            && !WHOLE_ARRAY_WORDS.split(' ').any(|word| word == before.as_str()))
    })
}
