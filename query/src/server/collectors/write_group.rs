//! Commits the requests that arrived during the last commit in one transaction.
//!
//! A first attempt assumes that all keys are new; later ones compare with the stored rows. If a table refuses a row, the requests run
//! alone, and then their halves, until only that point is left.

use std::{
    ops::Range,
    pin::pin,
    sync::Arc,
    time::{Duration, Instant},
};

use futures::future::{BoxFuture, join_all};
use hypertide_engine::Session;
use hypertide_ingest::{RefusedPoints, line_protocol::LineBatch, samples::SampleBatch};
use hypertide_meta::catalog::DatabaseId;
use hypertide_runtime::{Error, metrics};
use hypertide_sql::parser::set::SettingScope;
use hypertide_write::group_queues::{GroupTurn, GroupedCommit};
use tokio::{
    sync::{OwnedSemaphorePermit, oneshot},
    time::timeout,
};

use super::{
    CollectorEndpoints, SCHEMA,
    line_writer::write_lines,
    sample_writer::{name_point_at, write_samples},
    series_ids::SeriesCache,
    table_access::{WRITE_TIMEOUT, within_deadline},
};

/// Points from which a transaction takes no further request.
const GROUP_POINTS: usize = 65_536;
/// Time after which the next group starts beside a commit, and after which the members of one that waits for a lock run alone.
const TURN_TIMEOUT: Duration = Duration::from_secs(1);
/// Attempts while others write the same keys or define the same tables.
const ATTEMPTS_MAX: usize = 8;

#[derive(Debug)]
pub(super) enum DecodedPoints {
    /// With their text, if errors quote it.
    Lines(LineBatch, Vec<u8>),
    Samples(SampleBatch),
}

#[derive(Debug)]
pub(super) struct DecodedWrite {
    pub(super) points: DecodedPoints,
    pub(super) schema: String,
    /// True to store all points or none.
    pub(super) is_atomic: bool,
    pub(super) _share: OwnedSemaphorePermit,
}

/// Some points of a request: lines by their numbers, or its samples, histograms and exemplars in this order.
#[derive(Clone)]
pub(super) struct WritePart {
    pub(super) write: Arc<DecodedWrite>,
    pub(super) range: Range<usize>,
    pub(super) outcome: WriteOutcome,
    /// True if its lines are rolled back in any case.
    pub(super) is_trial: bool,
}

#[derive(Clone, Debug, Default)]
pub(super) struct WriteOutcome {
    /// Lines or samples, histograms, and exemplars, the repeated ones included.
    pub(super) stored: [u64; 3],
    pub(super) repeated: u64,
    pub(super) refused: RefusedPoints,
    /// True if a point is refused for lack of a right.
    pub(super) is_denied: bool,
}

#[derive(Debug)]
pub(super) struct QueuedWrite {
    write: Arc<DecodedWrite>,
    writer: GroupWriter,
    reply: oneshot::Sender<Result<WriteOutcome, Error>>,
}

#[derive(Debug)]
struct GroupWriter {
    session: Box<Session>,
    series: Arc<SeriesCache>,
}

/// Stores the valid points of a request.
pub(super) async fn write_in_group(
    endpoints: &CollectorEndpoints,
    role: String,
    session: Box<Session>,
    write: &Arc<DecodedWrite>,
) -> Result<WriteOutcome, Error> {
    let (DecodedPoints::Lines(LineBatch { refused, .. }, _)
    | DecodedPoints::Samples(SampleBatch { refused, .. })) = &write.points;
    let mut outcome = WriteOutcome { refused: refused.clone(), ..WriteOutcome::default() };
    let points = WritePart::whole(write).count_points();
    if !write.is_atomic || refused.count == 0 {
        let (reply, answer) = oneshot::channel();
        let key = (session.engine().scope().database, role, write.schema.clone());
        let writer = GroupWriter { session, series: Arc::clone(&endpoints.series) };
        if let Some((turn, own)) =
            endpoints.queues.join(key, QueuedWrite { write: Arc::clone(write), writer, reply })
        {
            endpoints.queues.runtime().spawn(QueuedWrite::commit_group(turn, vec![own]));
        }
        let answer = timeout(WRITE_TIMEOUT, answer).await.ok().and_then(Result::ok);
        let answer =
            answer.unwrap_or_else(|| Err(Error::of("08007", "the commit did not end in time")));
        outcome.add(answer.inspect_err(|error| {
            metrics::points_ingested(
                if error.state.0 == "42501" { "refused" } else { "doubtful" },
                points,
            )
        })?);
    }
    if write.is_atomic && outcome.refused.count > 0 {
        let refused = RefusedPoints { count: points + refused.count, ..outcome.refused };
        outcome = WriteOutcome { refused, ..WriteOutcome::default() };
    }
    metrics::points_ingested("written", outcome.stored.iter().sum::<u64>() - outcome.repeated);
    metrics::points_ingested("repeated", outcome.repeated);
    metrics::points_ingested("refused", outcome.refused.count);
    match outcome.is_denied && outcome.stored == [0; 3] {
        true => Err(Error::of("42501", outcome.refused.describe())),
        false => Ok(outcome),
    }
}

impl GroupedCommit for QueuedWrite {
    /// With the role and the schema.
    type Key = (DatabaseId, String, String);
    const TURNS_MAX: usize = 4;

    fn is_small(&self) -> bool {
        false
    }

    fn commit_group(
        turn: GroupTurn<Self>,
        members: Vec<Self>,
    ) -> impl Future<Output = ()> + Send + 'static {
        Box::pin(async move {
            let mut work = pin!(write_members(members));
            if timeout(TURN_TIMEOUT, &mut work).await.is_err() {
                drop(turn);
                work.await;
            }
        }) as BoxFuture<'static, ()>
    }
}

async fn write_members(members: Vec<QueuedWrite>) {
    let mut members = members.into_iter().peekable();
    while let Some(mut first) = members.find(|own| !own.reply.is_closed()) {
        let (mut others, mut points) = (Vec::new(), first.write.points.end());
        while let Some(next) = members
            .next_if(|own| points < GROUP_POINTS && !first.write.is_atomic && !own.write.is_atomic)
        {
            points += next.write.points.end();
            others.push(next);
        }
        let mut parts = Vec::from_iter(
            [&first].into_iter().chain(&others).map(|own| WritePart::whole(&own.write)),
        );
        let result = &first.writer.write_parts(&mut parts).await;
        let answers = [first].into_iter().chain(others).zip(parts).map(
            |(QueuedWrite { mut writer, reply, .. }, part)| async move {
                let answer = match result {
                    Ok(()) => Ok(part.outcome),
                    Err(error) if is_about_cluster(error) => Err(error.clone()),
                    Err(_) => Box::pin(writer.write_halves(part)).await,
                };
                // The sender may have left.
                drop(reply.send(answer));
                Box::pin(writer.session.close()).await;
            },
        );
        join_all(Vec::from_iter(answers)).await;
    }
}

impl GroupWriter {
    async fn write_halves(&mut self, whole: WritePart) -> Result<WriteOutcome, Error> {
        let (mut outcome, mut pending, began) =
            (WriteOutcome::default(), vec![whole], Instant::now());
        while let Some(mut part) = pending.pop() {
            let (Range { start, end }, points) = (part.range.clone(), part.count_points());
            match self.write_parts(std::slice::from_mut(&mut part)).await {
                Ok(()) => outcome.add(part.outcome),
                Err(error) if !is_about_rows(&error) || points == 0 => return Err(error),
                Err(error) if end - start == 1 || part.write.is_atomic => {
                    let (line, cause) = match &part.write.points {
                        DecodedPoints::Lines(..) => {
                            let (line, error) =
                                Box::pin(self.find_failing_line(part, error)).await?;
                            (line, error.message.clone())
                        }
                        DecodedPoints::Samples(batch) if points == 1 => {
                            (0, format!("{} {}", error.message, name_point_at(batch, start)))
                        }
                        DecodedPoints::Samples(_) => (0, error.message.clone()),
                    };
                    outcome.refused.add(points, line as u32, cause);
                }
                // The sender must learn the cause before its own wait ends.
                Err(error) if began.elapsed() > WRITE_TIMEOUT * 2 / 3 => {
                    return Err(Error::of(
                        "57014",
                        format!(
                            "too many points fail to tell them from the others: {}",
                            error.message
                        ),
                    ));
                }
                Err(_) => pending.extend(
                    [start.midpoint(end)..end, start..start.midpoint(end)]
                        .map(|range| WritePart { range, ..part.clone() }),
                ),
            }
        }
        Ok(outcome)
    }

    /// Returns the first line with which a part fails, and its error. Stores nothing.
    async fn find_failing_line(
        &mut self,
        mut part: WritePart,
        mut cause: Error,
    ) -> Result<(usize, Error), Error> {
        let mut suspects = part.range.clone();
        part.is_trial = true;
        while suspects.len() > 1 {
            part.range.end = suspects.start.midpoint(suspects.end);
            match self.write_parts(std::slice::from_mut(&mut part)).await {
                Ok(()) => suspects.start = part.range.end,
                Err(error) if is_about_rows(&error) => {
                    suspects.end = part.range.end;
                    cause = error;
                }
                Err(error) => return Err(error),
            }
        }
        Ok((suspects.start, cause))
    }

    /// Writes parts in one transaction, and sets their outcomes.
    async fn write_parts(&mut self, parts: &mut [WritePart]) -> Result<(), Error> {
        let Self { session, series } = self;
        let schema = parts.first().expect("a group has a member").write.schema.clone();
        let wait = if parts.len() > 1 { TURN_TIMEOUT } else { WRITE_TIMEOUT };
        session.settings_mut().set(
            "lock_timeout",
            &wait.as_millis().to_string(),
            SettingScope::Session,
        )?;
        let mut attempts = 0;
        loop {
            parts.iter_mut().for_each(|own| own.outcome = WriteOutcome::default());
            let result = match schema.as_str() {
                SCHEMA => {
                    within_deadline(write_samples(session, series, parts, attempts > 0)).await
                }
                _ => within_deadline(write_lines(session, &schema, parts, attempts > 0)).await,
            };
            session.take_notices();
            let Err(error) = result else {
                if !parts.iter().any(|own| own.is_trial) {
                    metrics::ingest_committed();
                }
                return Ok(());
            };
            Box::pin(session.abandon_together()).await?;
            attempts += 1;
            let has_lost_race = matches!(
                error.state.0,
                "23505"
                    | "3F000"
                    | "40001"
                    | "40P01"
                    | "42701"
                    | "42703"
                    | "42P01"
                    | "42P06"
                    | "42P07"
            );
            if !has_lost_race || attempts == ATTEMPTS_MAX {
                return Err(error);
            }
        }
    }
}

/// Returns true if the values or the size of the rows cause an error, so that a retry cannot help.
fn is_about_rows(error: &Error) -> bool {
    let is_of_trigger = error.context.is_some()
        && !is_about_cluster(error)
        && !has_class(error, &["40", "42", "55"]);
    is_of_trigger || has_class(error, &["21", "22", "23", "27", "428", "44", "54"])
}

/// Returns true if a request would fare no better alone, or may have committed.
fn is_about_cluster(error: &Error) -> bool {
    has_class(error, &["08", "40003", "53", "57", "58", "72", "TS", "XX"])
}

fn has_class(error: &Error, classes: &[&str]) -> bool {
    classes.iter().any(|class| error.state.0.starts_with(class))
}

impl DecodedPoints {
    pub(super) fn memory_bytes(&self) -> usize {
        match self {
            Self::Lines(batch, text) => batch.memory_bytes() + text.len(),
            Self::Samples(batch) => batch.memory_bytes(),
        }
    }

    /// Returns the end of the range of all points.
    fn end(&self) -> usize {
        match self {
            Self::Lines(batch, _) => batch
                .measurements
                .iter()
                .filter_map(|own| own.lines.last())
                .fold(0, |end, own| end.max(own.number as usize + 1)),
            Self::Samples(batch) => {
                batch.samples.len() + batch.histograms.len() + batch.exemplars.len()
            }
        }
    }
}

impl WritePart {
    fn whole(write: &Arc<DecodedWrite>) -> Self {
        Self {
            write: Arc::clone(write),
            range: 0..write.points.end(),
            is_trial: false,
            outcome: WriteOutcome::default(),
        }
    }

    fn count_points(&self) -> u64 {
        match &self.write.points {
            DecodedPoints::Lines(batch, _) => batch
                .measurements
                .iter()
                .map(|own| super::line_writer::lines_in(own, &self.range).len() as u64)
                .sum(),
            DecodedPoints::Samples(_) => self.range.len() as u64,
        }
    }

    /// Returns true if nothing may be written.
    pub(super) fn is_spoiled(&self) -> bool {
        self.write.is_atomic && self.outcome.refused.count > 0
    }
}

impl WriteOutcome {
    pub(super) fn refuse(&mut self, line: u32, cause: &Error) {
        self.refused.add(1, line, &cause.message);
        self.is_denied |= cause.state.0 == "42501";
    }

    fn add(&mut self, other: Self) {
        self.stored.iter_mut().zip(other.stored).for_each(|(own, more)| *own += more);
        self.repeated += other.repeated;
        self.is_denied |= other.is_denied;
        self.refused.extend(other.refused);
    }
}
