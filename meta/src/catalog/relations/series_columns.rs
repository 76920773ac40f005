//! The columns that name the series of a hypertable. Data nodes sort new rows by them, and then by time.

use hypertide_proto::wire::storage::ChunkSpec;

use crate::catalog::{Catalog, Chunk, ChunkOrigin, IndexElement, IndexValue, Table};

impl Catalog {
    /// Returns the properties of a chunk that a data node needs to store it; without an order if its table is gone.
    #[must_use]
    pub fn chunk_spec(&self, table: Option<&Table>, chunk: &Chunk) -> ChunkSpec {
        let (time_column, order_columns) =
            table.and_then(|own| self.time_and_series(own)).unwrap_or_default();
        ChunkSpec {
            chunk: chunk.id.0,
            table: chunk.table.0,
            time_column,
            order_columns,
            origin: ChunkOrigin::of(chunk).to_bytes().into(),
        }
    }

    /// Takes the series from the first of these that has one: hash dimensions, `segmentby`, an index that ends with the time, a key.
    fn time_and_series(&self, table: &Table) -> Option<(String, Vec<String>)> {
        let hypertable = table.hypertable()?;
        let stored = |name: &String| table.columns.stored_name(name).to_owned();
        let mut dimensions = hypertable.dimensions.iter().map(|own| stored(&own.column));
        let time = dimensions.next()?;
        let segments =
            hypertable.compression.iter().map(|own| own.segment_by.iter().map(stored).collect());
        let indexes = self.index_definitions(table.id).filter_map(|(_, index)| {
            let column = |element: &IndexElement| match &element.value {
                IndexValue::Column(stored) => Some(stored.clone()),
                IndexValue::Expression(_) => None,
            };
            index
                .elements
                .iter()
                .map(column)
                .collect::<Option<Vec<_>>>()
                .filter(|own| own.last() == Some(&time))
        });
        let keys =
            table.columns.keys.iter().filter(|key| key.is_total()).map(|key| key.columns.clone());
        let series =
            [dimensions.collect()].into_iter().chain(segments).chain(indexes).chain(keys).find_map(
                |mut own: Vec<String>| {
                    own.retain(|column| *column != time);
                    (!own.is_empty()).then_some(own)
                },
            );
        Some((time, series.unwrap_or_default()))
    }
}
