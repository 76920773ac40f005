//! The routines that the calls in a syntax tree may mean.

use hypertide_meta::catalog::Routine;
use hypertide_proto::routine::RoutineVolatility;
use hypertide_sql::parser::{
    table_name,
    tree_walk::{SyntaxTree, called_names},
};

use super::UserRoutines;

impl<'a> UserRoutines<'a> {
    /// Returns the routines that the calls in a tree may mean.
    pub fn called_in(self, tree: &dyn SyntaxTree) -> Vec<&'a Routine> {
        if self.image.catalog.all_routines().next().is_none() {
            return Vec::new();
        }
        let names = called_names(tree).into_iter().filter_map(|name| table_name(&name).ok());
        names.flat_map(|(schema, name)| self.named(schema.as_deref(), &name)).collect()
    }

    /// Returns a VOLATILE routine that a call in a tree may mean.
    pub fn find_volatile(self, tree: &dyn SyntaxTree) -> Option<&'a Routine> {
        let called = self
            .called_in(tree)
            .into_iter()
            .flat_map(|own| own.definition.support_routines().chain([own.id]));
        called
            .filter_map(|id| self.image.catalog.routine(id))
            .find(|own| own.definition.attributes.volatility == RoutineVolatility::Volatile)
    }
}
