//! An in-memory catalog without Raft, for tests of the code that uses the catalog.

use std::{
    fmt,
    sync::Arc,
    sync::{Mutex, PoisonError},
    time::{Duration, Instant, SystemTime, UNIX_EPOCH},
};

use async_trait::async_trait;
use hypertide_proto::{
    ids::{AccessId, Boot, ClusterId, Csn},
    version::ClusterVersion,
    wire::meta::StatusReply,
};
use tokio::sync::watch;

use crate::{
    Error, LogHints,
    catalog::{Catalog, Changes, Command, Outcome},
    node::{Answer, CatalogWriter, Image},
    open::{OpenTxn, OpenTxns},
};

/// Id of the only access node of a [`MemoryCatalog`].
const OWN: AccessId = AccessId(1);

/// A catalog that applies every command immediately.
pub struct MemoryCatalog {
    cluster: ClusterId,
    boot: Boot,
    open: OpenTxns,
    hints: LogHints,
    // Held while a command is applied, so that indexes and images are published in order.
    applying: Mutex<()>,
    images: watch::Sender<Arc<Image>>,
}

impl fmt::Debug for MemoryCatalog {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryCatalog").field("cluster", &self.cluster).finish_non_exhaustive()
    }
}

impl Default for MemoryCatalog {
    fn default() -> Self {
        Self::new(ClusterId([7; 16]))
    }
}

impl MemoryCatalog {
    /// Creates an empty catalog in which access node `a1` is registered.
    #[must_use]
    pub fn new(cluster: ClusterId) -> Self {
        let mut catalog = Catalog::default();
        catalog.counters.cluster_version = ClusterVersion::CURRENT;
        let mut made = Self {
            cluster,
            boot: Boot(0),
            open: OpenTxns::default(),
            hints: LogHints::default(),
            applying: Mutex::new(()),
            images: watch::Sender::new(Arc::new(Image { applied: 0, catalog })),
        };
        let nowhere = || "127.0.0.1:1".to_owned();
        let (_, answer) = made.apply(&Command::RegisterAccess {
            id: OWN,
            rpc: nowhere(),
            pg: nowhere(),
            flight: nowhere(),
            http: nowhere(),
        });
        if let Ok(Outcome::Boot(boot)) = answer {
            made.boot = boot;
        }
        made
    }

    /// Applies a command and returns its index and the answer.
    pub fn apply(&self, command: &Command) -> (u64, Answer) {
        let _one = self.applying.lock().unwrap_or_else(PoisonError::into_inner);
        let image = self.image();
        let mut catalog = image.catalog.clone();
        let index = image.applied + 1;
        let csn = Csn::at(index, 0);
        let answer = catalog.apply(command, csn, now_ms(), &mut Changes::default());
        self.images.send_replace(Arc::new(Image { applied: index, catalog }));
        (index, answer)
    }
}

/// Returns the system time in milliseconds since the Unix epoch.
pub(crate) fn now_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

#[async_trait]
impl CatalogWriter for MemoryCatalog {
    fn cluster(&self) -> Option<ClusterId> {
        Some(self.cluster)
    }

    fn image(&self) -> Arc<Image> {
        Arc::clone(&self.images.borrow())
    }

    async fn barrier(&self, _deadline: Instant) -> Result<Arc<Image>, Error> {
        Ok(self.image())
    }

    fn hints(&self) -> &LogHints {
        &self.hints
    }

    async fn applied(&self, index: u64, deadline: Instant) -> Result<Arc<Image>, Error> {
        crate::node::wait_applied(&self.images.subscribe(), index, deadline).await
    }

    async fn propose(&self, command: Command, _deadline: Instant) -> Result<(u64, Answer), Error> {
        Ok(self.apply(&command))
    }

    fn begin(&self) -> OpenTxn {
        self.open.open(OWN, self.boot)
    }

    fn rpc(&self) -> String {
        "127.0.0.1:1".to_owned()
    }

    async fn status(&self) -> StatusReply {
        StatusReply { applied: self.image().applied, ..StatusReply::default() }
    }
}
