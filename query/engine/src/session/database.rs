//! The database of a session.
//!
//! A session outside the default scope has an engine of its own, whose catalog shows only its database and its temporary
//! relations. Statements therefore need not know about either.

mod scoped_catalog;
mod temp_schema;

use std::{
    sync::{Arc, OnceLock},
    time::{Duration, Instant},
};

use hypertide_meta::{
    Image,
    catalog::{CatalogScope, Database, DatabaseId, Reject},
};
use hypertide_proto::version::ClusterVersion;
use hypertide_runtime::Error;

pub(crate) use self::{
    scoped_catalog::{ScopedCatalog, ScopedImages},
    temp_schema::TempSchema,
};
use crate::{Engine, Session};

/// Time for which [`Engine::catch_up`] waits. It is below libpq's least `connect_timeout`.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(1);

impl Engine {
    /// Returns the scope of the engine's catalog.
    pub fn scope(&self) -> CatalogScope {
        self.scoped.as_ref().map_or_else(CatalogScope::default, |scoped| scoped.scope())
    }

    /// Returns the engine for one session in a database.
    pub fn in_database(&self, database: DatabaseId) -> Arc<Self> {
        let images = Arc::clone(&self.scoped_images);
        let scoped = Arc::new(ScopedCatalog { images, database, temporary: OnceLock::new() });
        let catalog = Arc::<ScopedCatalog>::clone(&scoped);
        let rest = if database == self.scope().database {
            self.clone()
        } else {
            self.counting_files_for(database)
        };
        Arc::new(Self { catalog, scoped: Some(scoped), staged: None, ..rest })
    }

    /// Updates the local catalog for a login or a setting, since another access node may just have changed a role or a database.
    pub async fn catch_up(&self) {
        if let Err(error) = self.catalog.barrier(Instant::now() + CATCH_UP_TIMEOUT).await {
            // Sessions can read without a majority, if their consistency allows it.
            tracing::debug!(%error, "the local catalog may be outdated");
        }
    }
}

impl Session {
    /// Creates the session of a client in a database.
    pub fn connect(engine: &Arc<Engine>, user: &str, database: &str) -> Result<Self, Error> {
        let image = engine.catalog.image();
        let database = find_database(&image, database)?;
        check_admission(engine, &image, user, database)?;
        let engine = match database.id {
            DatabaseId::DEFAULT => Arc::clone(engine),
            other => engine.in_database(other),
        };
        let mut session = Self::new(engine, user);
        session.enter_database(database)?;
        Ok(session)
    }

    /// Ends the session if its database or its temporary schema is gone: a name could now mean another table.
    pub(crate) fn check_scope(&self, image: &Image) -> Result<(), Error> {
        let checked = image.catalog.check_scope().map_err(Error::from);
        checked.inspect_err(|error| self.end_if_expired(error))
    }

    /// Returns the session's own catalog, after giving it one if it has used that of the node.
    pub(super) fn own_catalog(&mut self) -> Arc<ScopedCatalog> {
        if self.engine.scoped.is_none() {
            self.engine = self.engine.in_database(DatabaseId::DEFAULT);
        }
        self.engine.scoped.clone().expect("the engine of a session has a scoped catalog")
    }
}

/// Finds a database by its name.
pub fn find_database<'a>(image: &'a Image, name: &str) -> Result<&'a Database, Error> {
    let found = image.catalog.database_named(name);
    found.ok_or_else(|| Reject::UnknownDatabase(name.to_owned()).into())
}

/// Refuses a login that the database does not accept. Superusers pass its limits, so that a backup can hold all databases.
fn check_admission(
    engine: &Engine,
    image: &Image,
    user: &str,
    database: &Database,
) -> Result<(), Error> {
    let Database { id, name, .. } = database;
    let version = ClusterVersion::DATABASES;
    if !id.is_default() && image.catalog.cluster_version() < version {
        let message = format_args!("database \"{name}\" needs cluster version {version}");
        return Err(Error::of("3D000", message));
    }
    let is_limited = || !image.catalog.role(user).is_some_and(|role| role.superuser);
    if *id == DatabaseId::TEMPLATE0 || (!database.allows_connections && is_limited()) {
        let message = format_args!("database \"{name}\" is not currently accepting connections");
        return Err(Error::of("55000", message));
    }
    let limit = database.connection_limit.filter(|_| is_limited());
    if limit.is_some_and(|limit| engine.backends.count_in(*id) >= limit as usize) {
        let message = format_args!("too many connections for database \"{name}\"");
        return Err(Error::of("53300", message));
    }
    Ok(())
}
