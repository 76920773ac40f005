//! Warnings of a Flight SQL call. The protocol has no place for them, so they go into headers of the response. Many drivers
//! hide these, so the log has them, too.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use hypertide_engine::Session;
use percent_encoding::{AsciiSet, CONTROLS, utf8_percent_encode};
use tonic::codegen::http::{HeaderMap, HeaderValue};

/// Header with one warning, percent-encoded.
const WARNING_HEADER: &str = "x-warning";
const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
/// Size of the warnings in one response. Clients accept 8 KiB of headers.
const HEADER_BYTES_MAX: usize = 4096;
/// Length at which a warning is cut.
const MESSAGE_CHARS_MAX: usize = 300;
/// Number of warnings of one call that are kept and logged.
const WARNINGS_MAX: usize = 16;

/// The warnings of a running call. Clones share them.
#[derive(Clone, Debug, Default)]
pub(super) struct CallWarnings(Arc<Mutex<Vec<String>>>);

impl CallWarnings {
    /// Takes the notices of a session, and keeps its warnings.
    pub(super) fn take_from(&self, session: &mut Session) {
        let notices = session.take_notices().into_iter();
        let mut kept = self.lock();
        let room = WARNINGS_MAX - kept.len();
        for notice in notices.filter(|notice| notice.severity == "WARNING").take(room) {
            let message: String = notice.message.chars().take(MESSAGE_CHARS_MAX).collect();
            tracing::info!(warning = ?message, "warned a Flight SQL client");
            kept.push(message);
        }
    }

    /// Adds the warnings so far to the headers of a response.
    pub(super) fn add_to(&self, headers: &mut HeaderMap) {
        let mut bytes = 0;
        for message in self.lock().iter() {
            let encoded = utf8_percent_encode(message, ESCAPED).to_string();
            bytes += encoded.len();
            if bytes <= HEADER_BYTES_MAX {
                headers
                    .append(WARNING_HEADER, HeaderValue::try_from(encoded).expect("it is ASCII"));
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<String>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
