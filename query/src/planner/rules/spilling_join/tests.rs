//! A join that spills returns the rows of the hash join that it replaces.

use arrow::{
    array::{ArrayRef, AsArray as _, Int64Array, RecordBatch, StringArray},
    datatypes::DataType,
    util::display::array_value_to_string,
};
use datafusion::{
    common::JoinType,
    datasource::memory::MemorySourceConfig,
    physical_expr::expressions::Column,
    physical_plan::{collect, joins::HashJoinExecBuilder},
};

use super::*;
use crate::planner::context::runtime_env;

/// Leaves the least memory for hash tables.
const MEMORY_BYTES: usize = MEMORY_SHARE * MEMORY_BYTES_MIN;

/// Returns a table of a key, the row's number, and a text of this width.
fn table(keys: impl Iterator<Item = Option<i64>>, width: usize) -> Plan {
    let keys: Vec<_> = keys.collect();
    let batches = keys.chunks(1000).zip((0..).step_by(1000)).map(|(keys, first)| {
        let numbers = first..first + keys.len() as i64;
        let texts = numbers.clone().map(|_| "x".repeat(width));
        let columns: [(_, ArrayRef, _); 3] = [
            ("key", Arc::new(Int64Array::from(keys.to_vec())), true),
            ("number", Arc::new(Int64Array::from_iter_values(numbers)), false),
            ("text", Arc::new(StringArray::from_iter_values(texts)), false),
        ];
        RecordBatch::try_from_iter_with_nullable(columns).unwrap()
    });
    let batches: Vec<_> = batches.collect();
    let schema = batches[0].schema();
    MemorySourceConfig::try_new_exec(&[batches], schema, None).unwrap()
}

fn join(left: &Plan, right: &Plan, join_type: JoinType, nulls: NullEquality) -> Plan {
    let key = || Arc::new(Column::new("key", 0)) as Arc<dyn PhysicalExpr>;
    HashJoinExecBuilder::new(Arc::clone(left), Arc::clone(right), vec![(key(), key())], join_type)
        .with_partition_mode(PartitionMode::CollectLeft)
        .with_null_equality(nulls)
        .build_exec()
        .unwrap()
}

/// Returns the sorted rows of a plan, with the lengths of its texts.
async fn rows(plan: &Plan, memory_bytes: usize) -> Result<Vec<Vec<String>>> {
    let runtime = runtime_env(memory_bytes, None)?;
    let context = Arc::new(TaskContext::default().with_runtime(Arc::clone(&runtime)));
    let mut rows = Vec::new();
    for batch in collect(Arc::clone(plan), context).await? {
        let value = |column: &ArrayRef, row| match column.data_type() {
            DataType::Utf8 if column.is_valid(row) => {
                column.as_string::<i32>().value(row).len().to_string()
            }
            _ => array_value_to_string(column, row).unwrap(),
        };
        let row = |row| batch.columns().iter().map(|column| value(column, row)).collect();
        rows.extend((0..batch.num_rows()).map(row));
    }
    // A plain hash join keeps its table as long as the plan exists.
    assert!(plan.is::<HashJoinExec>() || runtime.memory_pool.reserved() == 0);
    rows.sort();
    Ok(rows)
}

/// Compares a join in little memory with the hash join in much; returns the number of its spill files.
async fn check(join: &Plan) -> usize {
    let spilling = spill_joins(join).unwrap();
    let expected = rows(join, 1 << 30).await.unwrap();
    assert!(!expected.is_empty());
    assert!(rows(&spilling, MEMORY_BYTES).await.unwrap() == expected, "{join:?}");
    spilling.metrics().unwrap().spill_count().unwrap()
}

#[tokio::test]
async fn all_join_types_return_the_rows_of_a_hash_join() {
    use JoinType::*;
    let keys = |rows, step| (0..rows).map(move |n: i64| (n % 11 != 0).then_some(n * step % 97));
    let (large, small) = (table(keys(80, 2), 3), table(keys(30, 3), 1));
    let types =
        [Inner, Left, Right, Full, LeftSemi, RightSemi, LeftAnti, RightAnti, LeftMark, RightMark];
    for join_type in types {
        for nulls in [NullEquality::NullEqualsNothing, NullEquality::NullEqualsNull] {
            check(&join(&large, &small, join_type, nulls)).await;
            check(&join(&small, &large, join_type, nulls)).await;
        }
    }
}

#[tokio::test]
async fn partitions_that_do_not_fit_are_divided_again() {
    let wide = table((0..20_000).map(Some), 1000);
    let files = check(&join(&wide, &wide, JoinType::Full, NullEquality::NullEqualsNothing)).await;
    assert!(files > 2 * 16, "{files} files");
}

#[tokio::test]
async fn many_rows_without_a_key_are_spread() {
    let wide = table((0..4000).map(|n| (n < 10).then_some(n)), 1000);
    check(&join(&wide, &wide, JoinType::Full, NullEquality::NullEqualsNothing)).await;
}

#[tokio::test]
async fn a_frequent_key_fits_unless_both_sides_have_it() {
    let (frequent, rare) = (table((0..4000).map(|_| Some(7)), 1000), table((0..10).map(Some), 1));
    check(&join(&frequent, &rare, JoinType::Inner, NullEquality::NullEqualsNothing)).await;
    let both = join(&frequent, &frequent, JoinType::LeftSemi, NullEquality::NullEqualsNothing);
    let error = rows(&spill_joins(&both).unwrap(), MEMORY_BYTES).await.unwrap_err();
    assert_eq!(crate::Error::from(error).state.0, "53200");
}
