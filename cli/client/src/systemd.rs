//! Reports the state of a node to systemd. Without the variable `NOTIFY_SOCKET`, nothing is sent.

use sd_notify::NotifyState;

pub fn report_starting() {
    send(&[NotifyState::Status("opening its directory and waiting for the cluster")]);
}

/// Ends the wait of `systemctl start`.
pub fn report_serving() {
    send(&[NotifyState::Ready, NotifyState::Status("serving")]);
}

pub(crate) fn report_stopping() {
    send(&[NotifyState::Stopping, NotifyState::Status("finishing running requests")]);
}

fn send(states: &[NotifyState<'_>]) {
    if let Err(error) = sd_notify::notify(states) {
        tracing::warn!(%error, "could not report the state to systemd");
    }
}
