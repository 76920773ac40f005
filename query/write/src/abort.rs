//! Aborts transactions whose session no longer waits for them.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use hypertide_meta::{
    CatalogWriter, Error as MetaError,
    catalog::{Command, Outcome},
};
use hypertide_proto::{decision::Fate, ids::TxnId};

/// Pause before an abort is proposed again while no majority of the access nodes responds.
const ABORT_DELAY: Duration = Duration::from_secs(1);
/// Time limit for ending a transaction without rows. Without an answer its reserved ids stay until this access node restarts,
/// which only delays the removal of empty files.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(600);

/// Ends a transaction without rows in the background, so that the catalog can forget its number and its reserved ids.
pub fn release_transaction(catalog: Arc<dyn CatalogWriter>, txn: TxnId) {
    let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
    runtime.spawn(async move {
        abort(catalog.as_ref(), txn, Instant::now() + RELEASE_TIMEOUT).await;
    });
}

/// Aborts a transaction, and returns how the log has decided it: a commit whose answer was lost may have preceded the
/// abort. Returns `None` if there is no decision before the deadline.
///
/// A proposal fails early while no majority of the access nodes responds. It is then repeated, because nobody else
/// releases what the transaction has reserved.
pub(crate) async fn abort(
    catalog: &dyn CatalogWriter,
    txn: TxnId,
    deadline: Instant,
) -> Option<Fate> {
    loop {
        match catalog.propose(Command::Abort { txn }, deadline).await {
            Ok((_, Ok(Outcome::Committed { decision, .. }))) => return Some(decision.fate),
            Ok((_, Ok(_))) => return Some(Fate::Aborted),
            Ok((_, Err(reject))) => {
                tracing::warn!(%txn, %reject, "abort refused");
                return None;
            }
            Err(MetaError::NoMajority | MetaError::Undecided)
                if Instant::now() + ABORT_DELAY < deadline =>
            {
                tokio::time::sleep(ABORT_DELAY).await;
            }
            Err(error) => {
                tracing::warn!(%txn, %error, "abort got no answer");
                return None;
            }
        }
    }
}
