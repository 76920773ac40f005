//! Ctrl-C, as a request to end the running statement.

use std::time::Duration;

use tokio::{
    signal::unix::{SignalKind, signal},
    sync::watch,
};

/// Exit code of a script that Ctrl-C has ended, as shells report it for SIGINT.
pub(super) const EXIT_CODE: i32 = 130;
/// Time that a script has to cancel its statement. It may be blocked in a read instead.
const EXIT_DELAY: Duration = Duration::from_secs(1);

/// Counts the presses of Ctrl-C since the last prompt.
#[derive(Clone, Debug)]
pub(super) struct Interrupts(watch::Sender<u32>);

impl Interrupts {
    /// Takes over SIGINT.
    pub(super) fn listen(is_interactive: bool) -> anyhow::Result<Self> {
        let mut signals = signal(SignalKind::interrupt())?;
        let presses = watch::Sender::new(0);
        let counter = presses.clone();
        tokio::spawn(async move {
            while signals.recv().await.is_some() {
                counter.send_modify(|count| *count += 1);
                if !is_interactive {
                    tokio::time::sleep(EXIT_DELAY).await;
                    std::process::exit(EXIT_CODE);
                }
            }
        });
        Ok(Self(presses))
    }

    pub(super) fn reset(&self) {
        self.0.send_replace(0);
    }

    /// Fails if the user has pressed Ctrl-C.
    pub(super) fn check(&self) -> anyhow::Result<()> {
        anyhow::ensure!(*self.0.borrow() == 0, "canceled by user");
        Ok(())
    }

    /// Waits for more than this number of presses.
    pub(super) async fn exceed(&self, presses: u32) {
        // The sender is part of `self`, so the wait cannot fail.
        drop(self.0.subscribe().wait_for(|count| *count > presses).await);
    }
}
