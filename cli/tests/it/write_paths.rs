//! Every way to add a row, against every feature of a table. A quick path that skips a feature fails here.

use std::{pin::pin, sync::Arc};

use arrow::array::{ArrayRef, Int32Array, RecordBatch, StringArray};
use bytes::Bytes;
use futures::{SinkExt, stream};
use hypertide_client::{flight, locate::Target};
use tokio_postgres::{Client, binary_copy::BinaryCopyInWriter, types::Type};

use crate::cluster::Cluster;

/// A feature of the table `t (time int, v, …)`. It has the row `(0, 'ok')`, and each path adds rows with the value `ok`.
struct Feature {
    /// The type of `v`, and what follows it in CREATE TABLE.
    columns: &'static str,
    /// Statements that run once the table has its first row.
    setup: &'static [&'static str],
    /// A condition that every added row meets if the feature has acted on it.
    proof: &'static str,
    /// A value that is refused at time 0, and the SQLSTATE.
    refused: Option<(Option<&'static str>, &'static str)>,
}

const PLAIN: Feature = Feature { columns: "text", setup: &[], proof: "v = 'ok'", refused: None };

const fn refusing(columns: &'static str, value: &'static str, state: &'static str) -> Feature {
    Feature { columns, refused: Some((Some(value), state)), ..PLAIN }
}

const FEATURES: &[Feature] = &[
    PLAIN,
    Feature { columns: "text NOT NULL", refused: Some((None, "23502")), ..PLAIN },
    refusing("text CHECK (v <> 'bad')", "bad", "23514"),
    refusing("varchar(2)", "bad", "22001"),
    refusing("public.short", "bad", "23514"),
    refusing("text, PRIMARY KEY (time, v)", "ok", "23505"),
    Feature {
        setup: &["CREATE UNIQUE INDEX ON t (time, lower(v))"],
        ..refusing("text", "OK", "23505")
    },
    refusing("text REFERENCES public.parent", "bad", "23503"),
    refusing("text REFERENCES public.parent DEFERRABLE INITIALLY DEFERRED", "bad", "23503"),
    Feature { columns: "text, x int DEFAULT 7", proof: "x = 7", ..PLAIN },
    Feature {
        columns: "text, x serial",
        proof: "(SELECT count(*) FROM t o WHERE o.x = t.x) = 1",
        ..PLAIN
    },
    Feature { columns: "text, x int GENERATED ALWAYS AS IDENTITY", proof: "x > 1", ..PLAIN },
    Feature {
        columns: "text, x text GENERATED ALWAYS AS (upper(v)) STORED",
        proof: "x = 'OK'",
        ..PLAIN
    },
    Feature {
        setup: &[
            "CREATE TRIGGER g BEFORE INSERT ON t FOR EACH ROW EXECUTE FUNCTION public.shout()",
        ],
        proof: "v = 'OK'",
        ..refusing("text", "bad", "P0001")
    },
    Feature {
        setup: &[
            "CREATE TABLE log (time int)",
            "CREATE TRIGGER g AFTER INSERT ON t FOR EACH ROW EXECUTE FUNCTION public.log_row()",
        ],
        proof: "(SELECT count(*) FROM log WHERE log.time = t.time) = 1",
        ..refusing("text", "bad", "P0001")
    },
    Feature {
        setup: &[
            "CREATE TABLE log (time int)",
            "CREATE TRIGGER g AFTER INSERT ON t EXECUTE FUNCTION public.log_last()",
        ],
        proof: "time IN (SELECT time FROM log)",
        ..PLAIN
    },
];

const COMPRESS: &[&str] = &[
    "ALTER TABLE t SET (timescaledb.compress)",
    "SELECT compress_chunk(c) FROM show_chunks('t') c",
];

const HYPERTABLE_FEATURES: &[Feature] = &[
    Feature { setup: COMPRESS, ..refusing("text, PRIMARY KEY (time, v)", "ok", "23505") },
    Feature {
        setup: &[
            "CREATE MATERIALIZED VIEW c WITH (timescaledb.continuous) AS
                SELECT time_bucket(1, time) b, count(*) FROM t GROUP BY 1 WITH NO DATA",
            "CALL refresh_continuous_aggregate('c', 0, 1000)",
        ],
        proof: "time IN (SELECT b FROM c WHERE count = 1)",
        ..PLAIN
    },
];

const SHARED_OBJECTS: &str = "CREATE DOMAIN short AS text CHECK (length(VALUE) < 3);
    CREATE TABLE parent (v text PRIMARY KEY); INSERT INTO parent VALUES ('ok');
    CREATE FUNCTION shout() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF NEW.v = 'bad' THEN RAISE 'bad'; END IF; NEW.v := upper(NEW.v); RETURN NEW; END $$;
    CREATE FUNCTION log_row() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        IF NEW.v = 'bad' THEN RAISE 'bad'; END IF; INSERT INTO log VALUES (NEW.time); RETURN NULL; END $$;
    CREATE FUNCTION log_last() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO log SELECT max(time) FROM t; RETURN NULL; END $$;
    CREATE FUNCTION add(a int, b text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO t (time, v) VALUES (a, b); END $$;
    CREATE FUNCTION forward() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
        INSERT INTO t (time, v) VALUES (NEW.time, NEW.v); RETURN NULL; END $$;
    CREATE TABLE inbox (time int, v text);
    CREATE TRIGGER g BEFORE INSERT ON inbox FOR EACH ROW EXECUTE FUNCTION forward()";

/// Statements that add the row `($1, $2)`. Each runs with literals, and with parameters.
const STATEMENTS: &[&str] = &[
    "INSERT INTO t (time, v) VALUES ($1, $2)",
    "INSERT INTO t (time, v) VALUES ($1, $2) RETURNING *",
    "INSERT INTO t (time, v) VALUES ($1, $2) ON CONFLICT DO NOTHING",
    "INSERT INTO t (time, v) SELECT $1, $2",
    "INSERT INTO t (time, v) SELECT * FROM unnest(ARRAY[$1], ARRAY[$2::text])",
    "WITH added AS (INSERT INTO t (time, v) VALUES ($1, $2) RETURNING time) SELECT * FROM added",
    "MERGE INTO t USING (SELECT $1 a, $2::text b) s ON t.time = s.a - 1000 WHEN NOT MATCHED THEN INSERT (time, v) VALUES (a, b)",
    "SELECT public.add($1, $2)",
    "INSERT INTO public.inbox VALUES ($1, $2)",
];

#[derive(Clone, Copy, Debug)]
enum WritePath {
    Literals(&'static str),
    Parameters(&'static str),
    Block,
    CopyCsv,
    CopyBinary,
    Flight,
}

impl WritePath {
    fn all() -> impl Iterator<Item = Self> {
        let statements =
            STATEMENTS.iter().flat_map(|sql| [Self::Literals(sql), Self::Parameters(sql)]);
        statements.chain([Self::Block, Self::CopyCsv, Self::CopyBinary, Self::Flight])
    }

    fn skips_duplicates(self) -> bool {
        matches!(self, Self::Literals(sql) | Self::Parameters(sql) if sql.contains("ON CONFLICT"))
    }
}

/// Both connections to a cluster, and the schema of the present table.
struct Clients {
    pg: Client,
    flight: flight::Client,
    schema: String,
}

impl Clients {
    /// Adds a row. An error is its SQLSTATE.
    async fn add(&mut self, path: WritePath, time: i32, value: Option<&str>) -> Result<(), String> {
        let with_literals = |sql: &str| {
            let value = value.map_or("NULL".to_owned(), |value| format!("'{value}'"));
            sql.replace("$1", &time.to_string()).replace("$2", &value)
        };
        let types = [Type::INT4, Type::TEXT];
        let added: anyhow::Result<()> = async {
            match path {
                WritePath::Literals(sql) => self.pg.batch_execute(&with_literals(sql)).await?,
                WritePath::Parameters(sql) => {
                    let statement = self.pg.prepare_typed(sql, &types).await?;
                    self.pg.execute(&statement, &[&time, &value]).await?;
                }
                WritePath::Block => {
                    let block = self.pg.transaction().await?;
                    block.batch_execute(&with_literals(STATEMENTS[0])).await?;
                    block.commit().await?;
                }
                WritePath::CopyCsv => {
                    let mut sink = pin!(self.pg.copy_in("COPY t (time, v) FROM STDIN CSV").await?);
                    sink.send(Bytes::from(format!("{time},{}\n", value.unwrap_or("")))).await?;
                    sink.finish().await?;
                }
                WritePath::CopyBinary => {
                    let sink = self.pg.copy_in("COPY t (time, v) FROM STDIN BINARY").await?;
                    let mut sink = pin!(BinaryCopyInWriter::new(sink, &types));
                    sink.as_mut().write(&[&time, &value]).await?;
                    sink.finish().await?;
                }
                WritePath::Flight => {
                    let times: ArrayRef = Arc::new(Int32Array::from(vec![time]));
                    let values: ArrayRef = Arc::new(StringArray::from(vec![value]));
                    let rows = RecordBatch::try_from_iter([("time", times), ("v", values)])?;
                    let table = (Some(self.schema.as_str()), "t");
                    self.flight.ingest(table, stream::iter([Ok(rows)]), None).await?;
                }
            }
            Ok(())
        }
        .await;
        added.map_err(|error| {
            let state = error.downcast_ref().and_then(tokio_postgres::Error::code);
            let state = state.map(|state| state.code().to_owned());
            state.or_else(|| flight::sqlstate(&error)).unwrap_or_else(|| format!("{error:#}"))
        })
    }

    /// Returns what the paths do wrong on a table with a feature.
    async fn try_paths(&mut self, feature: &Feature, conversion: Option<&str>) -> Vec<String> {
        let schema = &self.schema;
        // The triggers find their tables by the search path, which a call of Flight takes from the database.
        let create = format!(
            "CREATE SCHEMA {schema}; SET search_path = {schema}; ALTER DATABASE hypertide SET search_path = {schema};
            CREATE TABLE t (time int NOT NULL, v {})",
            feature.columns
        );
        let first = [Some(create.as_str()), conversion, Some("INSERT INTO t VALUES (0, 'ok')")];
        for sql in first.iter().flatten().chain(feature.setup) {
            self.pg.batch_execute(sql).await.expect(sql);
        }
        let mut faults = Vec::new();
        for (time, path) in (1..).zip(WritePath::all()) {
            if let Some((value, state)) = feature.refused {
                let is_skipped = state == "23505" && path.skips_duplicates();
                let answer = self.add(path, 0, value).await;
                if answer.as_ref().err().map(String::as_str) != (!is_skipped).then_some(state) {
                    faults.push(format!("{path:?} answers {answer:?} to {value:?}"));
                }
            }
            if let Err(state) = self.add(path, time, Some("ok")).await {
                faults.push(format!("{path:?} fails with {state}"));
            }
        }
        if feature.setup.iter().any(|sql| sql.contains("continuous")) {
            self.pg.batch_execute(feature.setup[1]).await.expect("the view refreshes");
        }
        let sql = format!("SELECT time FROM t WHERE time = 0 OR {}", feature.proof);
        let rows = self.pg.query(&sql, &[]).await.expect(&sql);
        let count = |time: i32| rows.iter().filter(|row| row.get::<_, i32>(0) == time).count();
        assert_eq!(count(0), 1, "a refused row is stored: {} {faults:#?}", feature.columns);
        let unproven = (1..).zip(WritePath::all()).filter(|(time, _)| count(*time) != 1);
        faults.extend(unproven.map(|(_, path)| format!("{path:?} misses {}", feature.proof)));
        faults
    }
}

async fn try_features(features: impl Iterator<Item = &'static Feature>, conversion: Option<&str>) {
    let cluster = Cluster::start(1, 1);
    let pg = cluster.connect("a1").await;
    pg.batch_execute(SHARED_OBJECTS).await.expect(SHARED_OBJECTS);
    let address =
        Target::local(cluster.dir(), Vec::new()).flight(None).await.expect("it is published");
    let flight = flight::Client::connect(&address).await.expect("the node answers");
    let mut clients = Clients { pg, flight, schema: String::new() };
    let mut faults = Vec::new();
    for (number, feature) in features.enumerate() {
        clients.schema = format!("s{number}");
        let found = clients.try_paths(feature, conversion).await;
        faults.extend(
            found.iter().map(|fault| format!("{} {:?}: {fault}", feature.columns, feature.setup)),
        );
    }
    assert!(faults.is_empty(), "{faults:#?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_path_applies_every_feature_of_a_table() {
    try_features(FEATURES.iter(), None).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn every_path_applies_every_feature_of_a_hypertable() {
    let conversion = "SELECT create_hypertable('t', 'time', chunk_time_interval => 1000)";
    try_features(FEATURES.iter().chain(HYPERTABLE_FEATURES), Some(conversion)).await;
}
