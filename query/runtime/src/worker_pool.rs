//! Threads of their own for SQL, so that statements never delay Raft, heartbeats and calls from other nodes.
//!
//! An access node has two pools: sessions run on one, the planning and execution of their queries on the other. So a
//! session can always react to a timeout, a cancel request or a disconnect, however long its query computes without a
//! pause. Each pool has more threads than there are cores: the system then divides the cores among statements that
//! compute for long and all others.

mod stall_monitor;

use std::{
    fmt,
    future::Future,
    io,
    num::NonZero,
    panic,
    sync::{LazyLock, mpsc},
    thread,
};

use hypertide_sql::parser::limits::STACK_BYTES;
use tokio::{
    runtime::{Builder, Handle, Runtime},
    task::JoinSet,
};

/// Least and greatest number of threads of a pool with more threads than cores.
const SHARED_THREADS: (usize, usize) = (8, 64);
/// Greatest number of further threads. Each session of both protocols may block one, while it waits for an advisory lock.
const BLOCKING_THREADS_MAX: usize = 2048;

/// Threads that run tasks; they end when the pool is dropped.
pub struct WorkerPool {
    handle: Handle,
    /// A runtime must not be dropped on a thread of another runtime, so it shuts down in the background.
    runtime: Option<Runtime>,
}

impl WorkerPool {
    /// Starts more threads than there are cores, for tasks that may compute for long without a pause.
    pub fn shared(name: &str) -> io::Result<Self> {
        Ok(Self::of(builder(name).build()?))
    }

    /// Like [`WorkerPool::shared`], and keeps serving its sockets while a task computes.
    pub fn with_sockets(name: &str) -> io::Result<Self> {
        Ok(Self::of(stall_monitor::build_monitored(builder(name))?))
    }

    fn of(runtime: Runtime) -> Self {
        Self { handle: runtime.handle().clone(), runtime: Some(runtime) }
    }

    /// Returns the handle for spawning tasks.
    pub fn handle(&self) -> &Handle {
        &self.handle
    }

    /// Runs a task to its end. Dropping the returned future cancels the task; a panic in the task continues in the
    /// caller.
    pub async fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = T> + Send + 'static,
    ) -> io::Result<T> {
        if Handle::current().id() == self.handle.id() {
            return Ok(work.await);
        }
        let mut task = JoinSet::new();
        task.spawn_on(work, &self.handle);
        match task.join_next().await {
            Some(Ok(done)) => Ok(done),
            Some(Err(error)) if error.is_panic() => panic::resume_unwind(error.into_panic()),
            Some(Err(_)) | None => Err(io::Error::other("the node is stopping")),
        }
    }
}

impl Drop for WorkerPool {
    fn drop(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            shut_down_in_background(runtime);
        }
    }
}

impl fmt::Debug for WorkerPool {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WorkerPool").finish_non_exhaustive()
    }
}

/// Shuts a runtime down without waiting for its threads.
///
/// [`Runtime::shutdown_background`] detaches them while they exit. glibc's `pthread_detach` can then read a stack that is
/// already unmapped, and the process crashes. So another thread joins them, and is detached before it can exit.
pub fn shut_down_in_background(runtime: Runtime) {
    let (sender, receiver) = mpsc::channel();
    let joiner = thread::Builder::new().name("shutdown".to_owned()).stack_size(STACK_BYTES);
    drop(joiner.spawn(move || drop(receiver.recv())));
    // Fails if the system has refused the thread.
    if let Err(mpsc::SendError(runtime)) = sender.send(runtime) {
        runtime.shutdown_background();
    }
}

fn builder(name: &str) -> Builder {
    let (least, most) = SHARED_THREADS;
    let threads = (4 * cores()).clamp(least, most.max(cores()));
    let mut builder = Builder::new_multi_thread();
    builder.worker_threads(threads).thread_name(name).thread_stack_size(STACK_BYTES).enable_all();
    builder.max_blocking_threads(BLOCKING_THREADS_MAX);
    builder
}

/// Returns the number of cores.
pub fn cores() -> usize {
    // Asking the system reads several files of the control group.
    static CORES: LazyLock<usize> =
        LazyLock::new(|| thread::available_parallelism().map_or(1, NonZero::get));
    *CORES
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn a_task_that_never_pauses_does_not_hold_up_the_events_of_others() {
        let pool = WorkerPool::with_sockets("test").unwrap();
        let (end, ended) = mpsc::channel();
        // Timers and sockets have the same poller, whose thread runs this task.
        let stuck = pool.handle().spawn(async move {
            tokio::time::sleep(Duration::from_millis(30)).await;
            ended.recv_timeout(Duration::from_secs(60))
        });
        pool.handle().spawn(async move {
            tokio::time::sleep(Duration::from_millis(60)).await;
            end.send(())
        });
        assert_eq!(pool.handle().block_on(stuck).unwrap(), Ok(()));
    }

    #[tokio::test]
    async fn a_task_that_never_pauses_does_not_hold_up_its_caller() {
        let pool = WorkerPool::shared("test").unwrap();
        let (end, ended) = mpsc::channel::<()>();
        let stuck = pool.run(async move { ended.recv().is_err() });
        assert!(tokio::time::timeout(Duration::from_millis(10), stuck).await.is_err());
        assert_eq!(pool.run(async { 7 }).await.unwrap(), 7, "other threads are free");
        drop(end);
    }
}
