//! The validity of a compiled part of a table that names types or routines.

use hypertide_meta::catalog::CatalogScope;
use hypertide_system_catalog::search_path::SearchPath;

use crate::session::{Frame, definition_versions::BoundDefinitions};

/// The facts that decide what the names in a stored text, and in the bodies that it calls, mean.
#[derive(Debug)]
pub(super) struct NameContext {
    definitions: BoundDefinitions,
    path: SearchPath,
    /// The search skips the schemas that it may not use.
    role: String,
    scope: CatalogScope,
}

impl NameContext {
    pub(super) fn of(frame: &Frame) -> Self {
        Self {
            definitions: frame.engine.share_definitions(&frame.snapshot.image.catalog),
            path: frame.path.clone(),
            role: frame.rights.name().to_owned(),
            scope: frame.engine.scope(),
        }
    }

    pub(super) fn holds_in(&self, frame: &Frame) -> bool {
        let catalog = &frame.snapshot.image.catalog;
        self.path == frame.path
            && self.role == frame.rights.name()
            && self.scope == frame.engine.scope()
            && self.definitions.hold_in(catalog)
    }
}
