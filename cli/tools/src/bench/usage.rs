//! Processor time and memory of this process and of the nodes of a local cluster during a load, from `/proc`.

use std::{fmt, path::Path};

use comfy_table::{Table, presets::NOTHING};
use hypertide_client::endpoints::Endpoints;
use hypertide_proto::process_usage::{cpu_seconds, peak_bytes};

const BYTES_PER_MIB: f64 = 1024.0 * 1024.0;

/// A measured process.
#[derive(Debug)]
struct Process {
    name: String,
    pid: u32,
    /// Processor time in seconds at the start of the load.
    before: f64,
}

/// The processes that take part in a load, with their state at its start.
#[derive(Debug)]
pub(crate) struct Watch {
    processes: Vec<Process>,
}

/// Resource usage of a process.
#[derive(Debug)]
struct Spent {
    name: String,
    seconds: f64,
    peak_mib: f64,
}

/// Resource usage of all processes for a number of rows.
#[derive(Debug)]
pub(crate) struct Usage {
    spent: Vec<Spent>,
    million_rows: f64,
}

impl Watch {
    /// Starts to measure this process, and the nodes of the local cluster in `dir` if one is given.
    pub(crate) fn start(dir: Option<&Path>) -> anyhow::Result<Self> {
        let nodes = dir.map(Endpoints::read).transpose()?.flatten().unwrap_or_default().nodes;
        let mut named = vec![("client".to_owned(), std::process::id())];
        for node in nodes {
            // All nodes of `hypertide dev` run in one process.
            match named.iter_mut().find(|(_, pid)| *pid == node.pid) {
                Some((name, _)) => *name = format!("{name}+{}", node.name),
                None => named.push((node.name, node.pid)),
            }
        }
        let process = |(name, pid)| Some(Process { name, pid, before: cpu_seconds(pid)? });
        Ok(Self { processes: named.into_iter().filter_map(process).collect() })
    }

    /// Returns the resource usage of each process since the start, without processes that have ended.
    pub(crate) fn finish(self, rows: u64) -> Usage {
        let spent = self.processes.into_iter().filter_map(|Process { name, pid, before }| {
            Some(Spent { name, seconds: cpu_seconds(pid)? - before, peak_mib: peak_mib(pid)? })
        });
        #[expect(clippy::cast_precision_loss, reason = "it is for people to read")]
        let million_rows = (rows as f64 / 1e6).max(f64::MIN_POSITIVE);
        Usage { spent: spent.collect(), million_rows }
    }
}

impl Usage {
    /// Returns the processor time of all processes in seconds.
    pub(crate) fn seconds(&self) -> f64 {
        self.spent.iter().map(|spent| spent.seconds).sum()
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut table = Table::new();
        table.load_style(NOTHING);
        table.set_header(["process", "cpu s", "cpu s per million rows", "peak rss MiB"]);
        let all = self.seconds();
        for Spent { name, seconds, peak_mib } in &self.spent {
            let cells = [
                name.clone(),
                format!("{seconds:.2}"),
                format!("{:.3}", seconds / self.million_rows),
                format!("{peak_mib:.0}"),
            ];
            table.add_row(cells);
        }
        let each = format!("{:.3}", all / self.million_rows);
        table.add_row(["all".to_owned(), format!("{all:.2}"), each, String::new()]);
        write!(f, "{table}")
    }
}

/// Returns the peak memory of a process.
fn peak_mib(pid: u32) -> Option<f64> {
    Some(peak_bytes(pid)? as f64 / BYTES_PER_MIB)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn this_process_is_watched() {
        let watch = Watch::start(None).expect("there is no cluster to read of");
        let usage = watch.finish(1_000_000).to_string();
        assert!(usage.contains("client") && usage.contains("all"), "{usage}");
    }
}
