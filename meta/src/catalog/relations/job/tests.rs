//! Tests of schedules, retries and the history of jobs.

use hypertide_proto::{ids::Csn, version::ClusterVersion};

use super::*;
use crate::catalog::{Changes, Command};

const ID: JobId = JobId(FIRST);
const POLICY: Policy = Policy::Retention { drop_after: Span { months: 1, days: 0, micros: 0 } };

/// Returns a catalog with a job that starts at 100, 1100, 2100 and so on.
fn catalog_with(changes: &[JobChange]) -> Catalog {
    let mut job = Job {
        table: Some(TableId(1)),
        policy: Some(POLICY),
        ..Job::new(ID, "ann", Schedule::new(1000, Some(100)), 0)
    };
    changes.iter().for_each(|change| job.apply_change(change));
    Catalog { jobs: imbl::OrdMap::unit(ID, job), ..Catalog::default() }
}

fn finish(catalog: &mut Catalog, at_ms: u64, report: &RunReport) -> Job {
    let changes = Changes::default();
    let mut step = Step { csn: Csn(at_ms), at_ms, clock_ms: at_ms, wall_ms: at_ms, changes };
    catalog.finish_job(ID, report, &mut step).unwrap();
    catalog.job(ID).unwrap().clone()
}

fn success(due_ms: u64) -> RunReport {
    RunReport { due_ms: Some(due_ms), ..RunReport::default() }
}

fn failure(due_ms: u64) -> RunReport {
    RunReport { error: Some(RunError::new("57014", "late")), ..success(due_ms) }
}

#[test]
fn a_start_is_served_once_and_never_early_or_while_paused() {
    let mut catalog = catalog_with(&[]);
    assert_eq!(finish(&mut catalog, 99, &success(100)).runs, (0, 0));
    assert_eq!(finish(&mut catalog, 150, &success(100)).runs, (1, 0));
    assert_eq!(finish(&mut catalog, 5000, &failure(100)).runs, (1, 0));
    let mut paused = catalog_with(&[JobChange::Paused(true)]);
    assert_eq!(finish(&mut paused, 150, &success(100)).runs, (0, 0));
    assert_eq!(finish(&mut paused, 150, &RunReport::default()).runs, (1, 0));
}

#[test]
fn the_next_start_is_fixed_or_drifts_or_comes_with_the_report() {
    let next =
        |changes: &[JobChange], report| finish(&mut catalog_with(changes), 2150, &report).next_ms;
    assert_eq!(next(&[JobChange::NextStart(7)], success(7)), 3100);
    assert_eq!(next(&[JobChange::Drifting(true)], success(100)), 3150);
    assert_eq!(next(&[], RunReport { calendar_next_ms: Some(4321), ..success(100) }), 4321);
    assert_eq!(next(&[], failure(100)), 3100);
}

#[test]
fn failed_retries_in_a_row_pause_a_job() {
    let mut catalog = catalog_with(&[JobChange::RetryPeriod(10), JobChange::MaxRetries(Some(1))]);
    assert_eq!(finish(&mut catalog, 100, &failure(100)).next_ms, 110);
    assert_eq!(finish(&mut catalog, 110, &success(110)).next_ms, 1100);
    assert!(!finish(&mut catalog, 1100, &failure(1100)).schedule.options.is_paused);
    assert!(finish(&mut catalog, 1110, &failure(1110)).schedule.options.is_paused);
}

#[test]
fn the_history_is_bounded_and_keeps_failures() {
    let mut catalog = catalog_with(&[]);
    finish(&mut catalog, 100, &failure(100));
    for at_ms in 101..200 {
        finish(&mut catalog, at_ms, &RunReport::default());
    }
    let ends = catalog.job(ID).unwrap().history.runs.iter().map(|run| run.finished_ms);
    assert!(ends.eq([100].into_iter().chain(184..200)));
}

#[test]
fn a_rebuilt_job_keeps_a_start_that_a_user_chose() {
    let mut catalog = catalog_with(&[JobChange::NextStart(90_000)]);
    let copy = finish(&mut catalog, 100, &RunReport::default()).of_definitions();
    assert!(copy.history.is_empty());
    catalog.jobs.insert(ID, copy);
    catalog.start_jobs_after(5000);
    assert_eq!(catalog.job(ID).unwrap().next_ms, 90_000);
}

#[test]
fn windows_of_refresh_policies_may_adjoin() {
    let days = |days| Some(Span { days, ..Span::default() });
    let window = |start_offset, end_offset| Policy::Refresh {
        start_offset,
        end_offset,
        buckets_per_batch: None,
        max_batches_per_execution: None,
        refresh_newest_first: None,
    };
    assert!(!window(None, days(7)).conflicts_with(window(days(7), None)));
    assert!(window(None, days(7)).conflicts_with(window(days(8), days(1))));
    assert!(!window(None, None).conflicts_with(POLICY));
}

#[test]
fn options_need_their_cluster_version() {
    let since = |changes: &[JobChange]| {
        let Job { table, owner, policy, schedule, .. } =
            catalog_with(changes).job(ID).unwrap().clone();
        Command::AddJob {
            table: table.unwrap(),
            owner,
            policy: policy.unwrap(),
            schedule,
            if_not_exists: false,
        }
        .properties()
        .since
    };
    assert_eq!(since(&[]), ClusterVersion::UNVERSIONED);
    let by_creation = Policy::RetentionByCreation { created_before: Span::default() };
    for change in [JobChange::Timezone("UTC".to_owned()), JobChange::Policy(by_creation)] {
        assert_eq!(since(&[change]), ClusterVersion::TIMESCALE_API);
    }
    let stored = serde_json::to_string(catalog_with(&[]).job(ID).unwrap()).unwrap();
    assert!(!stored.contains("options") && !stored.contains("history"), "{stored}");
}

/// Returns a catalog with a user's job on the same schedule.
fn catalog_with_call() -> Catalog {
    let call = JobCall { routine: TableId(1), config: None, check: None };
    let job = Job {
        call: Some(Box::new(call)),
        ..Job::new(ID, "ann", Schedule::new(1000, Some(100)), 0)
    };
    Catalog { jobs: imbl::OrdMap::unit(ID, job), ..Catalog::default() }
}

/// Returns true if the claim, whose ticket is its time, is granted.
fn claim(catalog: &mut Catalog, at_ms: u64) -> bool {
    let mut step = Step { csn: Csn(at_ms), at_ms, ..catalog.local_step() };
    matches!(catalog.claim_job(ID, &mut step), Ok(Outcome::Job(_, true)))
}

fn lost(ticket: u64) -> RunReport {
    RunReport {
        ticket: Some(Csn(ticket)),
        error: Some(RunError::new(RunError::LOST, "lost")),
        ..RunReport::default()
    }
}

#[test]
fn a_lost_run_is_fenced_and_repeated_only_if_it_has_not_committed() {
    let mut catalog = catalog_with_call();
    assert_eq!([99, 110, 120].map(|at_ms| claim(&mut catalog, at_ms)), [false, true, false]);
    assert_eq!(finish(&mut catalog, 200, &lost(110)).next_ms, 100);
    assert!(claim(&mut catalog, 210));
    assert_eq!(catalog.check_job_claim(ID, Csn(110)), Err(Reject::LockLost));
    assert_eq!(
        finish(&mut catalog, 220, &lost(110)).runs,
        (1, 1),
        "a late report counts for nothing"
    );
    assert_eq!(catalog.check_job_claim(ID, Csn(210)), Ok(()));
    catalog.note_job_commit(ID, &mut catalog.local_step());
    assert_eq!(finish(&mut catalog, 300, &lost(210)).next_ms, 1100);
}

#[test]
fn a_job_whose_runs_keep_getting_lost_waits() {
    let mut catalog = catalog_with_call();
    let starts = [110, 120, 130, 140].map(|at_ms| {
        assert!(claim(&mut catalog, at_ms));
        finish(&mut catalog, at_ms + 1, &lost(at_ms)).next_ms
    });
    assert_eq!(starts, [100, 100, 100, 1100]);
}
