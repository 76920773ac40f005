//! Memory and processor time of a process, from `/proc`. All are `None` on a system without it.

use std::{fmt::Display, fs};

/// Unit of times in `/proc/PID/stat`: a hundredth of a second on all architectures of Linux.
const TICKS_PER_SECOND: f64 = 100.0;

/// Returns the resident memory of this process.
#[must_use]
pub fn resident_bytes() -> Option<u64> {
    read_size("self", "VmRSS:")
}

/// Returns the greatest resident memory that a process has had.
#[must_use]
pub fn peak_bytes(pid: u32) -> Option<u64> {
    read_size(pid, "VmHWM:")
}

/// Returns the processor time of all threads of a process, including those that have ended.
#[must_use]
pub fn cpu_seconds(pid: u32) -> Option<f64> {
    parse_cpu_seconds(&fs::read_to_string(format!("/proc/{pid}/stat")).ok()?)
}

fn parse_cpu_seconds(stat: &str) -> Option<f64> {
    // The second field is the command in parentheses, which may hold anything.
    let (_, fields) = stat.rsplit_once(')')?;
    let mut fields = fields.split_ascii_whitespace().skip(11);
    let user: f64 = fields.next()?.parse().ok()?;
    let system: f64 = fields.next()?.parse().ok()?;
    Some((user + system) / TICKS_PER_SECOND)
}

fn read_size(process: impl Display, label: &str) -> Option<u64> {
    let status = fs::read_to_string(format!("/proc/{process}/status")).ok()?;
    let line = status.lines().find_map(|line| line.strip_prefix(label))?;
    let kib: u64 = line.split_ascii_whitespace().next()?.parse().ok()?;
    Some(kib << 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn processor_time_is_found_behind_any_name() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 4194304 100 0 0 0 250 50 0 0 20 0 1 0 5 6 7";
        assert_eq!(parse_cpu_seconds(stat), Some(3.0));
        assert_eq!(parse_cpu_seconds("7 (a) S 1"), None);
    }
}
