//! Runs the SQL examples of the manual on one cluster, each page in a database of its own.
//!
//! A file in `tests/manual` with the name of a page creates what that page uses without creating it.

use std::{fs, path::Path};

use hypertide_sql::parser::split;

use super::links::read_pages;
use crate::cluster::{Cluster, connect_to};

/// The start of a block that the test skips.
const SKIP_MARK: &str = "-- Not runnable as written:";

#[tokio::test(flavor = "multi_thread")]
async fn the_sql_examples_run() {
    let mut pages = read_pages();
    // That page names the first chunk of a new cluster.
    pages.sort_by_key(|page| !page.path.ends_with("docs/guide/hypertables.md"));
    let fixtures = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/manual");
    let cluster = Cluster::start(1, 3);
    let admin = cluster.connect("a1").await;
    let mut failures = Vec::new();
    let mut statement_count = 0;
    for page in &pages {
        let blocks = list_runnable_blocks(&page.text);
        if blocks.is_empty() {
            continue;
        }
        let name = page.path.file_stem().unwrap().to_str().unwrap();
        let fixture = fs::read_to_string(fixtures.join(format!("{name}.sql"))).unwrap_or_default();
        admin.batch_execute(&format!("CREATE DATABASE \"{name}\"")).await.unwrap();
        let client = connect_to(&cluster.endpoint("a1", "pg"), name).await;
        let mut statements = split(&fixture);
        statements.extend(blocks.into_iter().flat_map(split));
        statement_count += statements.len();
        for statement in statements {
            if let Err(error) = client.batch_execute(statement).await {
                failures.push(format!("{}: {}\n{error:?}", page.path.display(), statement.trim()));
            }
        }
    }
    assert!(statement_count > 100, "the examples were not found");
    assert!(failures.is_empty(), "{}", failures.join("\n\n"));
}

fn list_runnable_blocks(text: &str) -> Vec<&str> {
    let blocks = text.split("```sql\n").skip(1);
    let blocks = blocks.map(|rest| rest.split_once("```").expect("the block ends").0);
    blocks.filter(|block| !block.starts_with(SKIP_MARK)).collect()
}
