//! Tokens by which new nodes get their first certificate.
//!
//! ```text
//! AddToken --> valid --UseToken--> used by one signing request --expiry--> forgotten
//! ```
//!
//! The catalog knows only the hash of a token's secret. A token serves one signing request, which may be sent again: the
//! answer with the certificate may have been lost. A used token stays until it expires, so that a delayed copy of
//! [`crate::catalog::Command::AddToken`] cannot make it valid again.

use std::fmt;

use ring::digest::{SHA256, digest};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, Outcome, Reject, RowKey, apply::Step};

/// Maximum number of tokens that have not expired.
const TOKENS_MAX: usize = if cfg!(test) { 4 } else { 1_000 };

/// A SHA-256 hash.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Digest(pub [u8; 32]);

impl Digest {
    /// Hashes bytes.
    pub(crate) fn of(bytes: &[u8]) -> Self {
        Self(digest(&SHA256, bytes).as_ref().try_into().expect("a SHA-256 hash has 32 bytes"))
    }
}

impl fmt::Display for Digest {
    /// Writes the first bytes, which are enough to tell tokens apart.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.iter().take(4).try_for_each(|byte| write!(f, "{byte:02x}"))
    }
}

/// A token.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Token {
    /// End of its validity: milliseconds of log time.
    pub expires_ms: u64,
    /// Hash of the signing request that used it.
    pub used_by: Option<Digest>,
}

impl fmt::Display for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "until={}", self.expires_ms)?;
        self.used_by.iter().try_for_each(|request| write!(f, " used_by={request}"))
    }
}

impl Catalog {
    /// Adds a token, and forgets expired ones. A token that exists stays as it is.
    pub(crate) fn add_token(
        &mut self,
        hash: Digest,
        expires_ms: u64,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        if self.tokens.contains_key(&hash) {
            return Ok(Outcome::Done);
        }
        if expires_ms <= step.at_ms {
            return Err(Reject::Token("the token would have expired already".to_owned()));
        }
        let old = self.tokens.iter().filter(|(_, token)| token.expires_ms <= step.at_ms);
        let old: Vec<Digest> = old.map(|(hash, _)| *hash).collect();
        if self.tokens.len() - old.len() >= TOKENS_MAX {
            return Err(Reject::Token(format!(
                "there are already {TOKENS_MAX} tokens that have not expired"
            )));
        }
        for hash in old {
            self.tokens.remove(&hash);
            step.changes.touch(RowKey::Token(hash));
        }
        self.put_token(hash, Token { expires_ms, used_by: None }, step);
        Ok(Outcome::Done)
    }

    /// Uses a token for a signing request.
    pub(crate) fn use_token(
        &mut self,
        hash: Digest,
        request: Digest,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let token = self.valid_token(hash, request, step.at_ms)?;
        self.put_token(hash, Token { used_by: Some(request), ..token }, step);
        Ok(Outcome::Done)
    }

    /// Returns the token if it is valid for a signing request at `at_ms`, or a refusal.
    pub(crate) fn valid_token(
        &self,
        hash: Digest,
        request: Digest,
        at_ms: u64,
    ) -> Result<Token, Reject> {
        let refuse = |why: &str| {
            let message = format!("{why}; create a new one with `hypertide token create`");
            Err(Reject::Token(message))
        };
        match self.tokens.get(&hash) {
            None => refuse("the cluster does not know this token, or it expired long ago"),
            Some(token) if token.expires_ms <= at_ms => refuse("this token has expired"),
            Some(token) if token.used_by.is_some_and(|used_by| used_by != request) => {
                refuse("this token was already used by another node")
            }
            Some(token) => Ok(*token),
        }
    }

    fn put_token(&mut self, hash: Digest, token: Token, step: &mut Step) {
        step.changes.touch(RowKey::Token(hash));
        self.tokens.insert(hash, token);
    }
}
