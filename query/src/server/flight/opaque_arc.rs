//! A shared pointer that hides the fields of its value from the compiler, to keep this crate quick to compile.
//!
//! Each `async_trait` method proves again that its `self` is `Send` and `Sync`. For a type that holds a session or an engine,
//! the proof visits all syntax trees and plans, and takes seconds a method. A trait object ends it at once.

use std::{fmt, sync::Arc};

/// An `Arc<T>` behind a trait object.
pub(super) struct OpaqueArc<T>(Arc<dyn Fn() -> Arc<T> + Send + Sync>);

impl<T: Send + Sync + 'static> OpaqueArc<T> {
    pub(super) fn new(value: Arc<T>) -> Self {
        Self(Arc::new(move || Arc::clone(&value)))
    }
}

impl<T> OpaqueArc<T> {
    pub(super) fn get(&self) -> Arc<T> {
        (self.0)()
    }
}

impl<T> Clone for OpaqueArc<T> {
    fn clone(&self) -> Self {
        Self(Arc::clone(&self.0))
    }
}

impl<T> fmt::Debug for OpaqueArc<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple("OpaqueArc").finish_non_exhaustive()
    }
}
