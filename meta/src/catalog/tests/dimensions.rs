//! Changes of dimensions between the creation of chunks.

use hypertide_proto::{
    ids::TableId,
    partition::HASH_END,
    schema::{Column, ColumnType, TableSchema},
    version::ClusterVersion,
};
use proptest::{collection::vec, prelude::*};

use super::{Kept, laws::founded};
use crate::catalog::{Command, DimensionChange, HypertableSpec, Outcome};

/// Creates a hypertable with a time dimension only.
fn with_hypertable() -> (Kept, TableId) {
    let mut kept = founded();
    for to in (1..=ClusterVersion::TIMESCALE_API.0).map(ClusterVersion) {
        kept.apply(&Command::RaiseVersion { to }).unwrap();
    }
    let columns = ["t", "a", "b"].map(|name| Column::new(name, ColumnType::BigInt));
    let create = Command::CreateTable {
        schema: "public".to_owned(),
        name: "changing".to_owned(),
        owner: "ann".to_owned(),
        columns: TableSchema::of(columns.to_vec()),
        if_not_exists: false,
    };
    let Ok(Outcome::Table(table, _)) = kept.apply(&create) else { panic!("a new table") };
    let spec = HypertableSpec {
        distributed: false,
        time_column: "t".to_owned(),
        interval: 10,
        space: None,
        replication_factor: 1,
        data_nodes: None,
        chunk_schema: None,
        chunk_prefix: None,
        skips_default_indexes: false,
    };
    kept.apply(&Command::CreateHypertable { table: table.id, spec, if_not_exists: false }).unwrap();
    (kept, table.id)
}

/// Draws a change, which may be invalid.
fn any_change() -> impl Strategy<Value = DimensionChange> {
    prop_oneof![
        ("[abtx]", 0u16..5)
            .prop_map(|(column, partitions)| DimensionChange::AddHash { column, partitions }),
        ("[abtx]", 0u16..5)
            .prop_map(|(column, partitions)| DimensionChange::SetPartitions { column, partitions }),
        (0i64..20).prop_map(DimensionChange::SetInterval),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(32))]

    #[test]
    fn a_row_keeps_its_chunk_through_all_changes(
        steps in vec((any_change(), [-40i64..40, 0..HASH_END, 0..HASH_END]), 1..40),
    ) {
        let (mut kept, table) = with_hypertable();
        let mut rows = Vec::new();
        for (change, row) in steps {
            // `apply` asserts the invariants, and that a refusal changes nothing.
            drop(kept.apply(&Command::ChangeDimension { table, change }));
            let arity = kept.catalog.table(table).unwrap().arity();
            let ensure = Command::EnsureChunks { table, points: vec![row[..arity].to_vec()] };
            let Ok(Outcome::Chunks(chunks)) = kept.apply(&ensure) else { panic!("chunks") };
            rows.push((row, chunks[0].id));
            for (row, id) in &rows {
                let found = kept.catalog.chunks_at(table, &row[..arity]).map(|chunk| chunk.id);
                prop_assert_eq!(found.collect::<Vec<_>>(), [*id]);
            }
        }
    }
}
