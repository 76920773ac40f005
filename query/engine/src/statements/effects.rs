//! Finds the statements that change something, so that it matters how often they run.

use std::{collections::BTreeSet, ops::ControlFlow};

use hypertide_meta::catalog::Relation;
use hypertide_planner::catalog_function::lock_calls::is_lock_function;
use hypertide_runtime::Error;
use hypertide_sql::parser::{
    Statement, StatementEffect, table_name,
    tree_walk::{SyntaxTree, WalkStep, walk},
};
use hypertide_system_catalog::{user_routines::UserRoutines, view_query};
use sqlparser::ast::{Expr, Function, ObjectName, TableFactor};

use crate::{Prepared, Session, admin::registry};

/// Functions that move a sequence.
const SEQUENCE_CHANGES: [&str; 2] = ["nextval", "setval"];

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
        if let Statement::Execute(_, arguments) = prepared.statement.as_ref()
            && calls_with_effects(arguments, routines, &mut relations)
        {
            return Ok(true);
        }
        let statement = self.executed_statement(prepared);
        let (Statement::Query(tree) | Statement::Explain(tree)) = statement else {
            return Ok(matches!(statement, Statement::Call(_))
                || statement.properties().effect != StatementEffect::Reads);
        };
        let mut has_effects = statement.properties().effect != StatementEffect::Reads
            || calls_with_effects(tree, routines, &mut relations);
        let mut seen = BTreeSet::new();
        while !has_effects && let Some((schema, name)) = relations.pop() {
            if let Some(schema) = schema.as_deref().or_else(|| path.schema_of(&image, &name))
                && let Some(Relation::View(view)) = image.catalog.relation_named(schema, &name)
                && seen.insert(view.id)
            {
                let query = view_query::definition(&image.catalog, view)?.query;
                has_effects = calls_with_effects(&query, routines, &mut relations);
            }
        }
        Ok(has_effects)
    }
}

/// Returns true if a tree calls a function that changes something. Otherwise adds the schemas and names of its relations.
fn calls_with_effects(
    tree: &dyn SyntaxTree,
    routines: UserRoutines<'_>,
    relations: &mut Vec<(Option<String>, String)>,
) -> bool {
    let found = walk(tree, |step| {
        if let WalkStep::Relation(name) = step {
            relations.extend(table_name(name).ok());
        }
        match step {
            WalkStep::Expr(Expr::Function(Function { name, .. }))
            | WalkStep::TableFactor(
                TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. },
            ) if function_has_effects(name) => ControlFlow::Break(()),
            _ => ControlFlow::Continue(()),
        }
    });
    found.is_break() || routines.find_volatile(tree).is_some()
}

fn function_has_effects(name: &ObjectName) -> bool {
    registry::has_effects(name)
        || table_name(name).is_ok_and(|(_, name)| {
            SEQUENCE_CHANGES.contains(&name.as_str()) || is_lock_function(&name)
        })
}
