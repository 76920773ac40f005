//! Random queries must get the same answers from two judges.
//!
//! One is a cluster of three data nodes. The other is the PostgreSQL server whose connection string is in
//! `HYPERTIDE_COMPARE_WITH`; without it, the same cluster with push-down, zone maps and the plan cache turned off.

use rand::{RngExt as _, SeedableRng, rngs::StdRng};
use tokio_postgres::Client;

use super::{
    answer::{ANSWER, answer, is_for_hypertide_only, new_database},
    grammar::Grammar,
    progress::Progress,
};
use crate::cluster::Cluster;

/// Queries that the test runs.
const QUERIES: u64 = 80;
/// Lines of each answer that a finding shows.
const SHOWN_LINES: usize = 4;
const NO_SHORT_CUTS: &str = "SET hypertide.enable_pushdown = off; SET hypertide.enable_summaries = off; \
                             SET hypertide.enable_plan_cache = off; SET hypertide.enable_filter_cache = off; \
                             SET hypertide.enable_bloom_filters = off; SET hypertide.enable_statistics = off";

#[tokio::test]
async fn random_queries_get_the_answers_of_the_judge() {
    compare_with_judge(&Grammar::tables()).await;
}

#[tokio::test]
async fn random_queries_run_with_exchanges() {
    compare_with_judge(
        &[Grammar::tables(), vec!["SET hypertide.exchange_min_rows = 0".to_owned()]].concat(),
    )
    .await;
}

/// A scan without chunks has no fragment, so that all operators stay on the access node.
#[tokio::test]
async fn random_queries_run_over_empty_tables() {
    let mut setup = Grammar::tables();
    setup.retain(|statement| !statement.starts_with("INSERT"));
    compare_with_judge(&setup).await;
}

/// The hypertables have chunks, but views in their place exclude all of them.
#[tokio::test]
async fn random_queries_run_over_empty_time_ranges() {
    let mut setup = Grammar::tables();
    for table in ["spread", "copied"] {
        setup.push(format!("ALTER TABLE {table} RENAME TO {table}_all"));
        setup.push(format!(
            "CREATE VIEW {table} AS SELECT * FROM {table}_all WHERE t > '2100-01-01'"
        ));
    }
    compare_with_judge(&setup).await;
}

/// The later ones of such queries can run by the plan of the earlier ones.
#[tokio::test]
async fn random_queries_run_again_with_other_constants() {
    let mut grammar = Grammar::load();
    grammar.add_form("small", "<small>");
    grammar.add_form("word", "<word>");
    let values = [("2", "'é'"), ("3", "'c'"), ("(-1)", "''"), ("1", "'a'"), ("0", "'a%'")];
    compare_queries("constants", &Grammar::tables(), &|random| {
        let query = grammar.generate("query", random);
        let mut texts = Vec::from(
            values.map(|(small, word)| query.replace("<small>", small).replace("<word>", word)),
        );
        texts.retain(|text| *text != query);
        texts
    })
    .await;
}

async fn compare_with_judge(setup: &[String]) {
    let grammar = Grammar::load();
    compare_queries(&setup.len().to_string(), setup, &|random| {
        vec![grammar.generate("query", random)]
    })
    .await;
}

async fn compare_queries(
    name: &str,
    setup: &[String],
    next_queries: &dyn Fn(&mut StdRng) -> Vec<String>,
) {
    let mut progress = Progress::start(QUERIES);
    let cluster = Cluster::start(1, 3);
    let client = cluster.connect("a1").await;
    for statement in setup {
        client.batch_execute(statement).await.expect(statement);
    }
    let judge = connect_judge(&cluster, setup, &format!("compared_{}_{name}", progress.seed)).await;
    let grammar = Grammar::load();
    let mut random = StdRng::seed_from_u64(progress.seed);
    let mut setting = String::new();
    while progress.wants_more() {
        if setting.is_empty() || random.random_ratio(1, 50) {
            setting = grammar.generate("setting", &mut random);
            client.batch_execute(&setting).await.expect(&setting);
            judge.batch_execute(&setting).await.expect(&setting);
        }
        for query in next_queries(&mut random) {
            let wanted = answer(&judge, &query).await;
            let found = answer(&client, &query).await;
            progress.count(sqlstate(&found).is_some());
            if found.starts_with(&format!("{ANSWER}internal")) || !agree(&wanted, &found) {
                let only_wanted = lines_missing_in(&wanted, &found);
                let only_found = lines_missing_in(&found, &wanted);
                let finding = format!("{setting}\nwanted: {only_wanted}\nfound: {only_found}");
                progress.report(&query, &finding);
            }
        }
    }
    progress.finish();
}

async fn connect_judge(cluster: &Cluster, setup: &[String], database: &str) -> Client {
    let Ok(server) = std::env::var("HYPERTIDE_COMPARE_WITH") else {
        let judge = cluster.connect("a1").await;
        judge.batch_execute(NO_SHORT_CUTS).await.expect("the settings exist");
        return judge;
    };
    let judge = new_database(&server, database).await;
    for statement in setup.iter().filter(|sql| !is_for_hypertide_only(sql)) {
        judge.batch_execute(statement).await.expect(statement);
    }
    judge
}

fn sqlstate(answer: &str) -> Option<&str> {
    Some(answer.strip_prefix(ANSWER)?.strip_prefix("error ")?.trim_end())
}

/// Returns true for equal answers, and if the judge has none: it ran out of time, lacks a feature, or failed on a value that
/// another order of evaluation may never compute.
fn agree(wanted: &str, found: &str) -> bool {
    let undecided = |state: &str| state.starts_with("22") || ["57014", "0A000"].contains(&state);
    wanted == found || sqlstate(wanted).is_some_and(undecided)
}

fn lines_missing_in(answer: &str, other: &str) -> String {
    let missing = answer.lines().filter(|line| !other.lines().any(|known| known == *line));
    missing.take(SHOWN_LINES).collect::<Vec<_>>().join("\n  ")
}
