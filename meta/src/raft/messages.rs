//! The forms in which answers and the metadata of raft snapshots are sent and stored, where they are not openraft's own.
//!
//! They are those of openraft 0.9, which the released programs use: these run beside this one during an upgrade.

use openraft::raft::{AppendEntriesRequest, AppendError, AppendResult};
use serde::{Deserialize, Serialize};

use super::types::{LogId, Membership, SnapshotMeta, TypeConfig, Vote};

/// A follower's answer to an append.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) enum AppendAnswer {
    Success,
    Conflict,
    HigherVote(Vote),
}

impl From<AppendResult<TypeConfig>> for AppendAnswer {
    fn from(result: AppendResult<TypeConfig>) -> Self {
        match result {
            Ok(_) => Self::Success,
            Err(AppendError::Conflict { .. }) => Self::Conflict,
            Err(AppendError::HigherVote(vote)) => Self::HigherVote(vote),
        }
    }
}

impl AppendAnswer {
    /// Returns what it says about this request; `None` for a conflict with the start of the log, which cannot exist.
    pub(super) fn into_result(
        self,
        request: &AppendEntriesRequest<TypeConfig>,
    ) -> Option<AppendResult<TypeConfig>> {
        Some(match self {
            Self::Success => Ok(request.last_log_id()),
            Self::Conflict => {
                Err(AppendError::Conflict { log_id: request.prev_log_id?, hint: None })
            }
            Self::HigherVote(vote) => Err(AppendError::HigherVote(vote)),
        })
    }
}

/// The metadata of a raft snapshot with its name. Older programs name the file after it, so it must not be empty.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct NamedMeta {
    last_log_id: Option<LogId>,
    last_membership: Membership,
    pub(super) snapshot_id: String,
}

impl From<&SnapshotMeta> for NamedMeta {
    fn from(meta: &SnapshotMeta) -> Self {
        let SnapshotMeta { last_log_id, last_membership } = meta.clone();
        let (term, index) = last_log_id.map_or((0, 0), |id| (id.leader_id.term, id.index));
        Self { last_log_id, last_membership, snapshot_id: format!("{term}-{index}") }
    }
}

impl From<NamedMeta> for SnapshotMeta {
    fn from(named: NamedMeta) -> Self {
        Self { last_log_id: named.last_log_id, last_membership: named.last_membership }
    }
}

/// The first message of a snapshot transfer.
#[derive(Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct SnapshotHead {
    pub(super) vote: Vote,
    pub(super) meta: NamedMeta,
    pub(super) bytes: u64,
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use openraft::BasicNode;
    use serde::de::DeserializeOwned;
    use serde_json::{Value, json};

    use super::*;
    use crate::{
        encoding::{decode, encode},
        raft::types::log_id,
    };

    fn assert_form<T>(value: &T, released: &Value)
    where
        T: Serialize + DeserializeOwned + PartialEq + std::fmt::Debug,
    {
        assert_eq!(serde_json::to_value(value).unwrap(), *released);
        assert_eq!(decode::<T>(&encode(value).unwrap()).unwrap(), *value);
    }

    #[test]
    fn messages_have_the_form_of_the_releases() {
        let leader = json!({"term": 3, "node_id": 2});
        let vote = json!({"leader_id": leader, "committed": true});
        assert_form(&AppendAnswer::Success, &json!("Success"));
        assert_form(&AppendAnswer::Conflict, &json!("Conflict"));
        let higher = AppendAnswer::HigherVote(Vote::new_committed(3, 2));
        assert_form(&higher, &json!({"HigherVote": vote}));

        let last = Some(log_id(3, 2, 9));
        let voters = BTreeMap::from([(2, BasicNode::new("a:1"))]);
        let meta = SnapshotMeta {
            last_log_id: last,
            last_membership: Membership::new(last, voters.into()),
        };
        let head = SnapshotHead { vote: Vote::new_committed(3, 2), meta: (&meta).into(), bytes: 7 };
        let last = json!({"leader_id": leader, "index": 9});
        let members = json!({"configs": [[2]], "nodes": {"2": {"addr": "a:1"}}});
        let named = json!({
            "last_log_id": last,
            "last_membership": {"log_id": last, "membership": members},
            "snapshot_id": "3-9",
        });
        assert_form(&head, &json!({"vote": vote, "meta": named, "bytes": 7}));
    }
}
