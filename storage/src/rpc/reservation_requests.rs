//! Requests that carry pending reservations, and the findings of their witnesses, from one replica to another.

use hypertide_proto::{
    error::RpcError,
    ids::{ChunkId, Csn},
    wire::{required, storage as messages},
};

use super::Service;
use crate::{Part, store::admit::WitnessedParts, tables::PartKey};

impl Service {
    pub(super) async fn answer_reservations(
        &self,
        request: messages::ReservationsRequest,
    ) -> Result<messages::ReservationsReply, RpcError> {
        let messages::ReservationsRequest { cluster, rid, chunk, last_csn, txn, first_part } =
            request;
        self.addressed(&self.member(&cluster)?, rid)?;
        let first = PartKey {
            txn: required(txn, "txn")?.into(),
            chunk: ChunkId(chunk),
            number: first_part,
        };
        let parts = self.blocking(move |node| node.store().list_reservations(first)).await?;
        let encode = |(part, compared): (Part, Csn)| messages::Part {
            compared_csn: compared.0.min(last_csn),
            ..part.into()
        };
        Ok(messages::ReservationsReply { parts: parts.into_iter().map(encode).collect() })
    }
}

pub(super) fn find_witnessed(parts: &[messages::Part]) -> WitnessedParts {
    let witnessed = parts.iter().filter(|part| part.compared_csn > 0);
    witnessed
        .filter_map(|part| {
            Some(((ChunkId(part.spec.as_ref()?.chunk), part.part), Csn(part.compared_csn)))
        })
        .collect()
}

impl From<Part> for messages::Part {
    fn from(part: Part) -> Self {
        Self {
            spec: Some(messages::ChunkSpec {
                chunk: part.spec.chunk.0,
                table: part.spec.table.0,
                time_column: part.spec.time_column.unwrap_or_default(),
                order_columns: part.spec.order_columns,
                origin: part.spec.origin.into(),
            }),
            epoch: part.epoch.0,
            part: part.number,
            rows: part.rows,
            hash: part.hash.to_be_bytes().to_vec().into(),
            payload: part.payload,
            decoded_bytes: part.decoded_bytes,
            compared_csn: 0,
        }
    }
}
