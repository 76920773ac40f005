//! Reports the state of a node to systemd. Without the variable `NOTIFY_SOCKET`, nothing is sent.

use sd_notify::NotifyState;

/// `EX_CONFIG` of `sysexits.h`, after which the unit does not restart a node.
const REFUSED_FOR_GOOD: u8 = 78;

/// Returns the exit code for an error that each further start of a service would repeat. Outside systemd it stays 1.
pub(crate) fn exit_code_of_refusal(error: &anyhow::Error) -> Option<u8> {
    let is_lasting = error.chain().any(|cause| {
        matches!(cause.downcast_ref(), Some(hypertide_meta::Error::Identity(_)))
            || matches!(cause.downcast_ref(), Some(hypertide_storage::Error::Identity(_)))
    });
    (is_lasting && std::env::var_os("NOTIFY_SOCKET").is_some()).then_some(REFUSED_FOR_GOOD)
}

pub(crate) fn report_starting() {
    send(&[NotifyState::Status("opening its directory and waiting for the cluster")]);
}

/// Ends the wait of `systemctl start`.
pub(crate) fn report_serving() {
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
