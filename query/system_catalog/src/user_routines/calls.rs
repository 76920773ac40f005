//! The routines that the calls in a syntax tree may mean.

use std::ops::ControlFlow;

use hypertide_meta::catalog::Routine;
use hypertide_proto::routine::RoutineVolatility;
use hypertide_sql::parser::{
    table_name,
    tree_walk::{SyntaxTree, WalkStep, walk},
};
use sqlparser::ast::{Expr, Function, TableFactor};

use super::UserRoutines;

impl<'a> UserRoutines<'a> {
    /// Returns the routines that the calls in a tree may mean.
    pub fn called_in(self, tree: &dyn SyntaxTree) -> Vec<&'a Routine> {
        let mut found = Vec::new();
        if self.image.catalog.all_routines().next().is_none() {
            return found;
        }
        let _ = walk(tree, |step| {
            if let WalkStep::Expr(Expr::Function(Function { name, .. }))
            | WalkStep::TableFactor(
                TableFactor::Table { name, args: Some(_), .. } | TableFactor::Function { name, .. },
            ) = step
                && let Ok((schema, name)) = table_name(name)
            {
                found.extend(self.named(schema.as_deref(), &name));
            }
            ControlFlow::<()>::Continue(())
        });
        found
    }

    /// Returns a VOLATILE routine that a call in a tree may mean.
    pub fn find_volatile(self, tree: &dyn SyntaxTree) -> Option<&'a Routine> {
        self.called_in(tree)
            .into_iter()
            .find(|own| own.definition.attributes.volatility == RoutineVolatility::Volatile)
    }
}
