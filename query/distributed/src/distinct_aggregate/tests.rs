//! Compares the operator with the aggregate of DataFusion.

use arrow::{
    array::{ArrayRef, BooleanArray, Int64Array, StringArray},
    util::display::array_value_to_string,
};
use datafusion::{
    datasource::memory::MemorySourceConfig,
    execution::{
        config::SessionConfig, memory_pool::FairSpillPool, runtime_env::RuntimeEnvBuilder,
    },
    functions_aggregate::{count::count_udaf, min_max::max_udaf, sum::sum_udaf},
    physical_expr::{PhysicalSortExpr, aggregate::AggregateExprBuilder, expressions::col},
    physical_plan::{
        aggregates::{AggregateMode, PhysicalGroupBy},
        collect,
    },
};

use super::*;

/// Rows in the order of `sorted`, whose group 1,000 has most of them. `few` and `many` have no order.
fn source(batches: i64) -> Plan {
    let batch = |number: i64| {
        let rows = number * 250..(number + 1) * 250;
        let numbers = |value: fn(i64) -> Option<i64>| -> ArrayRef {
            Arc::new(rows.clone().map(value).collect::<Int64Array>())
        };
        let texts: StringArray =
            rows.clone().map(|n| Some(format!("{:>40}", n * 7 % 14_009))).collect();
        let columns = [
            (
                "sorted",
                numbers(|n| Some(if (1000..19_000).contains(&n) { 1000 } else { n / 10 * 10 })),
            ),
            ("few", numbers(|n| Some(n % 3).filter(|key| *key > 0))),
            ("many", numbers(|n| Some(n % 1999))),
            ("number", numbers(|n| (n % 5 > 0).then_some(n % 12_007))),
            ("text", Arc::new(texts)),
            (
                "passes",
                Arc::new(
                    rows.clone()
                        .map(|n| (n % 7 > 0).then_some(n % 3 > 0))
                        .collect::<BooleanArray>(),
                ),
            ),
        ];
        RecordBatch::try_from_iter_with_nullable(columns.map(|(name, own)| (name, own, true)))
            .unwrap()
    };
    let schema = batch(0).schema();
    let order = [PhysicalSortExpr::new_default(col("sorted", &schema).unwrap())];
    let rows =
        MemorySourceConfig::try_new(&[(0..batches).map(batch).collect()], schema, None).unwrap();
    datafusion::datasource::source::DataSourceExec::from_data_source(
        rows.try_with_sort_information(vec![order.into()]).unwrap(),
    )
}

fn aggregate(
    input: Plan,
    keys: &[&str],
    modes: &[AggregateMode],
    prepare: fn(Plan) -> Result<Plan>,
) -> Plan {
    let schema = input.schema();
    let column = |name: &str| col(name, &schema).unwrap();
    let calls = [
        (count_udaf(), "text", true),
        (count_udaf(), "number", false),
        (sum_udaf(), "number", true),
        (count_udaf(), "number", true),
        (max_udaf(), "number", false),
    ];
    let functions = calls.map(|(function, value, is_distinct)| {
        let call =
            AggregateExprBuilder::new(function, vec![column(value)]).with_distinct(is_distinct);
        Arc::new(call.schema(Arc::clone(&schema)).alias("a").build().unwrap())
    });
    let filters = vec![None, Some(column("passes")), Some(column("passes")), None, None];
    let keys = PhysicalGroupBy::new_single(
        keys.iter().map(|own| (column(own), (*own).to_owned())).collect(),
    );
    modes.iter().fold(input, |input, mode| {
        let keys = if *mode == AggregateMode::Final { keys.as_final() } else { keys.clone() };
        let step = AggregateExec::try_new(
            *mode,
            keys,
            functions.to_vec(),
            filters.clone(),
            input,
            Arc::clone(&schema),
        );
        prepare(Arc::new(step.unwrap())).unwrap()
    })
}

/// Returns the rows as text, sorted as far as the plan promises no order.
async fn run(plan: &Plan, bytes: usize) -> Result<Vec<Vec<String>>> {
    let runtime = RuntimeEnvBuilder::new()
        .with_memory_pool(Arc::new(FairSpillPool::new(bytes)))
        .build_arc()?;
    let config = SessionConfig::new().with_batch_size(250).with_sort_spill_reservation_bytes(0);
    let context =
        TaskContext::default().with_runtime(Arc::clone(&runtime)).with_session_config(config);
    let mut rows: Vec<Vec<_>> = Vec::new();
    for batch in collect(Arc::clone(plan), Arc::new(context)).await? {
        assert_eq!(batch.schema(), plan.schema());
        let row = |at| {
            batch.columns().iter().map(|own| array_value_to_string(own, at).unwrap()).collect()
        };
        rows.extend((0..batch.num_rows()).map(row));
    }
    let is_ordered = plan.properties().output_ordering().is_some();
    rows.chunk_by_mut(|one, next| !is_ordered || one[0] == next[0]).for_each(<[_]>::sort);
    assert_eq!((runtime.memory_pool.reserved(), runtime.disk_manager.used_disk_space()), (0, 0));
    Ok(rows)
}

#[tokio::test]
async fn results_and_their_order_do_not_depend_on_the_memory() {
    use AggregateMode::{Final, Partial, Single};
    const LITTLE: usize = 800 << 10;
    let unchanged = run(&aggregate(source(80), &[], &[Single], Ok), LITTLE).await;
    assert!(unchanged.unwrap_err().to_string().contains("Resources exhausted"));
    for keys in [&[][..], &["few"], &["many"], &["sorted"], &["sorted", "few"]] {
        for (batches, bytes) in [(0, LITTLE), (80, LITTLE), (80, 1 << 30)] {
            let expected =
                run(&aggregate(source(batches), keys, &[Single], Ok), 1 << 30).await.unwrap();
            for modes in [&[Single][..], &[Partial, Final]] {
                let case = format!("{modes:?} by {keys:?}, {batches} batches in {bytes} bytes");
                let plan = aggregate(source(batches), keys, modes, spill_distinct_values);
                assert!(run(&plan, bytes).await.expect(&case) == expected, "{case}");
                assert_eq!(
                    plan.metrics().unwrap().spill_count() > Some(0),
                    batches > 0 && bytes == LITTLE,
                    "{case}"
                );
            }
        }
    }
}
