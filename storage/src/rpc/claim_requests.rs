//! Requests about claims, and the conversions of their messages.

use std::time::Duration;

use hypertide_proto::{
    error::{Code, RpcError},
    ids::{ChunkId, Csn, Epoch},
    row_lock::LockStrength,
    wire::{required, storage as messages},
};

use super::Service;
use crate::{ClaimAnswer, ClaimOwner, PlaceScope, WantedPlaces};

impl Service {
    pub(super) async fn answer_claim(
        &self,
        request: messages::ClaimRequest,
    ) -> Result<messages::ClaimReply, RpcError> {
        let messages::ClaimRequest { cluster, rid, owner, wanted, wait_ms, is_probe } = request;
        self.addressed(&self.member(&cluster)?, rid)?;
        let wanted = decode_places(required(wanted, "wanted")?)?;
        let wait = Duration::from_millis(wait_ms.into());
        let store = self.node.store();
        let answer = match is_probe {
            true => store.probe_places(owner.and_then(|owner| owner.txn).map(Into::into), &wanted),
            false => store.claim(decode_owner(owner)?, &wanted, wait).await?,
        };
        Ok(match answer {
            ClaimAnswer::Granted { changed } => {
                messages::ClaimReply { is_granted: true, is_changed: changed, holders: Vec::new() }
            }
            ClaimAnswer::Blocked(holders) => {
                let holders = holders.into_iter().map(Into::into).collect();
                messages::ClaimReply { is_granted: false, is_changed: false, holders }
            }
        })
    }

    pub(super) fn answer_claim_free(
        &self,
        request: messages::ClaimFreeRequest,
    ) -> Result<messages::ClaimFreeReply, RpcError> {
        let messages::ClaimFreeRequest { cluster, rid, owner, rows, count, skips_changed } =
            request;
        self.addressed(&self.member(&cluster)?, rid)?;
        let owner = decode_owner(owner)?;
        let rows = rows.into_iter().map(decode_places).collect::<Result<Vec<_>, _>>()?;
        let store = self.node.store();
        let claimed = store.claim_free(owner, &rows, count as usize, skips_changed)?;
        let last = claimed.last().filter(|_| claimed.len() == count as usize);
        let examined = rows.iter().take(last.map_or(rows.len(), |last| *last as usize));
        let has_skipped_range = store.has_range_holder(owner.txn, examined);
        Ok(messages::ClaimFreeReply { rows: claimed, has_skipped_range })
    }
}

pub(super) fn decode_owner(owner: Option<messages::ClaimOwner>) -> Result<ClaimOwner, RpcError> {
    let messages::ClaimOwner { txn, statement } = required(owner, "owner")?;
    Ok(ClaimOwner { txn: required(txn, "owner.txn")?.into(), statement })
}

fn decode_places(wanted: messages::WantedPlaces) -> Result<WantedPlaces, RpcError> {
    let messages::WantedPlaces { chunk, epoch, snapshot, places, is_whole_chunk, strength, scope } =
        wanted;
    if !places.is_sorted() {
        return Err(RpcError::new(Code::Invalid, "the places of a claim are not in order"));
    }
    let unknown = || RpcError::new(Code::Invalid, format_args!("unknown lock strength {strength}"));
    Ok(WantedPlaces {
        chunk: ChunkId(chunk),
        epoch: Epoch(epoch),
        snapshot: Csn(snapshot),
        places: (!is_whole_chunk).then_some(places),
        scope: scope.map_or(PlaceScope::UNBOUNDED, |messages::PlaceScope { rule, first, last }| {
            PlaceScope { rule, first, last }
        }),
        strength: *LockStrength::ALL.get(strength as usize).ok_or_else(unknown)?,
    })
}

impl From<ClaimOwner> for messages::ClaimOwner {
    fn from(owner: ClaimOwner) -> Self {
        Self { txn: Some(owner.txn.into()), statement: owner.statement }
    }
}

impl From<&WantedPlaces> for messages::WantedPlaces {
    fn from(wanted: &WantedPlaces) -> Self {
        let PlaceScope { rule, first, last } = wanted.scope;
        Self {
            chunk: wanted.chunk.0,
            epoch: wanted.epoch.0,
            snapshot: wanted.snapshot.0,
            places: wanted.places.clone().unwrap_or_default(),
            is_whole_chunk: wanted.places.is_none(),
            strength: wanted.strength as u32,
            scope: Some(messages::PlaceScope { rule, first, last }),
        }
    }
}

impl From<messages::ClaimReply> for ClaimAnswer {
    fn from(reply: messages::ClaimReply) -> Self {
        match reply.is_granted {
            true => Self::Granted { changed: reply.is_changed },
            false => Self::Blocked(reply.holders.into_iter().map(Into::into).collect()),
        }
    }
}
