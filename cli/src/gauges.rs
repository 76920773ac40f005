//! Gauges and counters for the state of a node, updated for each request to `/metrics`. Statements and fragments are
//! counted where they run.

use std::{
    path::Path,
    time::{Duration, SystemTime},
};

use hypertide_meta::{CatalogWriter, MetaNode};
use hypertide_proto::{process_usage, tls::Identity, version::ClusterVersion};
use hypertide_storage::{ChunkReport, DataNode};
use metrics::{counter, describe_counter, describe_gauge, gauge};
use metrics_exporter_prometheus::PrometheusBuilder;

/// Names and descriptions of the gauges.
const GAUGES: [(&str, &str); 32] = [
    ("process_resident_memory_bytes", "Resident memory of the process"),
    (
        "hypertide_last_backup_timestamp_seconds",
        "Unix time at which the last backup of the whole cluster ended; 0 without one",
    ),
    ("hypertide_program_version", "Newest cluster version that the program of this node supports"),
    ("hypertide_cluster_version", "Cluster version in the catalog"),
    ("hypertide_catalog_differs", "1 if the catalog of another access node differs from this one"),
    ("hypertide_raft_leader", "1 if this access node is the Raft leader"),
    ("hypertide_raft_term", "Raft term"),
    ("hypertide_catalog_applied_index", "Index of the last Raft log entry applied to the catalog"),
    ("hypertide_chunks_total", "Chunks in the catalog"),
    (
        "hypertide_chunks_under_replicated",
        "Chunks with fewer in-sync replicas than the replication factor",
    ),
    ("hypertide_chunks_unavailable", "Chunks without a readable replica"),
    (
        "hypertide_chunks_zone_violations",
        "Chunks with several replicas in one zone, although another zone could take one",
    ),
    ("hypertide_chunks_joining", "Chunks with a replica that is joining"),
    ("hypertide_chunks_cold", "Chunks whose rows have moved to the archive"),
    ("hypertide_archive_lag_seconds", "Age of the newest restorable moment; 0 without an archive"),
    ("hypertide_archive_round_seconds", "Time between two rounds of the archive; 0 without one"),
    (
        "hypertide_archive_failing",
        "1 if the last round of the archive or its last work on a chunk failed",
    ),
    ("hypertide_serving", "1 if the data node is ready to serve"),
    ("hypertide_replicas", "Chunk replicas on this data node"),
    ("hypertide_replicas_damaged", "Chunk replicas with corrupted data"),
    ("hypertide_failed_tasks", "Background tasks on chunks whose last attempt failed"),
    ("hypertide_rows", "Committed rows"),
    ("hypertide_rows_in_memory", "Committed rows that are not flushed to a segment yet"),
    ("hypertide_segment_bytes", "Size of all segments"),
    ("hypertide_memory_rows_bytes", "Memory used by rows that are not flushed to a segment yet"),
    ("hypertide_cache_bytes", "Memory used by cached segment blocks"),
    ("hypertide_index_bytes", "Memory used by the indexes of ordinary tables"),
    ("hypertide_disk_free_bytes", "Free disk space"),
    ("hypertide_open_files", "Open chunk files"),
    (
        "hypertide_pending_transactions",
        "Prepared transactions that are neither committed nor aborted yet",
    ),
    ("hypertide_pending_oldest_seconds", "Age of the oldest prepared transaction"),
    (
        "hypertide_certificate_expiry_seconds",
        "Time until the node's certificate or that of its CA expires; negative afterwards",
    ),
];
const COUNTERS: [(&str, &str); 7] = [
    ("hypertide_archive_reads_total", "Requests to the archive for rows of cold chunks"),
    ("hypertide_cache_hits_total", "Segment blocks found in the cache"),
    ("hypertide_cache_misses_total", "Segment blocks read from disk"),
    ("hypertide_integrity_faults_total", "Corruptions found by checks and by the scrub"),
    ("hypertide_integrity_damaged_reads_total", "Reads and writes that found corrupted data"),
    ("hypertide_scrubbed_files_total", "Files verified by the scrub"),
    ("hypertide_scrubbed_bytes_total", "Bytes verified by the scrub"),
];

const CPU_SECONDS: &str = "process_cpu_seconds_total";
const CPU_MEANING: &str = "Processor time of the process, in user and system mode";

/// Registers the descriptions of all gauges and counters.
pub(crate) fn describe() {
    describe_counter!(CPU_SECONDS, CPU_MEANING);
    for (name, meaning) in GAUGES {
        describe_gauge!(name, meaning);
    }
    describe_gauge!(
        "hypertide_table_unreplicated",
        "1 for each of the first 100 tables that the failure of one data node would break"
    );
    for (name, meaning) in COUNTERS {
        describe_counter!(name, meaning);
    }
}

/// Updates the memory of the process, and returns the lines for its processor time: the recorder's counters have no fractions.
pub(crate) fn render_process() -> String {
    if let Some(bytes) = process_usage::resident_bytes() {
        gauge!("process_resident_memory_bytes").set(bytes as f64);
    }
    let Some(seconds) = process_usage::cpu_seconds(std::process::id()) else {
        return String::new();
    };
    format!(
        "# HELP {CPU_SECONDS} {CPU_MEANING}\n# TYPE {CPU_SECONDS} counter\n{CPU_SECONDS} {seconds}\n"
    )
}

/// Updates the gauges of an access node; it has none while it belongs to no Raft group.
pub(crate) fn of_access(name: &str, node: &MetaNode) {
    let set = |gauge: &'static str, value: f64| gauge!(gauge, "node" => name.to_owned()).set(value);
    hypertide_query::register_statement_outcomes();
    let Some(place) = node.place() else { return };
    set("hypertide_raft_leader", f64::from(u8::from(place.leads)));
    set("hypertide_raft_term", place.term as f64);
    set("hypertide_catalog_applied_index", place.applied as f64);
    set("hypertide_program_version", f64::from(ClusterVersion::CURRENT.0));
    set("hypertide_cluster_version", f64::from(node.image().catalog.cluster_version().0));
    set("hypertide_catalog_differs", f64::from(u8::from(place.catalog_differs)));
    let chunks = node.image().catalog.standings(|_| false);
    set("hypertide_chunks_total", chunks.total as f64);
    set("hypertide_chunks_zone_violations", chunks.crowded as f64);
    set("hypertide_chunks_under_replicated", chunks.under_replicated as f64);
    set("hypertide_chunks_unavailable", chunks.unavailable as f64);
    set("hypertide_chunks_joining", chunks.joining as f64);
    let image = node.image();
    let backup_ms = image.catalog.last_backup_ms().unwrap_or(0);
    set("hypertide_last_backup_timestamp_seconds", backup_ms as f64 / 1000.0);
    let archive = image.catalog.archive();
    set("hypertide_chunks_cold", image.catalog.cold_chunk_count() as f64);
    set("hypertide_archive_lag_seconds", image.archive_lag().unwrap_or_default().as_secs_f64());
    set(
        "hypertide_archive_round_seconds",
        archive.map_or(0.0, |own| own.settings.every_ms as f64 / 1000.0),
    );
    set("hypertide_archive_failing", archive.is_some_and(|own| own.last_error().is_some()).into());
}

/// Updates the gauge for the disk of an access node, which holds the Raft log and the rows of large transactions.
pub(crate) fn of_disk(name: &str, dir: &Path) {
    match nix::sys::statvfs::statvfs(dir) {
        Ok(disk) => gauge!("hypertide_disk_free_bytes", "node" => name.to_owned())
            .set(disk.blocks_available() as f64 * disk.fragment_size() as f64),
        Err(error) => tracing::warn!(%error, "cannot read the free space of the disk"),
    }
}

/// Returns the lines for the tables that one failure would break. They need a recorder of their own, because that of the
/// process would keep the name of a table for ever.
pub(crate) fn render_unreplicated_tables(name: &str, node: &MetaNode) -> String {
    let recorder = PrometheusBuilder::new().build_recorder();
    metrics::with_local_recorder(&recorder, || {
        describe();
        let (_, tables) = node.image().catalog.unreplicated_tables();
        for table in tables {
            gauge!("hypertide_table_unreplicated", "node" => name.to_owned(), "table" => table)
                .set(1.0);
        }
    });
    recorder.handle().render()
}

/// Updates the gauge for the certificate of a secured node.
pub(crate) fn of_certificate(name: &str, identity: Option<&Identity>) {
    let Some(identity) = identity else { return };
    let left = match identity.trusted_until().duration_since(SystemTime::now()) {
        Ok(left) => left.as_secs_f64(),
        Err(expired) => -expired.duration().as_secs_f64(),
    };
    gauge!("hypertide_certificate_expiry_seconds", "node" => name.to_owned()).set(left);
}

/// Updates the gauges of a data node, labelled with its name; does nothing while it belongs to no cluster.
pub(crate) fn of_data(node: &DataNode, identity: Option<&Identity>) {
    let Some(name) = node.membership().map(|membership| membership.name) else { return };
    of_certificate(&name, identity);
    let set = |gauge: &'static str, value: f64| gauge!(gauge, "node" => name.clone()).set(value);
    let count = |counter: &'static str, value: u64| {
        counter!(counter, "node" => name.clone()).absolute(value);
    };
    let store = node.store();
    set("hypertide_program_version", f64::from(ClusterVersion::CURRENT.0));
    set("hypertide_serving", f64::from(u8::from(node.serving())));
    let replicas = store.report(&[]);
    let sum = |of: fn(&ChunkReport) -> u64| replicas.iter().map(of).sum::<u64>() as f64;
    set("hypertide_replicas", replicas.len() as f64);
    set("hypertide_replicas_damaged", store.damaged().len() as f64);
    set("hypertide_failed_tasks", store.failed_tasks().len() as f64);
    set("hypertide_rows", sum(|replica| replica.rows));
    set("hypertide_rows_in_memory", sum(|replica| replica.recent_rows));
    set("hypertide_segment_bytes", sum(|replica| replica.segment_bytes));
    set("hypertide_memory_rows_bytes", store.memory_used() as f64);
    set("hypertide_open_files", store.open_files() as f64);
    // The node itself logs disk errors.
    if let Ok(free) = store.free_bytes() {
        set("hypertide_disk_free_bytes", free as f64);
    }
    let pending = store.pending(&[]);
    let oldest = pending.iter().map(|(_, age)| *age).max().unwrap_or(Duration::ZERO);
    set("hypertide_pending_transactions", pending.len() as f64);
    set("hypertide_pending_oldest_seconds", oldest.as_secs_f64());
    let cache = store.cache_stats();
    set("hypertide_cache_bytes", cache.bytes as f64);
    set("hypertide_index_bytes", store.index_bytes() as f64);
    count("hypertide_cache_hits_total", cache.hits);
    count("hypertide_archive_reads_total", store.cold_reads());
    count("hypertide_cache_misses_total", cache.misses);
    let integrity = store.integrity_stats();
    count("hypertide_integrity_faults_total", integrity.faults);
    count("hypertide_integrity_damaged_reads_total", integrity.damaged_reads);
    count("hypertide_scrubbed_files_total", integrity.scrubbed_files);
    count("hypertide_scrubbed_bytes_total", integrity.scrubbed_bytes);
}

#[cfg(test)]
mod tests {
    use std::{cell::RefCell, collections::BTreeMap, fs, path::Path};

    use metrics::{
        Counter, Gauge, Histogram, Key, KeyName, Metadata, Recorder, SharedString, Unit,
    };

    const MARK: &str = "<!-- Generated by cli/src/gauges.rs from here on. -->\n";

    /// Rows of a Markdown table by the names of the described metrics.
    #[derive(Default)]
    struct MetricTable(RefCell<BTreeMap<String, String>>);

    impl MetricTable {
        fn add_row(&self, name: &str, kind: &str, meaning: &str) {
            self.0
                .borrow_mut()
                .insert(name.to_owned(), format!("| `{name}` | {kind} | {meaning} |\n"));
        }
    }

    impl Recorder for MetricTable {
        fn describe_counter(&self, name: KeyName, _: Option<Unit>, meaning: SharedString) {
            self.add_row(name.as_str(), "counter", &meaning);
        }

        fn register_counter(&self, _: &Key, _: &Metadata<'_>) -> Counter {
            Counter::noop()
        }

        fn describe_gauge(&self, name: KeyName, _: Option<Unit>, meaning: SharedString) {
            self.add_row(name.as_str(), "gauge", &meaning);
        }

        fn register_gauge(&self, _: &Key, _: &Metadata<'_>) -> Gauge {
            Gauge::noop()
        }

        fn describe_histogram(&self, name: KeyName, _: Option<Unit>, meaning: SharedString) {
            self.add_row(name.as_str(), "histogram", &meaning);
        }

        fn register_histogram(&self, _: &Key, _: &Metadata<'_>) -> Histogram {
            Histogram::noop()
        }
    }

    #[test]
    fn the_document_lists_all_metrics() {
        let table = MetricTable::default();
        metrics::with_local_recorder(&table, || {
            super::describe();
            hypertide_query::describe_metrics();
        });
        let rows: String = table.0.into_inner().into_values().collect();
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("..").join("docs/sql/reference.md");
        let found = fs::read_to_string(&path).unwrap();
        let head = found.split_once(MARK).unwrap().0;
        let wanted = format!("{head}{MARK}\n| Metric | Type | Meaning |\n|---|---|---|\n{rows}");
        match std::env::var_os("UPDATE_GOLDENFILES") {
            Some(_) => fs::write(path, wanted).unwrap(),
            None => assert!(found == wanted, "{} is out of date", path.display()),
        }
    }
}
