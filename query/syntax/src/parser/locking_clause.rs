//! FOR UPDATE and its weaker forms.
//!
//! sqlparser knows two strengths, and one table for each clause. The other forms reach it as these:
//!
//! | Statement | Tokens for sqlparser |
//! |---|---|
//! | `FOR UPDATE OF a, b NOWAIT` | `FOR UPDATE OF a NOWAIT FOR UPDATE OF b NOWAIT` |
//! | `FOR NO KEY UPDATE` | `FOR UPDATE OF ""` |
//! | `FOR KEY SHARE OF a` | `FOR SHARE OF "".a` |

use std::ops::ControlFlow;

use hypertide_proto::row_lock::LockStrength;
use sqlparser::ast::{Ident, LockClause, LockType, NonBlock, ObjectNamePart, Statement};

use super::tree_walk::{WalkStep, walk};

/// Name that marks a strength with KEY. No statement can have an empty name.
pub(super) const KEY_MARK: &str = "";

/// The treatment of a row that another transaction holds. Among several clauses for a table, the greatest counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum WaitPolicy {
    /// The statement waits.
    Wait,
    /// SKIP LOCKED.
    Skip,
    /// NOWAIT.
    Fail,
}

/// A locking clause, as it was written.
#[derive(Debug)]
pub struct LockingClause<'a> {
    pub strength: LockStrength,
    /// Parts of the name after OF; empty for all tables.
    pub table: Vec<&'a Ident>,
    pub policy: WaitPolicy,
}

impl<'a> LockingClause<'a> {
    pub fn of(clause: &'a LockClause) -> Self {
        let LockClause { lock_type, of, nonblock } = clause;
        let mut name =
            of.iter().flat_map(|name| &name.0).filter_map(ObjectNamePart::as_ident).peekable();
        let has_key =
            name.next_if(|part| part.value == KEY_MARK && part.quote_style == Some('"')).is_some();
        let strength = match (lock_type, has_key) {
            (LockType::Share, true) => LockStrength::KeyShare,
            (LockType::Share, false) => LockStrength::Share,
            (LockType::Update, true) => LockStrength::NoKeyUpdate,
            (LockType::Update, false) => LockStrength::Update,
        };
        let policy = match nonblock {
            None => WaitPolicy::Wait,
            Some(NonBlock::SkipLocked) => WaitPolicy::Skip,
            Some(NonBlock::Nowait) => WaitPolicy::Fail,
        };
        Self { strength, table: name.collect(), policy }
    }
}

/// Returns the strength of the first locking clause in a query or its subqueries; `None` for other statements.
#[must_use]
pub fn first_lock(statement: &Statement) -> Option<LockStrength> {
    let Statement::Query(query) = statement else { return None };
    let found = walk(query, |step| {
        if let WalkStep::Query(query) = step
            && let Some(clause) = query.locks.first()
        {
            return ControlFlow::Break(LockingClause::of(clause).strength);
        }
        ControlFlow::Continue(())
    });
    found.break_value()
}
