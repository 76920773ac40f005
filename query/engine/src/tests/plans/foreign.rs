//! Tests that data nodes refuse plans that push-down never sends, above all those that read and write files.

use std::{path::Path, sync::Arc};

use arrow::datatypes::{DataType, Field, Schema, SchemaRef};
use datafusion::{
    common::{file_options::csv_writer::CsvWriterOptions, parsers::CompressionTypeVariant},
    datasource::{
        file_format::csv::CsvSink,
        listing::{ListingTableUrl, PartitionedFile},
        physical_plan::{
            ArrowSource, CsvSource, FileGroup, FileOutputMode, FileScanConfigBuilder,
            FileSinkConfig, FileSource,
        },
        sink::DataSinkExec,
        source::DataSourceExec,
    },
    execution::object_store::ObjectStoreUrl,
    logical_expr::dml::InsertOp,
    physical_plan::{ExecutionPlan, empty::EmptyExec},
};
use datafusion_proto::bytes::physical_plan_to_bytes_with_extension_codec;
use hypertide_distributed::{FragmentCodec, PLAN_VERSION};
use hypertide_proto::{
    error::{Code, RpcError},
    wire::query::ExecuteRequest,
};

use super::cluster::Cluster;

fn text() -> SchemaRef {
    Arc::new(Schema::new(vec![Field::new("line", DataType::Utf8, true)]))
}

/// Returns a plan that reads a local file.
fn reading(source: Arc<dyn FileSource>, path: &Path) -> Arc<dyn ExecutionPlan> {
    let bytes = path.metadata().expect("it exists").len();
    let file = PartitionedFile::new(path.to_str().expect("it is text"), bytes);
    let config = FileScanConfigBuilder::new(ObjectStoreUrl::local_filesystem(), source);
    DataSourceExec::from_data_source(config.with_file(file).build())
}

/// Returns a plan that writes a local file.
fn writing(path: &Path) -> Arc<dyn ExecutionPlan> {
    let path = path.to_str().expect("it is text");
    let config = FileSinkConfig {
        original_url: path.to_owned(),
        object_store_url: ObjectStoreUrl::local_filesystem(),
        file_group: FileGroup::default(),
        table_paths: vec![ListingTableUrl::parse(path).expect("it is a path")],
        output_schema: text(),
        table_partition_cols: Vec::new(),
        insert_op: InsertOp::Append,
        keep_partition_by_columns: false,
        file_extension: "csv".to_owned(),
        file_output_mode: FileOutputMode::SingleFile,
    };
    let options = CsvWriterOptions::new(
        arrow::csv::WriterBuilder::new(),
        CompressionTypeVariant::UNCOMPRESSED,
    );
    let sink = Arc::new(CsvSink::new(config, options));
    Arc::new(DataSinkExec::new(Arc::new(EmptyExec::new(text())), sink, None))
}

/// Sends a plan to the data node and returns its refusal, or the number of messages of its answer.
async fn send(cluster: &Cluster, plan: Arc<dyn ExecutionPlan>) -> Result<usize, RpcError> {
    let catalog = &cluster.engine.catalog;
    let image = catalog.image();
    let node = image.catalog.data_nodes().next().expect("there is one");
    let request = ExecuteRequest {
        cluster: catalog.cluster().expect("it has joined").0.to_vec().into(),
        plan_version: PLAN_VERSION,
        plan: physical_plan_to_bytes_with_extension_codec(plan, &FragmentCodec)
            .expect("it is encoded"),
        deadline_ms: 30_000,
        ..ExecuteRequest::default()
    };
    let mut client = cluster.engine.channels.fragments(&node.rpc).expect("an address");
    let mut answer = client.execute(request).await?.into_inner();
    let mut messages = 0;
    while answer.message().await?.is_some() {
        messages += 1;
    }
    Ok(messages)
}

#[tokio::test(flavor = "multi_thread")]
async fn data_nodes_refuse_plans_that_read_or_write_files() {
    let cluster = Cluster::start(1).await;
    let dir = tempfile::tempdir().expect("a directory");
    let (secret, made) = (dir.path().join("secret.csv"), dir.path().join("made.csv"));
    std::fs::write(&secret, "line\nsecret\n").expect("it is written");
    let plans = [
        reading(Arc::new(CsvSource::new(text())), &secret),
        reading(Arc::new(ArrowSource::new_file_source(text())), &secret),
        writing(&made),
        Arc::new(EmptyExec::new(text())),
    ];
    for plan in plans {
        let name = plan.name().to_owned();
        let answer = send(&cluster, plan).await;
        assert_eq!(answer.map_err(|error| error.code), Err(Code::Invalid), "{name}");
    }
    assert!(!made.exists());
}

#[test]
fn plans_find_no_local_files() {
    let runtime = hypertide_planner::context::runtime_env(1 << 20, None).expect("it is made");
    assert!(runtime.object_store(ObjectStoreUrl::local_filesystem()).is_err());
}

#[test]
fn the_plan_version_follows_datafusion() {
    let major = datafusion::DATAFUSION_VERSION.split('.').next().expect("a number");
    assert_eq!((PLAN_VERSION / 100).to_string(), major);
}
