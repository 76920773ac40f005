//! Summary of a run as a Markdown table, stored as `summary.txt`. `docs/internals/fault-testing.md` shows one.

use crate::{
    checker::evidence::Evidence,
    results::{OpCount, Outages, Results},
};

/// Returns the table.
pub(crate) fn table(evidence: &Evidence, results: &Results) -> String {
    let config = &evidence.config;
    let effective: u64 = results.faults.values().map(|count| count.effective).sum();
    let kinds = results.faults.values().filter(|count| count.effective > 0).count();
    let OpCount { ok, fail, info } = results.operations;
    let cancelled = evidence.ops.iter().filter(|op| op.cancelled && op.state == "57014").count();
    let memory_kib = evidence.usage.iter().map(|usage| usage.rss_kib).fold(0, u64::max);
    let rows = [
        ("Seed", config.seed.to_string()),
        ("Network", results.network.clone()),
        ("Factor for time limits", config.slack.to_string()),
        ("Time under faults", format!("{} s", evidence.closing.healed_us / 1_000_000)),
        ("Faults with a proven effect", format!("{effective} of {}", evidence.faults.len())),
        ("Kinds of faults with an effect", format!("{kinds} of {}", config.faults.len())),
        ("Operations: acknowledged, failed, unknown", format!("{ok}, {fail}, {info}")),
        ("Operations ended by a random cancel", cancelled.to_string()),
        ("Pause of writes: median, longest", format_pauses(results.write_outages)),
        ("Pause of reads: median, longest", format_pauses(results.read_outages)),
        ("Most memory of a node", format!("{} MiB", memory_kib / 1024)),
        ("Facts checked", results.checked.values().sum::<u64>().to_string()),
        ("Violations", results.violation_counts.values().sum::<u64>().to_string()),
    ];
    let rows = rows.map(|(name, value)| format!("| {name} | {value} |\n"));
    format!("| Measure | Result |\n|---|---|\n{}", rows.concat())
}

fn format_pauses(outages: Outages) -> String {
    [outages.median_ms, outages.max_ms].map(|ms| format!("{:.1} s", ms as f64 / 1000.0)).join(", ")
}
