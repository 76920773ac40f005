//! An empty crate whose manifest gives the whole workspace one set of features.
