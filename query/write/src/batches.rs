//! Combines small batches.
//!
//! A join or a client may send batches of a few rows each, but writing a batch has fixed costs: a lookup of existing rows for
//! tables with keys, and one part per chunk.

use arrow::{array::RecordBatch, compute::concat_batches, datatypes::DataType};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use hypertide_runtime::Error;
use hypertide_storage::batch::bytes_of;

use crate::spool::RowStream;

/// Returns the rows of a query in batches that are worth writing.
pub fn join_small_batches(rows: RowStream) -> RowStream {
    join_batches(rows, 32 << 10, 8 << 20)
}

/// Joins consecutive batches until they have so many rows or bytes, and leaves out empty ones. Dictionaries stay apart, since
/// together they may have more entries than their keys can number.
pub fn join_batches(rows: RowStream, rows_min: usize, bytes_max: usize) -> RowStream {
    let rows =
        Box::pin(rows.try_filter(|batch| std::future::ready(batch.num_rows() > 0)).peekable());
    let joined = stream::try_unfold(rows, move |mut rows| async move {
        let Some(first) = rows.try_next().await? else { return Ok(None) };
        let schema = first.schema();
        let mut types = schema.fields().iter().map(|field| field.data_type());
        if types.any(|own| matches!(own, DataType::Dictionary(..))) {
            return Ok(Some((first, rows)));
        }
        let (mut count, mut bytes) = (first.num_rows(), bytes_of(&first));
        let fits = |next: &Result<RecordBatch, Error>| {
            !next.as_ref().is_ok_and(|next| next.schema() != schema)
        };
        let mut batches = vec![first];
        while count < rows_min
            && bytes < bytes_max
            && let Some(next) = rows.as_mut().next_if(fits).await.transpose()?
        {
            count += next.num_rows();
            bytes += bytes_of(&next);
            batches.push(next);
        }
        let joined =
            if batches.len() == 1 { batches.remove(0) } else { concat_batches(&schema, &batches)? };
        Ok::<_, Error>(Some((joined, rows)))
    });
    joined.boxed()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use arrow::{
        array::{ArrayRef, AsArray, Int64Array, StringArray},
        compute::cast,
        datatypes::Int64Type,
    };
    use hypertide_storage::batch::texts_type;

    use super::*;

    /// Joins batches with these numbers of rows, whose texts have this length and type. Returns the new numbers.
    async fn join(counts: &[usize], length: usize, data_type: &DataType) -> Vec<usize> {
        let mut numbers = 0..;
        let batches = counts.iter().map(|count| {
            let own: ArrayRef = Arc::new(Int64Array::from_iter_values(
                numbers.by_ref().take(*count).collect::<Vec<_>>(),
            ));
            let texts = cast(&StringArray::from(vec!["x".repeat(length); *count]), data_type);
            Ok(RecordBatch::try_from_iter([("n", own), ("t", texts.unwrap())]).unwrap())
        });
        let joined = join_small_batches(stream::iter(batches.collect::<Vec<_>>()).boxed());
        let joined: Vec<_> = joined.try_collect().await.unwrap();
        let values = joined.iter().flat_map(|rows| rows.column(0).as_primitive::<Int64Type>());
        assert!(values.flatten().eq(0..numbers.start), "no row is lost or moved");
        joined.iter().map(RecordBatch::num_rows).collect()
    }

    #[tokio::test]
    async fn small_batches_become_few() {
        assert_eq!(join(&[20; 5000], 1, &DataType::Utf8).await, [32_780, 32_780, 32_780, 1660]);
        assert_eq!(join(&[40_000, 5], 1, &DataType::Utf8).await, [40_000, 5]);
    }

    #[tokio::test]
    async fn wide_rows_and_dictionaries_do_not_wait_for_many() {
        assert_eq!(join(&[1, 10, 0, 10, 0], 1 << 20, &DataType::Utf8).await, [11, 10]);
        assert_eq!(join(&[100; 3], 1, &texts_type()).await, [100; 3]);
    }
}
