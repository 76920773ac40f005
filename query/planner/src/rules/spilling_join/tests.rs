//! A join that spills returns the rows of the hash join that it replaces.

use arrow::{
    array::{ArrayRef, AsArray as _, Int64Array, RecordBatch, StringArray},
    datatypes::DataType,
    util::display::array_value_to_string,
};
use datafusion::{
    common::{JoinType, NullEquality},
    datasource::memory::MemorySourceConfig,
    physical_expr::{PhysicalSortExpr, expressions::Column},
    physical_plan::{
        Partitioning, collect, joins::HashJoinExecBuilder, projection::ProjectionExec,
        repartition::RepartitionExec, sorts::sort::SortExec,
    },
};

use super::*;
use crate::context::runtime_env;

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
    let mut rows = rows_in_order(plan, memory_bytes).await?;
    rows.sort();
    Ok(rows)
}

async fn rows_in_order(plan: &Plan, memory_bytes: usize) -> Result<Vec<Vec<String>>> {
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
    Ok(rows)
}

/// Compares a join in little memory with the hash join in much; returns the number of its spill files.
async fn check(join: &Plan) -> usize {
    let spilling = allow_spilling(join, JoinSpilling::Always).unwrap();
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
    let error = rows(&allow_spilling(&both, JoinSpilling::WhenFull).unwrap(), MEMORY_BYTES)
        .await
        .unwrap_err();
    assert_eq!(hypertide_runtime::Error::from(error).state.0, "53200");
}

fn builder(join: &Plan) -> HashJoinExecBuilder {
    join.downcast_ref::<HashJoinExec>().unwrap().builder()
}

#[tokio::test]
async fn a_join_over_several_partitions_spills_only_if_it_must() {
    use JoinType::*;
    let build = table((0..3000).map(Some), 2500);
    let probe = table((2000..4000).map(Some), 1);
    let spread = |input: &Plan, partitioning: &Partitioning| -> Plan {
        Arc::new(RepartitionExec::try_new(Arc::clone(input), partitioning.clone()).unwrap())
    };
    let hashed = Partitioning::Hash(vec![Arc::new(Column::new("key", 0))], 2);
    for (mode, partitioning) in [
        (PartitionMode::CollectLeft, &Partitioning::RoundRobinBatch(2)),
        (PartitionMode::CollectLeft, &hashed),
        (PartitionMode::Partitioned, &hashed),
    ] {
        for join_type in [Inner, Full, LeftAnti, RightMark] {
            let mut answers = Vec::new();
            for memory_bytes in [1 << 30, MEMORY_BYTES] {
                let is_shared = mode == PartitionMode::CollectLeft;
                let build = if is_shared { Arc::clone(&build) } else { spread(&build, &hashed) };
                let plan = join(
                    &build,
                    &spread(&probe, partitioning),
                    join_type,
                    NullEquality::NullEqualsNothing,
                );
                let last = plan.schema().fields().len() - 1;
                let plan =
                    builder(&plan).with_partition_mode(mode).with_projection(Some(vec![last, 1]));
                let plan =
                    allow_spilling(&plan.build_exec().unwrap(), JoinSpilling::WhenFull).unwrap();
                let answer = rows(&plan, memory_bytes).await.unwrap();
                let metrics = plan.metrics().unwrap();
                assert_eq!(metrics.spill_count() > Some(0), memory_bytes == MEMORY_BYTES);
                assert_eq!(metrics.output_rows(), Some(answer.len()));
                answers.push(answer);
            }
            assert!(answers[0] == answers[1], "{mode:?} {partitioning} {join_type}");
        }
    }
}

#[tokio::test]
async fn the_order_of_the_probe_side_and_a_limit_hold_on_disk() {
    use JoinType::*;
    let build = table((0..50).map(Some), 1);
    let number = PhysicalSortExpr::new_default(Arc::new(Column::new("number", 1))).desc();
    let sorted = SortExec::new([number].into(), table((0..200).map(|n| Some(n * 7 % 97)), 1));
    let key = (Arc::new(Column::new("key", 0)) as Arc<dyn PhysicalExpr>, "key".to_owned());
    let probe: Plan = Arc::new(ProjectionExec::try_new([key], Arc::new(sorted)).unwrap());
    let keys = (0..200).rev().map(|n| n * 7 % 97);
    for (join_type, column, kept) in [
        (Inner, 3, 0..50),
        (Right, 3, 0..97),
        (RightSemi, 0, 0..50),
        (RightAnti, 0, 50..97),
        (RightMark, 0, 0..97),
    ] {
        let plan = join(&build, &probe, join_type, NullEquality::NullEqualsNothing);
        let plan = builder(&plan).with_fetch(Some(60)).build_exec().unwrap();
        let plan = allow_spilling(&plan, JoinSpilling::Always).unwrap();
        let rows = rows_in_order(&plan, 1 << 30).await.unwrap();
        let found: Vec<i64> = rows.iter().map(|row| row[column].parse().unwrap()).collect();
        let expected: Vec<i64> = keys.clone().filter(|key| kept.contains(key)).take(60).collect();
        assert_eq!(found, expected, "{join_type}");
    }
}

#[tokio::test]
async fn a_join_by_ranges_returns_the_rows_of_a_hash_join_also_without_memory() {
    use datafusion::{
        common::JoinSide,
        logical_expr::Operator,
        physical_expr::expressions::{BinaryExpr, lit},
        physical_plan::joins::utils::{ColumnIndex, JoinFilter},
    };
    let side = |width| table((0..2400).map(|n| (n % 11 != 0).then_some(n / 30)), width);
    let binary =
        |a, operator, b| Arc::new(BinaryExpr::new(a, operator, b)) as Arc<dyn PhysicalExpr>;
    let number = |at| Arc::new(Column::new("number", at)) as Arc<dyn PhysicalExpr>;
    let upper = binary(number(1), Operator::LtEq, binary(number(0), Operator::Plus, lit(15_i64)));
    let filter = JoinFilter::new(
        binary(binary(number(1), Operator::Gt, number(0)), Operator::And, upper),
        [JoinSide::Left, JoinSide::Right].map(|side| ColumnIndex { index: 1, side }).to_vec(),
        Arc::new(side(1).schema().project(&[1, 1]).unwrap()),
    );
    for (kind, width) in
        [(JoinType::Full, 1), (JoinType::LeftAnti, 2000), (JoinType::RightSemi, 2000)]
    {
        let plain = join(&side(width), &side(1), kind, NullEquality::NullEqualsNothing);
        let plain = builder(&plain).with_filter(Some(filter.clone())).build_exec().unwrap();
        let searching =
            allow_spilling(&search_ranges(&plain).unwrap(), JoinSpilling::WhenFull).unwrap();
        assert!(
            rows(&searching, MEMORY_BYTES).await.unwrap() == rows(&plain, 1 << 30).await.unwrap(),
            "{kind}"
        );
        assert_eq!(searching.children()[0].metrics().unwrap().spill_count() > Some(0), width > 1);
    }
}
