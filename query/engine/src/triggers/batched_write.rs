//! Runs an AFTER ROW trigger once for many rows, if its function makes a single write, as those for logs, counters and last values do.
//!
//! ```text
//! INSERT INTO log VALUES (NEW.a)               INSERT INTO log SELECT NEW.a FROM "trigger rows"
//! UPDATE last SET a = NEW.a WHERE id = NEW.id  UPDATE last SET a = NEW.a FROM "trigger rows" WHERE id = NEW.id
//! ```
//!
//! NEW and OLD then stand for columns of these rows. This is right as long as nothing in the statement can see what earlier calls would
//! have written, apart from the row that it changes. So the calls for one key take *turns*: all first ones, then all second ones.
//! [ON CONFLICT](crate::dml::unique_keys::Keyed::turns) does so within its statement.

mod statement_tokens;
mod taken_path;
mod update_keys;

use std::sync::Arc;

use hypertide_meta::catalog::{Catalog, Table};
use hypertide_proto::trigger::TriggerEvent;
use hypertide_runtime::Error;
use hypertide_sql::parser::{Statement, plpgsql::tree::Program};
use hypertide_system_catalog::{
    routine_ddl::reachable_objects, search_path::SearchPath, user_types::types_of_table,
};
use sqlparser::ast::Statement as Ast;

use self::{statement_tokens::StatementTokens, taken_path::TakenPath, update_keys::UpdateKeys};
use super::RowVersions;
use crate::{
    Session,
    routines::BatchValidity,
    session::{
        resolve_table::find_named, routine_code::RoutineCode,
        routines::transition_table::BATCH_TABLE, write_needs::WriteNeeds,
    },
};

/// The function of a trigger, rewritten for many rows. It returns the number of rows that its write has changed.
#[derive(Debug)]
pub(super) struct BatchedWrite {
    pub(super) code: Arc<RoutineCode>,
    pub(super) validity: BatchValidity,
    /// `None` for an INSERT.
    keys: Option<UpdateKeys>,
    /// The statement as it was written, and as it runs.
    texts: [String; 2],
}

/// The table of a trigger, and the event for which it fires.
#[derive(Clone, Copy)]
pub(super) struct TriggerSource<'a> {
    pub(super) table: &'a Table,
    pub(super) event: TriggerEvent,
}

impl BatchedWrite {
    /// Returns `None` unless one call for the rows of a turn has the effect of a call for each.
    pub(super) fn new(
        session: &Session,
        code: &RoutineCode,
        program: &Program,
        source: TriggerSource<'_>,
    ) -> Option<Self> {
        let image = session.engine.catalog.image();
        let path = TakenPath::of(program, source.event)?;
        let mut tokens = StatementTokens::of(&path.write.written)?;
        let written = tokens.to_text();
        let names = tokens.target_name()?;
        let (name, schema) = names.split_last()?;
        let search_path = search_path_in(session, code)?;
        let target =
            find_named(&image, schema.last().map(String::as_str), name, &search_path).ok()?;
        let WriteNeeds {
            triggers,
            policies,
            routing: _,
            row_rules: _,
            unique_keys: _,
            foreign_keys: _,
        } = WriteNeeds::of(&target);
        (!triggers && !policies && !calls_routines(&image.catalog, &target)).then_some(())?;
        let mut guard = None;
        if let Some(own) = &path.guard {
            let condition =
                StatementTokens::of(&own.condition.written)?.into_condition(&image.catalog)?;
            guard = Some((
                own.line,
                format!("({condition}) IS {}TRUE", if own.is_met { "" } else { "NOT " }),
            ));
        }
        let Statement::Change(change) = &*path.write.statement else { return None };
        let keys = match change.tree.as_ref() {
            Ast::Insert(_) if !path.reads_found && !target.is_referenced() => {
                let guard = guard.as_ref().map(|(_, condition)| condition.as_str());
                tokens.rewrite_insert(guard, source, &target, &image.catalog)?;
                None
            }
            Ast::Update(update) if guard.is_none() => {
                tokens.rewrite_update(&image.catalog)?;
                Some(
                    UpdateKeys::of(update, source, &target)
                        .filter(|own| own.are_unique || !path.reads_found)?,
                )
            }
            _ => return None,
        };
        let texts = [written, tokens.to_text()];
        let [_, rewritten] = &texts;
        let body = body_of(guard, (path.line, rewritten));
        let code = Arc::new(RoutineCode { body, is_batch: true, ..code.clone() });
        let validity = match &keys {
            _ if path.reads_found => BatchValidity::IfAllAreFound,
            Some(keys) if keys.has_further_conditions => BatchValidity::IfNoRowFails,
            _ => BatchValidity::Always,
        };
        Some(Self { code, validity, keys, texts })
    }

    /// Divides rows among the calls.
    pub(super) fn split_into_turns(&self, rows: &RowVersions) -> Result<Vec<RowVersions>, Error> {
        match &self.keys {
            Some(keys) => keys.split_into_turns(rows),
            None => Ok(vec![rows.clone()]),
        }
    }

    /// Lets the context of an error show the statement as it was written.
    pub(super) fn as_written(&self, mut error: Error) -> Error {
        let [written, rewritten] = &self.texts;
        error.context = error.context.take().map(|context| context.replace(rewritten, written));
        error
    }
}

impl TriggerSource<'_> {
    /// Returns true for `new` or `old`, if the event has such rows.
    fn has_side(&self, name: &str) -> bool {
        match name {
            "new" => self.event != TriggerEvent::Delete,
            "old" => self.event != TriggerEvent::Insert,
            _ => false,
        }
    }
}

/// Returns the search path within a function; `None` if it sets anything else.
fn search_path_in(session: &Session, code: &RoutineCode) -> Option<SearchPath> {
    let setting = match code.settings.as_slice() {
        [] => session.settings.get("search_path").unwrap_or_default(),
        [(name, value)] if name == "search_path" => value,
        _ => return None,
    };
    Some(SearchPath::parse(setting, code.definer.as_deref().unwrap_or(session.current_user())))
}

/// Returns true if a default, a rule or a domain of a table calls a user's routine, which could read the table.
fn calls_routines(objects: &Catalog, table: &Table) -> bool {
    let callers = types_of_table(objects, table).map(|own| own.id).chain([table.id]);
    callers.flat_map(|id| reachable_objects(objects, id)).any(|id| objects.routine(id).is_some())
}

/// Returns a body with a write and its condition in the lines that errors have to name.
fn body_of(guard: Option<(u64, String)>, (write_line, write): (u64, &str)) -> String {
    let mut body = "DECLARE \"changed rows\" bigint; BEGIN".to_owned();
    let mut add_in_line = |line: u64, text: &str| {
        let reached = body.matches('\n').count() + 1;
        body.push_str(&"\n".repeat((line as usize).saturating_sub(reached)));
        body.push_str(text);
    };
    if let Some((line, condition)) = guard {
        // A write that no row reaches needs no rights, and must not fail.
        let test = format!(
            " IF NOT EXISTS (SELECT FROM \"{BATCH_TABLE}\" WHERE {condition}) THEN RETURN NULL; END IF;"
        );
        add_in_line(line, &test);
    }
    add_in_line(write_line, &format!(" {write};"));
    body + " GET DIAGNOSTICS \"changed rows\" = ROW_COUNT; RETURN ROW(\"changed rows\"); END"
}
