//! Planning stops when nobody waits for it any more, as after a timeout or a cancel request.

use std::{sync::mpsc, time::Duration};

use futures::FutureExt as _;
use hypertide_planner::query_task::run_interruptibly;
use hypertide_runtime::worker_pool::WorkerPool;
use hypertide_sql::interrupt::check_interrupt;

const DEADLINE: Duration = Duration::from_secs(30);

#[tokio::test]
async fn work_that_never_pauses_learns_that_its_caller_has_gone() {
    let pool = WorkerPool::shared("test").unwrap();
    let (report, reports) = mpsc::channel();
    let (resume, resumed) = mpsc::channel();
    let work = Box::pin(async move {
        report.send(check_interrupt().is_err()).unwrap();
        resumed.recv_timeout(DEADLINE).unwrap();
        report.send(check_interrupt().is_err()).unwrap();
        Ok(())
    });
    let mut caller = Box::pin(run_interruptibly(&pool, work));
    assert!(caller.as_mut().now_or_never().is_none());
    assert!(!reports.recv_timeout(DEADLINE).unwrap());
    drop(caller);
    resume.send(()).unwrap();
    assert!(reports.recv_timeout(DEADLINE).unwrap());
}
