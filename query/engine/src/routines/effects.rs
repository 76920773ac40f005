//! The summary of what SQL may read, change and lock, and the decisions that rest on it.
//!
//! A syntax tree gives the summary of its own calls. [`name_reach`] gives that of a text and of all that its names lead to.

pub(crate) mod name_reach;

use std::{collections::BTreeSet, ops::ControlFlow};

use hypertide_meta::catalog::{Catalog, Relation};
use hypertide_planner::catalog_function::{
    CallEffects,
    state_use::{SharedState, StateUse},
};
use hypertide_proto::ids::TableId;
use hypertide_runtime::Error;
use hypertide_sql::parser::{
    Statement, StatementEffect, table_name,
    tree_walk::{SyntaxTree, WalkStep, called_names, walk, walk_relations},
};
use hypertide_system_catalog::{user_routines::UserRoutines, view_query};

use crate::{
    Prepared, Session, admin::registry, session::routines::compiled_routine::CompiledRoutine,
};

/// The objects and the state that some SQL may use.
#[derive(Clone, Default)]
struct SqlEffects {
    /// The relations, routines and types that its names lead to.
    objects: BTreeSet<TableId>,
    /// The words of a text, or the names of the functions in a tree.
    words: BTreeSet<String>,
    /// The use by built-in functions and SET.
    used: StateUse,
    /// True if it may use anything: by a computed name, or by an administrative function that changes something.
    is_open: bool,
}

impl SqlEffects {
    fn of_tree(tree: &dyn SyntaxTree) -> Self {
        let mut effects = Self::default();
        for called in called_names(tree) {
            effects.is_open |= registry::has_effects(&called);
            if let Ok((_, name)) = table_name(&called) {
                effects.used.add_built_in(&name, None);
                effects.words.insert(name);
            }
        }
        effects
    }

    /// Returns true if it may change more than sequences, which a copy of the session can do as well.
    fn needs_session(&self) -> bool {
        self.is_open || self.used.changes.contains(&SharedState::Session)
    }

    fn changes_something(&self) -> bool {
        self.needs_session() || self.used.changes.contains(&SharedState::LastValues)
    }
}

/// Returns what a call may do beyond computing its result. Many functions are volatile only because that is the default.
pub(super) fn effects_of(routine: &CompiledRoutine, catalog: &Catalog) -> CallEffects {
    let CompiledRoutine { code, program, .. } = routine;
    let needs_session = |tree: &dyn SyntaxTree| {
        let effects = SqlEffects::of_tree(tree);
        let calls_routine =
            effects.words.iter().any(|name| catalog.routines_named(name).next().is_some());
        // Each query of a volatile routine takes a new snapshot.
        effects.needs_session() || (code.is_volatile && (calls_routine || has_from(tree)))
    };
    let of_statements = program.embedded.iter().map(|sql| match &*sql.statement {
        Statement::Query(tree) if needs_session(tree) => CallEffects::Possible,
        Statement::Query(_) => CallEffects::None,
        _ if code.is_volatile => CallEffects::Certain,
        _ => CallEffects::None,
    });
    let is_open = program.uses_cursors || (code.is_volatile && !program.executed.is_empty());
    of_statements.fold(if is_open { CallEffects::Possible } else { CallEffects::None }, Ord::max)
}

fn has_from(tree: &dyn SyntaxTree) -> bool {
    let find = |step: WalkStep<'_>| match step {
        WalkStep::TableFactor(_) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    walk(tree, find).is_break()
}

impl Session {
    /// Returns the statement that an EXECUTE names, or else the statement itself.
    pub fn executed_statement<'a>(&'a self, prepared: &'a Prepared) -> &'a Statement {
        let Statement::Execute(name, _) = prepared.statement.as_ref() else {
            return &prepared.statement;
        };
        let named = table_name(name).ok().and_then(|(_, name)| self.named.get(&name));
        named.map_or(&prepared.statement, |named| &named.statement)
    }

    /// Returns true if a statement with a result changes something: itself, by a function, or by a function in a view.
    pub fn has_effects(&self, prepared: &Prepared) -> Result<bool, Error> {
        let image = self.engine.catalog.image();
        let path = self.search_path();
        let routines = UserRoutines { image: &image, path: &path };
        let mut relations = Vec::new();
        let changes = |tree: &dyn SyntaxTree, relations: &mut Vec<_>| {
            let _ = walk_relations(tree, |name| {
                relations.extend(table_name(name).ok());
                ControlFlow::<()>::Continue(())
            });
            SqlEffects::of_tree(tree).changes_something() || routines.find_volatile(tree).is_some()
        };
        if let Statement::Execute(_, arguments) = prepared.statement.as_ref()
            && changes(arguments, &mut relations)
        {
            return Ok(true);
        }
        let statement = self.executed_statement(prepared);
        let mut has_effects = statement.properties().effect != StatementEffect::Reads;
        let (Statement::Query(tree) | Statement::Explain(tree)) = statement else {
            return Ok(has_effects || matches!(statement, Statement::Call(_)));
        };
        has_effects = has_effects || changes(tree, &mut relations);
        let mut seen = BTreeSet::new();
        while !has_effects && let Some((schema, name)) = relations.pop() {
            if let Some(schema) = schema.as_deref().or_else(|| path.schema_of(&image, &name))
                && let Some(Relation::View(view)) = image.catalog.relation_named(schema, &name)
                && seen.insert(view.id)
            {
                let query = view_query::definition(&image.catalog, view)?.query;
                has_effects = changes(&query, &mut relations);
            }
        }
        Ok(has_effects)
    }
}
