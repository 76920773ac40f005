//! The catalog as one session sees it: its images have the session's scope, and its DDL applies in that scope.

use std::{
    collections::BTreeMap,
    sync::{Arc, Mutex, OnceLock, PoisonError},
    time::Instant,
};

use async_trait::async_trait;
use hypertide_meta::{
    Answer, CatalogWriter, Error as MetaError, Image, LogHints, OpenTxn,
    catalog::{CatalogScope, Command, DatabaseId, TempSchemaId},
};
use hypertide_proto::{ids::ClusterId, wire::meta::StatusReply};

/// The catalog of one session.
#[derive(Debug)]
pub struct ScopedCatalog {
    pub(super) images: Arc<ScopedImages>,
    pub(super) database: DatabaseId,
    /// Set by the first temporary relation, which may come in the middle of a transaction.
    pub(super) temporary: OnceLock<TempSchemaId>,
}

/// The replicated catalog of an access node, and copies of its newest image in the scopes that were asked for.
#[derive(Debug)]
pub struct ScopedImages {
    pub(super) replicated: Arc<dyn CatalogWriter>,
    /// All have the same log index; a newer image evicts them.
    copies: Mutex<BTreeMap<CatalogScope, Arc<Image>>>,
}

impl ScopedImages {
    pub(crate) fn new(replicated: Arc<dyn CatalogWriter>) -> Arc<Self> {
        Arc::new(Self { replicated, copies: Mutex::default() })
    }
}

impl ScopedCatalog {
    pub(super) fn scope(&self) -> CatalogScope {
        CatalogScope { database: self.database, temporary: self.temporary.get().copied() }
    }

    fn scoped(&self, image: Arc<Image>) -> Arc<Image> {
        let scope = self.scope();
        if scope.is_default() {
            return image;
        }
        let mut copies = self.images.copies.lock().unwrap_or_else(PoisonError::into_inner);
        match copies.values().next().map(|copy| copy.applied) {
            Some(applied) if applied > image.applied => return image.with_scope(scope),
            Some(applied) if applied < image.applied => copies.clear(),
            Some(_) | None => {}
        }
        Arc::clone(copies.entry(scope).or_insert_with(|| image.with_scope(scope)))
    }
}

#[async_trait]
impl CatalogWriter for ScopedCatalog {
    fn cluster(&self) -> Option<ClusterId> {
        self.images.replicated.cluster()
    }

    fn image(&self) -> Arc<Image> {
        self.scoped(self.images.replicated.image())
    }

    async fn barrier(&self, deadline: Instant) -> Result<Arc<Image>, MetaError> {
        Ok(self.scoped(self.images.replicated.barrier(deadline).await?))
    }

    fn hints(&self) -> &LogHints {
        self.images.replicated.hints()
    }

    async fn applied(&self, index: u64, deadline: Instant) -> Result<Arc<Image>, MetaError> {
        Ok(self.scoped(self.images.replicated.applied(index, deadline).await?))
    }

    async fn propose(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<(u64, Answer), MetaError> {
        self.images.replicated.propose(self.scope().wrap_command(command), deadline).await
    }

    fn begin(&self) -> OpenTxn {
        self.images.replicated.begin()
    }

    fn rpc(&self) -> String {
        self.images.replicated.rpc()
    }

    async fn status(&self) -> StatusReply {
        self.images.replicated.status().await
    }
}
