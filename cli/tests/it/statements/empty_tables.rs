//! The scripts of the SQL suites without their rows. Their answers are not recorded, but none may show a defect.

use std::{fs, path::Path};

use sqllogictest::{DefaultColumnType, Record};

use super::{
    answer::{is_internal, statements},
    recorded,
};
use crate::{cluster::Cluster, slt};

fn statements_of_slt(script: &Path) -> Vec<String> {
    let records = sqllogictest::parse_file::<DefaultColumnType>(script).expect("it is a script");
    let sql = records.into_iter().filter_map(|record| match record {
        Record::Statement { sql, .. } | Record::Query { sql, .. } => Some(sql),
        _ => None,
    });
    sql.collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_suites_run_over_empty_tables() {
    let mut suites: Vec<Vec<String>> = Vec::new();
    // These scripts drop their tables, so they share a cluster.
    suites.push(slt::scripts().iter().flat_map(|script| statements_of_slt(script)).collect());
    for script in recorded::scripts() {
        suites.push(statements(&fs::read_to_string(script).expect("it is text")));
    }
    let mut succeeded = 0;
    for suite in suites {
        let cluster = Cluster::start(1, 2);
        let client = cluster.connect("a1").await;
        for sql in suite.iter().filter(|sql| !sql.to_ascii_uppercase().starts_with("INSERT")) {
            match client.batch_execute(sql).await {
                Ok(()) => succeeded += 1,
                Err(error) => {
                    let is_refusal = error.as_db_error().is_some_and(|error| !is_internal(error));
                    assert!(is_refusal, "{sql}: {error:?}");
                }
            }
        }
    }
    assert!(succeeded > 500, "only {succeeded} statements succeeded");
}
