//! Length, seed and findings of a run of random statements.
//!
//! As a test, a fixed number of statements runs from a fixed seed. `scripts/fuzz.sh` runs more, by these variables:
//!
//! - `HYPERTIDE_FUZZ_STATEMENTS` is the number of statements, or `HYPERTIDE_FUZZ_SECONDS` the duration.
//! - `HYPERTIDE_FUZZ_SEED` is the seed.

use std::{
    env,
    time::{Duration, Instant},
};

/// Time between two messages about the progress.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(10);

/// Progress of a run.
pub(crate) struct Progress {
    pub(crate) seed: u64,
    statements_max: u64,
    duration_max: Duration,
    begin: Instant,
    /// Time of the last message.
    shown: Instant,
    statements: u64,
    refused: u64,
    findings: u64,
}

impl Progress {
    /// Starts a run of this many statements, unless the environment asks for another length.
    pub(crate) fn start(statements: u64) -> Self {
        let setting = |name| env::var(name).ok().map(|text| text.parse().expect("it is a number"));
        let duration = setting("HYPERTIDE_FUZZ_SECONDS").map(Duration::from_secs);
        let statements = if duration.is_some() { u64::MAX } else { statements };
        Self {
            seed: setting("HYPERTIDE_FUZZ_SEED").unwrap_or(1),
            statements_max: setting("HYPERTIDE_FUZZ_STATEMENTS").unwrap_or(statements),
            duration_max: duration.unwrap_or(Duration::MAX),
            begin: Instant::now(),
            shown: Instant::now(),
            statements: 0,
            refused: 0,
            findings: 0,
        }
    }

    /// Returns true if the run must go on.
    pub(crate) fn wants_more(&self) -> bool {
        self.statements < self.statements_max && self.begin.elapsed() < self.duration_max
    }

    /// Counts a statement that was answered or refused.
    pub(crate) fn count(&mut self, refused: bool) {
        self.statements += 1;
        self.refused += u64::from(refused);
        if self.shown.elapsed() >= PROGRESS_INTERVAL {
            self.show();
        }
    }

    /// Prints a finding at once.
    pub(crate) fn report(&mut self, statement: &str, finding: &str) {
        self.findings += 1;
        eprintln!("FINDING {statement}\n{finding}\n");
    }

    /// Fails if there were findings, or if no statement was answered.
    pub(crate) fn finish(mut self) {
        self.show();
        assert_eq!(self.findings, 0, "the findings are printed above; the seed was {}", self.seed);
        assert!(self.refused < self.statements, "all statements were refused");
    }

    fn show(&mut self) {
        self.shown = Instant::now();
        let Self { statements, refused, findings, .. } = self;
        let seconds = self.begin.elapsed().as_secs();
        eprintln!("{statements} statements in {seconds} s, {refused} refused, {findings} findings");
    }
}
