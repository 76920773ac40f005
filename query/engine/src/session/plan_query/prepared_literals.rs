//! Warns if a literal of a prepared statement has another value than when it was prepared.
//!
//! Each execution reads the literals by the present time zone, order of dates and clock. PostgreSQL keeps their first values until
//! an event such as ANALYZE invalidates the plan.

use std::{
    collections::BTreeMap,
    sync::{
        Arc, OnceLock,
        atomic::{AtomicBool, Ordering},
    },
};

use hypertide_planner::query_task::charge_plans;
use hypertide_runtime::Error;
use hypertide_sql::{
    binder::Binder,
    functions::io::read_constant,
    parser::{Statement, definition::user_type::quoted_literals},
    pg_types::{pg_type::PgType, text_output::TextStyle},
};

use super::bind;
use crate::{Prepared, Session, session::Frame};

/// Parts of the literals whose values depend on the clock.
const CLOCK_WORDS: [&str; 4] = ["'now'", "today", "tomorrow", "yesterday"];

/// The conditions under which a statement with quoted literals was prepared.
#[derive(Debug)]
pub struct PreparedLiterals {
    style: TextStyle,
    transaction_start: i64,
    may_read_clock: bool,
    /// The literals of dates and times, once the conditions have changed.
    typed: OnceLock<Vec<(PgType, String)>>,
    has_warned: AtomicBool,
}

impl PreparedLiterals {
    /// Notes the conditions for a statement that a session prepares now; `None` if they cannot matter.
    pub(crate) fn of(session: &Session, prepared: &Prepared) -> Option<Arc<Self>> {
        let is_bound = matches!(*prepared.statement, Statement::Query(_) | Statement::Change(_));
        (is_bound && (prepared.sql.contains('\'') || prepared.sql.contains("$$"))).then(|| {
            let lower = prepared.sql.to_ascii_lowercase();
            Arc::new(Self {
                style: session.settings.text_style(),
                transaction_start: session.transaction_start(),
                may_read_clock: CLOCK_WORDS.iter().any(|word| lower.contains(word)),
                typed: OnceLock::new(),
                has_warned: AtomicBool::new(false),
            })
        })
    }

    /// Returns true if an execution in this session has to call [`Self::warn_of_change`].
    pub(crate) fn may_differ(&self, session: &Session) -> bool {
        (self.may_read_clock || self.style != session.settings.text_style())
            && !self.has_warned.load(Ordering::Relaxed)
            && self.typed.get().is_none_or(|typed| !typed.is_empty())
    }

    /// Warns of the first literal of the running statement whose value has changed. `statement` is its whole syntax tree.
    pub(crate) async fn warn_of_change(
        &self,
        frame: &Frame,
        statement: &Statement,
    ) -> Result<(), Error> {
        let typed = match self.typed.get() {
            Some(typed) => typed,
            None => {
                let found = find_literals(frame, statement).await?;
                self.typed.get_or_init(|| found)
            }
        };
        let changed = typed.iter().find(|(pg_type, text)| {
            let first = read_constant(*pg_type, text, self.style, self.transaction_start);
            let present =
                read_constant(*pg_type, text, frame.text_style(), frame.transaction_start);
            matches!((first, present), (Ok(first), Ok(present)) if first != present)
        });
        if let Some((_, text)) = changed {
            self.has_warned.store(true, Ordering::Relaxed);
            frame.warn(format!(
                "literal '{text}' has another value than when its statement was prepared: each execution reads it again"
            ));
        }
        Ok(())
    }
}

/// Returns the types and texts of the running statement's literals of dates and times.
async fn find_literals(
    frame: &Frame,
    statement: &Statement,
) -> Result<Vec<(PgType, String)>, Error> {
    let tree: &sqlparser::ast::Statement = match statement {
        Statement::Query(tree) => tree,
        Statement::Change(change) => &change.tree,
        _ => return Ok(Vec::new()),
    };
    let binding = async {
        charge_plans(&frame.ctx, tree)?;
        bind(frame, tree.clone(), frame.declared_parameters(), |tree, schema, environment| {
            Ok(Binder::new(schema, environment).statement_literals(tree)?)
        })
        .await
    };
    let bound = binding.await;
    let quoted = quoted_literals(&frame.statement.text)?.into_iter();
    // Administrative functions and long lists of rows run without the binder. Any of their literals may be a time.
    let Ok(bound) = bound else {
        return Ok(quoted.map(|(_, text)| (PgType::TIMESTAMPTZ, text)).collect());
    };
    let texts: BTreeMap<_, _> = quoted.map(|(span, text)| (span.start, text)).collect();
    let times = bound.into_iter().filter(|own| own.pg_type.enum_id().is_none());
    Ok(times.filter_map(|own| Some((own.pg_type, texts.get(&own.start)?.clone()))).collect())
}
