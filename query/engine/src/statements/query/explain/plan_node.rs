//! The tree that EXPLAIN shows, as text and as a document in PostgreSQL's layout.

use hypertide_distributed::RemoteFragmentExec;
use serde_json::{Map, Value, json};

/// A step of a plan.
#[derive(Debug, Default)]
pub(super) struct PlanNode {
    pub(super) kind: String,
    pub(super) table: Option<String>,
    /// Labels with a text, a number or a list of texts.
    pub(super) properties: Vec<(&'static str, Value)>,
    pub(super) chunks: Option<ChunkReads>,
    pub(super) estimated_rows: Option<u64>,
    pub(super) rows: Option<u64>,
    pub(super) time_ms: Option<f64>,
    pub(super) inputs: Vec<PlanNode>,
}

/// The chunks of a fragment, and the data nodes that read them.
#[derive(Debug, Default)]
pub(super) struct ChunkReads {
    pub(super) excluded: usize,
    pub(super) nodes: Vec<DataNodeWork>,
}

/// The share of one data node in a fragment.
#[derive(Debug)]
pub(super) struct DataNodeWork {
    name: String,
    chunks: usize,
    /// The measured figures, in words and as keys of a document.
    summary: String,
    figures: Vec<(&'static str, Value)>,
}

/// The figures that a plan shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ShownFigures {
    None,
    Rows,
    RowsAndTimes,
}

impl PlanNode {
    pub(super) fn new(kind: impl Into<String>) -> Self {
        Self { kind: kind.into(), ..Self::default() }
    }

    /// Adds a property, if there is a value.
    pub(super) fn with_text(mut self, label: &'static str, text: Option<impl ToString>) -> Self {
        self.properties.extend(text.map(|text| (label, text.to_string().into())));
        self
    }

    /// Adds a property, unless the list is empty.
    pub(super) fn with_list(mut self, label: &'static str, list: &[impl ToString]) -> Self {
        if !list.is_empty() {
            self.properties.push((label, list.iter().map(ToString::to_string).collect()));
        }
        self
    }

    /// Appends the lines of the node and its inputs. `lead` comes before its title.
    pub(super) fn write_lines(&self, lead: &str, lines: &mut Vec<String>) {
        let mut title = format!("{lead}{}", self.kind);
        title.extend(self.table.iter().map(|table| format!(" on {table}")));
        title.extend(self.chunks.iter().map(|chunks| format!(": {}", chunks.summarize())));
        title.extend(self.estimated_rows.map(|rows| format!("  (estimate={rows})")));
        let rows = self.rows.map(|rows| format!("rows={rows}"));
        let time = self.time_ms.map(|time| format!("time={time:.3} ms"));
        let figures: Vec<String> = rows.into_iter().chain(time).collect();
        title.extend((!figures.is_empty()).then(|| format!("  ({})", figures.join(" "))));
        lines.push(title);
        let indent = " ".repeat(lead.len() + 2);
        lines.extend(self.details().iter().map(|line| format!("{indent}{line}")));
        self.inputs.iter().for_each(|input| input.write_lines(&format!("{indent}->  "), lines));
    }

    fn details(&self) -> Vec<String> {
        let own = self.properties.iter().map(|(label, value)| format!("{label}: {}", plain(value)));
        let nodes = self.chunks.iter().flat_map(|chunks| &chunks.nodes);
        own.chain(
            nodes.map(|node| {
                format!("Data Node {}: chunks={}{}", node.name, node.chunks, node.summary)
            }),
        )
        .collect()
    }

    pub(super) fn to_document(&self) -> Value {
        let mut fields = self.properties.clone();
        fields.extend([
            ("Node Type", json!(self.kind)),
            ("Details", self.details().join("; ").into()),
        ]);
        fields.extend(self.table.iter().map(|table| ("Relation Name", json!(table))));
        fields.extend(self.estimated_rows.map(|rows| ("Plan Rows", json!(rows))));
        fields.extend(self.rows.map(|rows| ("Actual Rows", json!(rows))));
        fields.extend(self.rows.map(|_| ("Actual Loops", json!(1))));
        fields.extend(self.time_ms.map(|time| ("Actual Time", json!(time))));
        if let Some(chunks) = &self.chunks {
            fields.push(("Chunks Read", json!(chunks.count())));
            fields.push(("Chunks Excluded", json!(chunks.excluded)));
            fields
                .push(("Data Nodes", chunks.nodes.iter().map(DataNodeWork::to_document).collect()));
        }
        if !self.inputs.is_empty() {
            fields.push(("Plans", self.inputs.iter().map(Self::to_document).collect()));
        }
        to_object(fields)
    }
}

impl ChunkReads {
    fn count(&self) -> usize {
        self.nodes.iter().map(|node| node.chunks).sum()
    }

    fn summarize(&self) -> String {
        let names: Vec<&str> = self.nodes.iter().map(|node| node.name.as_str()).collect();
        let chunks = format!("chunks read={} excluded={}", self.count(), self.excluded);
        if names.is_empty() { chunks } else { format!("nodes=[{}], {chunks}", names.join(", ")) }
    }
}

impl DataNodeWork {
    pub(super) fn list(remote: &RemoteFragmentExec, shown: ShownFigures) -> Vec<Self> {
        let mut all = Vec::new();
        for (partition, fragment) in remote.fragments().iter().enumerate() {
            let mut work = Self {
                name: remote.node_name(fragment.node).to_owned(),
                chunks: fragment.chunks.len(),
                summary: String::new(),
                figures: Vec::new(),
            };
            if shown != ShownFigures::None {
                work.add_report(remote, partition, shown);
            }
            all.push(work);
        }
        all
    }

    fn add_report(&mut self, remote: &RemoteFragmentExec, partition: usize, shown: ShownFigures) {
        let Some(report) = remote.report(partition) else {
            return self.add("Not Needed", true, " (not needed)");
        };
        match &report.node {
            Some(node) => self.add("Actual Rows", node.rows, &format!(" rows={}", node.rows)),
            None => self.add("Stopped Early", true, " (stopped early)"),
        }
        if shown == ShownFigures::RowsAndTimes {
            let time = report.elapsed_us as f64 / 1e3;
            self.add("Actual Time", time, &format!(" time={time:.3} ms"));
        }
        self.add("Bytes Sent", report.bytes, &format!(", bytes sent={}", report.bytes));
        let Some(node) = report.node else { return };
        self.add("Bytes Read", node.bytes_read, &format!(" read={}", node.bytes_read));
        let mut lead = ", skipped";
        for (key, unit, count) in [
            ("Chunks Skipped", "chunks", node.chunks_skipped),
            ("Segments Skipped", "segments", node.segments_skipped),
            ("Blocks Skipped", "blocks", node.blocks_skipped),
        ] {
            match count {
                0 => self.add(key, count, ""),
                _ => self.add(key, count, &format!("{} {unit}={count}", std::mem::take(&mut lead))),
            }
        }
    }

    fn add(&mut self, key: &'static str, value: impl Into<Value>, words: &str) {
        self.figures.push((key, value.into()));
        self.summary.push_str(words);
    }

    fn to_document(&self) -> Value {
        let own = vec![("Name", json!(self.name)), ("Chunks", json!(self.chunks))];
        to_object([own, self.figures.clone()].concat())
    }
}

fn to_object(fields: Vec<(&str, Value)>) -> Value {
    fields.into_iter().map(|(key, value)| (key.to_owned(), value)).collect::<Map<_, _>>().into()
}

fn plain(value: &Value) -> String {
    match value {
        Value::String(text) => text.clone(),
        Value::Array(list) => list.iter().map(plain).collect::<Vec<_>>().join(", "),
        other => other.to_string(),
    }
}
