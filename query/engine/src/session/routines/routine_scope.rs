//! One running call of a routine: the rights, snapshot and limits that its statements get instead of the session's.

use std::{
    sync::{Arc, Mutex, OnceLock},
    time::Instant,
};

use hypertide_distributed::Snapshot;
use hypertide_runtime::{Error, settings::is_of_transaction};
use hypertide_sql::{
    binder::StatementVariables,
    parser::{plpgsql::tree::Sql, set::SettingScope},
};

use super::{compiled_routine::CompiledRoutine, lock};
use crate::{
    Session,
    session::{
        CurrentStatement,
        frame::ComputedTables,
        roles::check_becoming,
        routine_code::{CodeLanguage, CodeResult, RoutineCode},
    },
};

/// Greatest depth of calls. A call from a simple expression counts once, and once more for each [`NESTING_PER_LEVEL`] statements
/// that its body has within each other.
const DEPTH_MAX: usize = 1000;
const NESTING_PER_LEVEL: usize = 4;
/// Levels of a call from a statement, which takes much more stack, and may block a thread.
const STATEMENT_LEVELS: usize = 10;
/// Greatest length of a statement in the context of an error.
const SHOWN_BYTES_MAX: usize = 1000;

/// A running call.
#[derive(Debug)]
pub(crate) struct RoutineScope {
    pub(crate) code: Arc<RoutineCode>,
    caller: Option<Arc<Self>>,
    depth: usize,
    /// The current user, if a call has replaced that of the session.
    pub(crate) role: Option<String>,
    /// Deadline of the client's statement.
    pub(crate) deadline: Instant,
    /// Text of the client's statement.
    pub(crate) client_text: Arc<str>,
    /// The one snapshot of a routine that is not volatile. Without a calling query, its first statement takes it.
    pub(crate) snapshot: Option<Arc<OnceLock<Snapshot>>>,
    pub(crate) transition_tables: ComputedTables,
    /// True if nothing but CALL and DO lies between the routine and a client without a transaction block.
    pub(crate) may_end_transaction: bool,
    pub(crate) place: Mutex<RunningPlace>,
}

/// The place that a call has reached.
#[derive(Clone, Debug, Default)]
pub(crate) struct RunningPlace {
    /// Zero before and after the statements.
    pub(crate) line: u64,
    /// Name of the statement, or words that begin with `during` or `while`.
    pub(crate) name: &'static str,
    pub(crate) sql: Option<RunningSql>,
}

/// The SQL that a call runs.
#[derive(Clone, Debug)]
pub(crate) enum RunningSql {
    Written(Sql),
    Dynamic(Arc<str>),
}

/// The facts that a call takes from its caller.
#[derive(Clone, Debug, Default)]
pub(crate) struct CallSite {
    /// True for a simple expression of another routine.
    pub(crate) is_direct: bool,
    /// The role with whose rights the calling plan runs, such as the owner of a materialized view.
    pub(crate) role: Option<String>,
    pub(crate) snapshot: Option<Snapshot>,
    pub(crate) deadline: Option<Instant>,
    pub(crate) transition_tables: ComputedTables,
}

impl RoutineScope {
    /// Returns this call and its callers.
    fn calls(&self) -> impl Iterator<Item = &Self> {
        std::iter::successors(Some(self), |scope| scope.caller.as_deref())
    }

    pub(crate) fn is_within(&self, code: &RoutineCode) -> bool {
        self.calls().any(|scope| scope.code.signature == code.signature)
    }

    pub(crate) fn trigger_depth(&self) -> usize {
        self.calls().filter(|scope| scope.code.result == CodeResult::Trigger).count()
    }

    /// Returns the places of this call and its callers, one on each line.
    pub(crate) fn call_stack(&self) -> String {
        self.calls().map(Self::describe).collect::<Vec<_>>().join("\n")
    }

    /// Adds the call stack to an error, unless an inner call has.
    pub(crate) fn locate(&self, error: Error) -> Error {
        let mut error = error.without_position();
        let is_call = |line: &str| {
            line.starts_with("PL/pgSQL function ") || line.starts_with("SQL function ")
        };
        error.context = Some(match error.context.take() {
            Some(context) if context.lines().any(is_call) => context,
            Some(context) => format!("{context}\n{}", self.call_stack()),
            None => self.call_stack(),
        });
        error
    }

    fn describe(&self) -> String {
        let RunningPlace { line, name, sql } = &*lock(&self.place);
        if self.code.language == CodeLanguage::Sql {
            let place = if *line == 0 { String::new() } else { format!(" statement {line}") };
            return format!("SQL function \"{}\"{place}", self.code.name);
        }
        let show = |kind: &str, text: &str| {
            let (shown, rest) = text.split_at(text.floor_char_boundary(SHOWN_BYTES_MAX));
            format!("SQL {kind} \"{shown}{}\"\n", if rest.is_empty() { "" } else { "..." })
        };
        let sql = match sql {
            Some(RunningSql::Written(sql)) if sql.is_expression => show("expression", &sql.written),
            Some(RunningSql::Written(sql)) => show("statement", &sql.written),
            Some(RunningSql::Dynamic(text)) => show("statement", text),
            None => String::new(),
        };
        let place = match line {
            0 => (*name).to_owned(),
            _ if name.starts_with("during") => format!("line {line} {name}"),
            _ => format!("line {line} at {name}"),
        };
        format!("{sql}PL/pgSQL function {} {place}", self.code.signature).trim_end().to_owned()
    }
}

/// A session within a call. Dropping it gives the session back to the caller, also after an error or a cancellation.
pub(crate) struct EnteredRoutine<'a> {
    pub(crate) session: &'a mut Session,
    pub(crate) scope: Arc<RoutineScope>,
    statement: CurrentStatement,
    savepoints: usize,
    /// The local values that SET clauses have replaced.
    settings: Vec<(String, Option<String>)>,
}

impl Drop for EnteredRoutine<'_> {
    fn drop(&mut self) {
        let session = &mut *self.session;
        session.routines.scope.clone_from(&self.scope.caller);
        session.current.clone_from(&self.statement);
        session.routines.has_written_ahead = false;
        session.release_savepoints(self.savepoints);
        for (name, value) in self.settings.drain(..).rev() {
            session.settings.restore_local(&name, value);
        }
    }
}

impl Session {
    /// Begins a call.
    pub(crate) fn enter_routine(
        &mut self,
        routine: &CompiledRoutine,
        site: CallSite,
    ) -> Result<EnteredRoutine<'_>, Error> {
        let scope = Arc::new(self.scope_of(routine, site)?);
        self.routines.scope = Some(Arc::clone(&scope));
        let mut entered = EnteredRoutine {
            scope,
            statement: self.current.clone(),
            savepoints: self.block.savepoint_count(),
            settings: Vec::new(),
            session: self,
        };
        entered.session.current.read_whole();
        for (name, value) in &routine.code.settings {
            entered.session.check_role_change(name)?;
            check_becoming(entered.session, name, value)?;
            if is_of_transaction(name) {
                return Err(Error::unsupported(format_args!(
                    "parameter \"{name}\" in the SET clause of a routine"
                )));
            }
            crate::session::change_setting::warn_of_locale(entered.session, name, value);
            let settings = &mut entered.session.settings;
            entered.settings.push((name.clone(), settings.local_value(name)));
            settings.set(name, value, SettingScope::Local)?;
        }
        Ok(entered)
    }

    fn scope_of(&self, routine: &CompiledRoutine, site: CallSite) -> Result<RoutineScope, Error> {
        let code = &routine.code;
        let caller = self.routines.scope.as_ref();
        let levels = if site.is_direct { 1 } else { STATEMENT_LEVELS };
        let depth = caller.map_or(0, |caller| caller.depth)
            + levels
            + routine.program.depth / NESTING_PER_LEVEL;
        if depth > DEPTH_MAX {
            return Err(Error::of("54001", "stack depth limit exceeded")
                .with_hint("Look for a function or trigger that calls itself without end."));
        }
        let snapshot =
            (!code.is_volatile || self.routines.is_detached).then(|| match site.snapshot {
                Some(snapshot) => Arc::new(OnceLock::from(snapshot)),
                None => caller.and_then(|caller| caller.snapshot.clone()).unwrap_or_default(),
            });
        let is_outside_block = match caller {
            Some(caller) => {
                caller.may_end_transaction && ["CALL", "DO"].contains(&lock(&caller.place).name)
            }
            None => !self.block.is_explicit(),
        };
        let plan_role = site.role.filter(|role| role != self.current_user());
        let role = code.definer.clone().or(plan_role).or_else(|| caller?.role.clone());
        Ok(RoutineScope {
            code: Arc::clone(code),
            caller: caller.cloned(),
            depth,
            may_end_transaction: is_outside_block
                && code.is_procedure
                && role.is_none()
                && code.settings.is_empty(),
            role,
            deadline: site.deadline.unwrap_or_else(|| self.deadline()),
            client_text: Arc::clone(
                caller.map_or(&self.current.text, |caller| &caller.client_text),
            ),
            snapshot,
            transition_tables: site.transition_tables,
            place: Mutex::default(),
        })
    }

    /// Notes that a statement of a routine begins.
    pub(crate) fn begin_nested(&mut self, variables: Option<Arc<StatementVariables>>) {
        self.current.variables = variables;
        self.routines.has_written_ahead = false;
        self.current.counted_calls = Arc::default();
        if !self.routines.is_detached {
            self.limit_waits();
        }
    }

    /// Forgets all but this many savepoints.
    pub(crate) fn release_savepoints(&mut self, count: usize) {
        if self.block.savepoint_count() > count {
            self.block.keep_savepoints(count);
            self.cursors.release_to(count);
            self.locks.follow_savepoints(count);
        }
    }

    /// Returns the place for the snapshot that all statements of the running routine read, if they read one.
    pub(in crate::session) fn routine_snapshot(&self) -> Option<&OnceLock<Snapshot>> {
        self.routines.scope.as_ref()?.snapshot.as_deref()
    }

    /// Returns the role that a running routine has made the current user.
    pub(in crate::session) fn routine_role(&self) -> Option<&str> {
        self.routines.scope.as_ref()?.role.as_deref()
    }

    /// Refuses a change that would end with the detached copy of a session.
    pub(crate) fn check_attached(&self, what: impl std::fmt::Display) -> Result<(), Error> {
        match self.routines.is_detached && self.routines.scope.is_some() {
            true => Err(Error::unsupported(format_args!("{what} by a function that is called in this place")).with_hint(
                "Declare the function and its callers VOLATILE, and call it in a query or in the values of a change. Checks, ON CONFLICT and the defaults of COPY and of a list of literals cannot write; name the call in the INSERT.",
            )),
            false => Ok(()),
        }
    }
}
