//! Counts temporary files when they are closed: those of DataFusion's operators, and spools.

use std::{
    fmt,
    path::{Path, PathBuf},
    pin::Pin,
    sync::Arc,
};

use bytes::Bytes;
use datafusion::{
    error::Result,
    execution::{DiskManager, SpillFile, SpillWriter, TempFileFactory, runtime_env::RuntimeEnv},
};
use futures::Stream;

/// The place of a node's temporary files, with the counter that they are added to.
#[derive(Clone)]
pub struct TempFiles {
    /// Directory of the node; `None` for the system's temporary directory.
    pub dir: Option<PathBuf>,
    /// The environment that creates the files of operators, and limits their size.
    runtime: Arc<RuntimeEnv>,
    count: Arc<dyn Fn(u64) + Send + Sync>,
}

struct CountedSpillFile {
    file: Arc<dyn SpillFile>,
    files: TempFiles,
}

impl TempFiles {
    /// Creates a place whose files are not counted.
    pub fn new(runtime: Arc<RuntimeEnv>, dir: Option<PathBuf>) -> Self {
        Self { dir, runtime, count: Arc::new(drop) }
    }

    /// Returns the same place with another counter, which gets the size of each file.
    pub fn counted_by(&self, count: impl Fn(u64) + Send + Sync + 'static) -> Self {
        Self { count: Arc::new(count), ..self.clone() }
    }

    pub fn count_closed(&self, bytes: u64) {
        (self.count)(bytes);
    }

    /// Returns the environment for plans whose files count here.
    pub fn to_runtime(&self) -> Arc<RuntimeEnv> {
        let disk = DiskManager::builder()
            .with_temp_file_factory(Arc::new(self.clone()))
            .with_max_spill_merge_fan_in(self.runtime.disk_manager.max_spill_merge_fan_in());
        let mut runtime = RuntimeEnv::clone(&self.runtime);
        runtime.disk_manager = Arc::new(disk.build().expect("a factory needs no directory"));
        Arc::new(runtime)
    }
}

impl fmt::Debug for TempFiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TempFiles").field("dir", &self.dir).finish_non_exhaustive()
    }
}

impl TempFileFactory for TempFiles {
    fn create_temp_file(&self, description: &str) -> Result<Arc<dyn SpillFile>> {
        let file = self.runtime.disk_manager.create_tmp_file(description)?;
        Ok(Arc::new(CountedSpillFile { file, files: self.clone() }))
    }
}

impl SpillFile for CountedSpillFile {
    fn path(&self) -> Option<&Path> {
        self.file.path()
    }

    fn size(&self) -> Option<u64> {
        self.file.size()
    }

    fn read_stream(&self) -> Result<Pin<Box<dyn Stream<Item = Result<Bytes>> + Send>>> {
        self.file.read_stream()
    }

    fn open_writer(&self) -> Result<Box<dyn SpillWriter>> {
        self.file.open_writer()
    }
}

impl Drop for CountedSpillFile {
    fn drop(&mut self) {
        if let Some(bytes) = self.file.size() {
            self.files.count_closed(bytes);
        }
    }
}
