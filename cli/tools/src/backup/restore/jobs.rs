//! Restores jobs, and pauses those that must not run yet.
//!
//! A new job runs at once. Each is therefore created and paused in one transaction, before the scheduler can see it.

use anyhow::Context;
use hypertide_client::output::escape_to_one_line;
use hypertide_sql::{
    functions::quote_literal,
    quoting::{qualified, quoted},
};
use tokio_postgres::{Client, Row};

use crate::backup::{schema_file::without_comments, snapshot::in_words};

/// Starts of the statements with which the backups of all releases create a job.
const CREATIONS: [&str; 4] = [
    "SELECT add_retention_policy(",
    "SELECT add_compression_policy(",
    "SELECT add_continuous_aggregate_policy(",
    "DO 'BEGIN SET LOCAL check_function_bodies = off; EXECUTE ''SELECT alter_job(add_job(",
];
/// Start of the statement that completes the policy before it.
const COMPLETION: &str = "SELECT alter_job(";

const NEW_JOBS: &str = "SELECT job_id, proc_name, owner, hypertable_schema, hypertable_name, config ->> 'drop_after' AS age, \
    jsonb_typeof(config -> 'drop_after') = 'number' AS is_integer FROM timescaledb_information.jobs WHERE scheduled AND job_id > $1";

/// Finds the function for the integer time of a hypertable, or of the hypertable below a continuous aggregate.
const CLOCK: &str = "WITH RECURSIVE below (schema_name, table_name) AS (
        SELECT $1::text, $2::text
        UNION
        SELECT hypertable_schema::text, hypertable_name::text FROM timescaledb_information.continuous_aggregates, below
        WHERE (schema_name, table_name) IN ((view_schema, view_name), (materialization_hypertable_schema, materialization_hypertable_name))
    )
    SELECT format('%I.%I', integer_now_func_schema, integer_now_func)
    FROM below JOIN _timescaledb_catalog.hypertable h USING (schema_name, table_name) JOIN _timescaledb_catalog.dimension ON hypertable_id = h.id
    WHERE integer_now_func IS NOT NULL LIMIT 1";

/// Returns true for a statement of `schema.sql` that creates or completes a job.
pub(super) fn defines_job(statement: &str) -> bool {
    let text = without_comments(statement);
    text.starts_with(COMPLETION) || CREATIONS.iter().any(|start| text.starts_with(start))
}

/// Runs the statements that define jobs.
pub(super) async fn restore_jobs(
    client: &Client,
    statements: &[String],
    pauses_all: bool,
) -> anyhow::Result<()> {
    for job in statements.chunk_by(|_, next| without_comments(next).starts_with(COMPLETION)) {
        let sql = job.join(";\n");
        let restored = restore_job(client, &sql, pauses_all).await;
        restored.map_err(in_words).context(sql)?;
    }
    Ok(())
}

async fn restore_job(
    client: &Client,
    sql: &str,
    pauses_all: bool,
) -> Result<(), tokio_postgres::Error> {
    client.batch_execute("BEGIN ISOLATION LEVEL READ COMMITTED").await?;
    let last_id = "SELECT coalesce(max(job_id), 0) FROM timescaledb_information.jobs";
    let last_id: i32 = client.query_one(last_id, &[]).await?.try_get(0)?;
    client.batch_execute(sql).await?;
    for job in client.query(NEW_JOBS, &[&last_id]).await? {
        let id: i32 = job.try_get("job_id")?;
        let routine = escape_to_one_line(job.try_get::<_, &str>("proc_name")?);
        let reason = if pauses_all {
            Some("as --pause-jobs asks".to_owned())
        } else if job.try_get::<_, Option<&str>>("hypertable_name")?.is_some() {
            explain_loss(client, &job).await?
        } else {
            say!(
                "job {id} ({routine}) is running again, and may change restored rows; see --pause-jobs"
            );
            None
        };
        if let Some(reason) = reason {
            client.batch_execute(&format!("SELECT alter_job({id}, scheduled => false)")).await?;
            say!(
                "job {id} ({routine}) is paused, {}; to resume it: SELECT alter_job({id}, scheduled => true)",
                escape_to_one_line(&reason)
            );
        }
    }
    client.batch_execute("COMMIT").await
}

/// Returns the reason to pause a policy; `None` if it would drop nothing now.
async fn explain_loss(
    client: &Client,
    policy: &Row,
) -> Result<Option<String>, tokio_postgres::Error> {
    let Some(age) = policy.try_get::<_, Option<&str>>("age")? else { return Ok(None) };
    let schema: &str = policy.try_get("hypertable_schema")?;
    let name: &str = policy.try_get("hypertable_name")?;
    let limit = if policy.try_get::<_, bool>("is_integer")? {
        let clock: String = client.query_one(CLOCK, &[&schema, &name]).await?.try_get(0)?;
        format!("{clock}()::bigint - {age}")
    } else {
        format!("INTERVAL {}", quote_literal(age))
    };
    let table = qualified(schema, name);
    let query = format!(
        "SELECT count(*) > 0 FROM show_chunks({}, older_than => {limit})",
        quote_literal(&table)
    );
    // The function for integer time runs as the owner of the policy, and may fail.
    let owner = quoted(policy.try_get::<_, &str>("owner")?);
    client.batch_execute(&format!("SAVEPOINT trial; SET LOCAL ROLE {owner}")).await?;
    let found = client.query_one(&query, &[]).await;
    client.batch_execute("ROLLBACK TO trial").await?;
    Ok(match found {
        Ok(row) => row
            .try_get::<_, bool>(0)?
            .then(|| format!("since it would drop restored rows of {table}")),
        Err(error) => Some(format!("since its effect on {table} is unknown: {}", in_words(error))),
    })
}
