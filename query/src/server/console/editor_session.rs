//! A session that outlives HTTP requests. Its own task runs the scripts, so that a commit ends also if the browser has left.

use std::{sync::Arc, time::Duration};

use hypertide_runtime::{Error, backends::Backend};
use tokio::sync::{mpsc, oneshot};
use tokio_util::sync::CancellationToken;

use super::script::{Script, ScriptSession};

/// Longest time without a script. Unlike a connection, a closed tab may give no sign.
const IDLE_MAX: Duration = Duration::from_secs(30 * 60);

type QueuedScript = (Script, oneshot::Sender<String>);

/// Handle of the task.
#[derive(Clone, Debug)]
pub(super) struct EditorSession {
    scripts: mpsc::Sender<QueuedScript>,
    backend: Arc<Backend>,
}

impl EditorSession {
    /// Starts the task. It ends with the last handle, with the backend, after an idle time, or by `logout`.
    pub(super) fn start(session: ScriptSession, logout: CancellationToken) -> Self {
        let (scripts, queue) = mpsc::channel(1);
        let backend = Arc::clone(&session.seat.backend);
        let threads = session.session.engine().sessions.handle().clone();
        threads.spawn(serve_scripts(session, queue, logout));
        Self { scripts, backend }
    }

    /// Runs a script after the earlier ones, and returns its results in JSON.
    pub(super) async fn run(&self, script: Script) -> Result<String, Error> {
        let (reply, answer) = oneshot::channel();
        self.scripts.send((script, reply)).await.map_err(|_| session_ended())?;
        answer.await.map_err(|_| session_ended())
    }

    pub(super) fn cancel(&self) {
        self.backend.cancel();
    }

    pub(super) fn check_open(&self) -> Result<(), Error> {
        if self.backend.ended().is_cancelled() { Err(session_ended()) } else { Ok(()) }
    }

    /// Ends the session, and waits until it no longer counts as a connection.
    pub(super) async fn close(self) {
        self.backend.terminate();
        self.scripts.closed().await;
    }
}

async fn serve_scripts(
    mut session: ScriptSession,
    mut queue: mpsc::Receiver<QueuedScript>,
    logout: CancellationToken,
) {
    let ended = session.seat.backend.ended();
    let end_also_on_panic = ended.clone().drop_guard();
    loop {
        let idle = session.session.idle_limit().map_or(IDLE_MAX, |limit| limit.min(IDLE_MAX));
        let next = tokio::select! {
            biased;
            () = ended.cancelled() => None,
            () = logout.cancelled() => None,
            next = queue.recv() => next,
            () = tokio::time::sleep(idle) => None,
        };
        let Some((script, mut reply)) = next else { break };
        let cancel = session.seat.backend.arm();
        let mut running = Box::pin(session.run(&script));
        let answer = tokio::select! {
            answer = &mut running => answer,
            _ = logout.run_until_cancelled(reply.closed()) => {
                cancel.cancel();
                running.await
            }
        };
        // The browser may have left.
        drop(reply.send(answer));
    }
    drop(end_also_on_panic);
    session.session.close().await;
    drop(session);
    drop(queue);
}

fn session_ended() -> Error {
    Error::of("08003", "the session was idle for too long, or was terminated")
        .with_detail(
            "Its open transaction was rolled back, and its settings and temporary tables are gone.",
        )
        .with_hint("Run the statement again to begin a new session.")
}
