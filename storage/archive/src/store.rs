//! Blocking requests to an archive, each with a time limit.
//!
//! They run on threads of their own, so that a hanging store or mount holds none that local work needs.

use std::{
    fmt,
    ops::Range,
    path::{Path, PathBuf},
    sync::{Arc, LazyLock, Mutex, PoisonError, mpsc},
    time::Duration,
};

use bytes::Bytes;
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hypertide_proto::ids::ClusterId;
use object_store::{ObjectStore, ObjectStoreExt as _, PutMode};
use tokio::runtime::{Builder, Handle, Runtime, RuntimeFlavor};
use xxhash_rust::xxh3::xxh3_128;

use crate::{CREDENTIALS_FILE, Error, Location, http_client::REQUEST_TIME, names};

/// Time limit for a read for which a statement waits.
const SHORT_TIME: Duration = Duration::from_secs(10);
/// Number of names that one request lists or deletes.
const PAGE_NAMES: usize = 1000;
/// Free space that a folder leaves, in bytes. Nodes may share its disk, and refuse rows below half of this.
const FOLDER_RESERVE_BYTES: u64 = 1 << 30;

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    Builder::new_multi_thread()
        .max_blocking_threads(64)
        .thread_name("archive")
        .enable_all()
        .build()
        .expect("threads can be started")
});

/// The objects at a location.
#[derive(Clone)]
pub struct Store {
    location: Location,
    objects: Arc<dyn ObjectStore>,
}

/// A request that runs in the background.
#[derive(Debug)]
pub(crate) struct Request<T>(mpsc::Receiver<Result<T, Error>>);

impl<T: Send + 'static> Request<T> {
    fn start(
        limit: Duration,
        work: impl Future<Output = Result<T, Error>> + Send + 'static,
    ) -> Self {
        let (sender, receiver) = mpsc::sync_channel(1);
        RUNTIME.spawn(async move {
            let late = |_| {
                Error::Unavailable(format!(
                    "the store of the archive did not answer within {limit:?}"
                ))
            };
            // Nobody waits for a request that was read ahead in vain.
            drop(sender.send(tokio::time::timeout(limit, work).await.map_err(late).flatten()));
        });
        Self(receiver)
    }

    /// Blocks until the answer. A worker of a runtime first passes its other tasks to another thread.
    pub(crate) fn wait(self) -> Result<T, Error> {
        let is_worker = Handle::try_current()
            .is_ok_and(|own| own.runtime_flavor() == RuntimeFlavor::MultiThread);
        let answer =
            if is_worker { tokio::task::block_in_place(|| self.0.recv()) } else { self.0.recv() };
        answer.map_err(|_| {
            Error::Unavailable("a request to the archive ended without an answer".to_owned())
        })?
    }
}

impl Store {
    /// Opens a location; sends no request to a server.
    pub fn open(location: &Location, credentials: Option<&Path>) -> Result<Self, Error> {
        let (own, credentials) = (location.clone(), credentials.map(Path::to_owned));
        let objects =
            Request::start(SHORT_TIME, unblock(move || own.connect(credentials.as_deref())))
                .wait()?;
        Ok(Self { location: location.clone(), objects })
    }

    /// Returns the location.
    #[must_use]
    pub const fn location(&self) -> &Location {
        &self.location
    }

    /// Makes the location the archive of a cluster, unless it holds another one or cannot keep a second writer out.
    pub fn claim(&self, cluster: ClusterId) -> Result<(), Error> {
        let create =
            || match self.put(names::MARKER, marker_of(cluster).into(), PutMode::Create).wait() {
                Err(Error::Exists(_)) => Ok(false),
                created => created.map(|()| true),
            };
        let refuse = |what| Err(Error::Refused(format!("{} {what}", self.location)));
        match self.check_owner(cluster) {
            Err(Error::Missing(_)) => {
                self.list("", None, |_| refuse("is not empty; choose another folder or prefix"))?
            }
            owned => owned?,
        }
        self.list(names::LOG, None, |_| {
            refuse("holds an earlier archive; choose another folder or prefix")
        })?;
        create()?;
        if create()? {
            return refuse(
                "overwrites an object despite If-None-Match, and so could not keep a second cluster out",
            );
        }
        self.check_owner(cluster)
    }

    /// Fails unless this is the archive of the cluster.
    pub fn check_owner(&self, cluster: ClusterId) -> Result<(), Error> {
        match self.get(names::MARKER, SHORT_TIME).wait()? == marker_of(cluster) {
            true => Ok(()),
            false => Err(Error::Refused(format!(
                "{} holds the archive of another cluster",
                self.location
            ))),
        }
    }

    pub(crate) fn get(&self, name: &str, limit: Duration) -> Request<Bytes> {
        let (objects, name) = (Arc::clone(&self.objects), name.to_owned());
        Request::start(limit, async move {
            let read = async { objects.get(&name.as_str().into()).await?.bytes().await };
            read.await.map_err(|error| classify(&name, &error))
        })
    }

    pub(crate) fn get_range(&self, name: &str, range: Range<u64>) -> Request<Bytes> {
        let (objects, name) = (Arc::clone(&self.objects), name.to_owned());
        Request::start(SHORT_TIME, async move {
            let path = name.as_str().into();
            match objects.get_range(&path, range.clone()).await {
                Ok(bytes) if bytes.len() as u64 == range.end - range.start => Ok(bytes),
                Err(object_store::Error::NotFound { .. })
                    if objects.head(&names::MARKER.into()).await.is_err() =>
                {
                    Err(Error::Unavailable(
                        "the location of the archive is empty; is it mounted?".to_owned(),
                    ))
                }
                Err(error)
                    if !objects.head(&path).await.is_ok_and(|found| found.size < range.end) =>
                {
                    Err(classify(&name, &error))
                }
                _ => Err(Error::Damaged(name, "it is too short".to_owned())),
            }
        })
    }

    pub(crate) fn put(&self, name: &str, bytes: Vec<u8>, mode: PutMode) -> Request<()> {
        let (Self { objects, location }, name) = (self.clone(), name.to_owned());
        Request::start(REQUEST_TIME, async move {
            if let Location::Folder(path) = location {
                unblock(move || check_space(&path)).await?;
            }
            match objects.put_opts(&name.as_str().into(), bytes.into(), mode.into()).await {
                Ok(_) => Ok(()),
                Err(object_store::Error::AlreadyExists { .. }) => Err(Error::Exists(name)),
                Err(error) => Err(unavailable(&error)),
            }
        })
    }

    /// Visits the names in a folder that sort after a name, in pages that are not empty and in no order.
    pub fn list(
        &self,
        folder: &str,
        after: Option<&str>,
        mut visit: impl FnMut(Vec<String>) -> Result<(), Error>,
    ) -> Result<(), Error> {
        let found = {
            // Outside a runtime, the listing of a folder would block its reader.
            let _runtime = RUNTIME.enter();
            match after {
                Some(name) => self.objects.list_with_offset(Some(&folder.into()), &name.into()),
                None => self.objects.list(Some(&folder.into())),
            }
        };
        let mut pages = found.map_ok(|object| object.location.to_string()).try_chunks(PAGE_NAMES);
        loop {
            let page;
            (page, pages) =
                Request::start(REQUEST_TIME, async { Ok(pages.into_future().await) }).wait()?;
            let Some(page) = page else { return Ok(()) };
            visit(page.map_err(|error| unavailable(&error.1))?)?;
        }
    }

    /// Deletes a page of objects, as far as they exist.
    pub fn delete(&self, names: Vec<String>) -> Result<(), Error> {
        let objects = Arc::clone(&self.objects);
        let deleting = async move {
            let mut answers =
                objects.delete_stream(stream::iter(names).map(|name| Ok(name.into())).boxed());
            while let Some(answer) = answers.next().await {
                match answer {
                    Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                    Err(error) => return Err(unavailable(&error)),
                }
            }
            Ok(())
        };
        Request::start(REQUEST_TIME, deleting).wait()
    }
}

impl fmt::Debug for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Store({})", self.location)
    }
}

/// The bucket that a node has used last, with its connections. It follows changes of the node's credentials.
#[derive(Debug)]
pub struct StoreCache {
    dir: PathBuf,
    /// The store, and the hash of the credentials that it has.
    last: Mutex<Option<(Store, u128)>>,
}

impl StoreCache {
    /// Creates the cache of the node with this directory.
    #[must_use]
    pub fn new(dir: &Path) -> Self {
        Self { dir: dir.to_owned(), last: Mutex::default() }
    }

    /// Returns the store for a new archive. Refuses a folder in the node's directory, where the node may delete it.
    pub fn open_new(&self, location: &str) -> Result<Store, Error> {
        let store = self.open(location)?;
        let resolve = |path: &Path| path.canonicalize().map_err(|error| unavailable(&error));
        match &store.location {
            Location::Folder(folder) if resolve(folder)?.starts_with(resolve(&self.dir)?) => {
                Err(Error::Refused(format!(
                    "{location} lies in the directory of a node; choose another folder"
                )))
            }
            _ => Ok(store),
        }
    }

    /// Returns the store at a location.
    pub fn open(&self, location: &str) -> Result<Store, Error> {
        let location: Location = location.parse()?;
        let credentials = self.dir.join(CREDENTIALS_FILE);
        // Opening reports a file that it needs and cannot read.
        let hash = std::fs::read(&credentials)
            .ok()
            .map(|text| xxh3_128(&text))
            .filter(|_| matches!(location, Location::Bucket(..)));
        let last = || self.last.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((store, _)) =
            last().as_ref().filter(|(store, own)| store.location == location && Some(*own) == hash)
        {
            return Ok(store.clone());
        }
        let store = Store::open(&location, Some(&credentials))?;
        *last() = hash.map(|hash| (store.clone(), hash));
        Ok(store)
    }
}

async fn unblock<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    tokio::task::spawn_blocking(work).await.map_err(|error| unavailable(&error))?
}

fn check_space(folder: &Path) -> Result<(), Error> {
    let disk = nix::sys::statvfs::statvfs(folder).map_err(|error| unavailable(&error))?;
    match disk.blocks_available().saturating_mul(disk.fragment_size()) {
        FOLDER_RESERVE_BYTES.. => Ok(()),
        free => Err(Error::Unavailable(format!(
            "the disk of {} is full: {free} bytes are free, {FOLDER_RESERVE_BYTES} must stay free",
            folder.display()
        ))),
    }
}

fn marker_of(cluster: ClusterId) -> String {
    format!("Hypertide archive of cluster {cluster}\n")
}

fn classify(name: &str, error: &object_store::Error) -> Error {
    match error {
        object_store::Error::NotFound { .. } => Error::Missing(name.to_owned()),
        _ => unavailable(error),
    }
}

fn unavailable(error: &dyn fmt::Display) -> Error {
    Error::Unavailable(format!("the store of the archive has failed: {error}"))
}
