//! Group commit: all waiting commands become one proposal, and on the leader one log entry.
//!
//! ```text
//! propose --unit--> queue --group of units--> this node leads:    one entry of the log
//!                                             another node leads: one Propose call to it
//! ```
//!
//! A unit is the commands of one caller and stays together. While several groups are in progress, new units collect, so
//! entries grow with the load. A unit that certainly did not reach the log is retried until its deadline. A unit with
//! unknown outcome is retried only if applying it twice has the same effect as applying it once.

use std::{
    sync::{
        Arc,
        atomic::{AtomicU8, Ordering},
    },
    time::{Duration, Instant},
};

use bytes::Bytes;
use hypertide_proto::{
    call_stream::PROPOSE,
    error::{CODE_KEY, Code, RpcError},
    ids::Csn,
    wire::meta::{ProposeReply, ProposeRequest},
};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tonic::Status;

use crate::{
    Error,
    catalog::Command,
    encoding::{decode, encode},
    leader::Leader,
    memory::now_ms,
    node::Answer,
    raft::{NotWritten, Proposal},
};

/// Maximum number of waiting units. When the queue is full, a proposer waits for a place until its deadline.
const UNITS_MAX: usize = 16_384;
/// Maximum size of a group in bytes. A single unit may exceed it.
const GROUP_BYTES: usize = 1 << 20;
/// Maximum number of commands in a group.
const GROUP_COMMANDS: usize = 8_192;
/// Number of groups in progress: one in the fsyncs of the followers, one in the leader's, one ready to follow.
const GROUPS_UNDER_WAY: usize = 3;
/// Pause before a unit that did not reach the log is retried. A change of the leader ends it early.
const RETRY_PAUSE: Duration = Duration::from_millis(50);
/// Time limit for the leader's answer to one group.
const FORWARD_TIMEOUT: Duration = Duration::from_secs(10);

const _: () = assert!(GROUP_COMMANDS as u64 <= Csn::POSITION_MAX);

/// Maximum number of commands that one message or caller may propose together.
pub(crate) const UNIT_COMMANDS_MAX: usize = GROUP_COMMANDS;

/// Index of the log entry, and one answer for each command.
type Written = (u64, Vec<Answer>);

/// Reason why a unit has no answers.
#[derive(Clone, Debug)]
pub(crate) enum Failure {
    /// The unit is not in the log and never will be.
    NotApplied(String),
    /// The unit may or may not be in the log.
    Unknown(String),
}

/// Origin of a unit, which limits how often it is forwarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    /// Proposed on this node.
    Local,
    /// Received from a node that did not know the leader. It may be forwarded to the leader.
    Passed,
    /// Received from a node that took this one for the leader. It is not forwarded again.
    Final,
}

/// Flag for a race: either the queue takes a unit, or its caller gives up at the deadline, but never both.
#[derive(Debug, Default)]
struct Taken(AtomicU8);

impl Taken {
    const WAITING: u8 = 0;
    const TAKEN: u8 = 1;

    fn take(&self) -> bool {
        let exchange = self.0.compare_exchange(
            Self::WAITING,
            Self::TAKEN,
            Ordering::AcqRel,
            Ordering::Acquire,
        );
        exchange.is_ok()
    }
}

struct Unit {
    commands: Vec<Command>,
    bytes: usize,
    origin: Origin,
    deadline: Instant,
    taken: Arc<Taken>,
    answer: oneshot::Sender<Result<Written, Failure>>,
}

/// Entry point for commands.
#[derive(Clone, Debug)]
pub(crate) struct Committer {
    units: mpsc::Sender<Unit>,
    leader: Arc<Leader>,
}

impl Committer {
    /// Starts the grouping task. It ends when the last handle is dropped.
    pub(crate) fn start(leader: Arc<Leader>) -> Self {
        let (units, queue) = mpsc::channel(UNITS_MAX);
        tokio::spawn(run(queue, Arc::clone(&leader)));
        Self { units, leader }
    }

    /// Proposes one command, with retries until the deadline.
    pub(crate) async fn propose(
        &self,
        command: Command,
        deadline: Instant,
    ) -> Result<(u64, Answer), Error> {
        let request = self.leader.majority().request();
        let mut unknown: Option<String> = None;
        loop {
            let last = match self.submit(vec![command.clone()], Origin::Local, deadline).await {
                Ok((index, answers)) => match answers.into_iter().next() {
                    Some(answer) => {
                        request.answered();
                        return Ok((index, answer));
                    }
                    None => return Err(Error::Unknown("the leader returned no answer".to_owned())),
                },
                Err(Failure::NotApplied(reason)) => reason,
                Err(Failure::Unknown(reason)) => unknown.insert(reason).clone(),
            };
            let hopeless = request.is_hopeless();
            let repeats = unknown.is_none() || command.properties().is_repeatable;
            if hopeless || !repeats || Instant::now() + RETRY_PAUSE >= deadline {
                return Err(match unknown {
                    Some(_) if hopeless => Error::Undecided,
                    Some(reason) => Error::Unknown(reason),
                    None if hopeless => Error::NoMajority,
                    None => Error::Unavailable(last),
                });
            }
            self.leader.changed(RETRY_PAUSE).await;
        }
    }

    /// Proposes commands together, once. Returns their answers, or the reason why there are none.
    pub(crate) async fn submit(
        &self,
        commands: Vec<Command>,
        origin: Origin,
        deadline: Instant,
    ) -> Result<Written, Failure> {
        let late = || Failure::NotApplied("the command could not be proposed in time".to_owned());
        let stopped = || Failure::Unknown("this access node is shutting down".to_owned());
        let bytes = commands.iter().map(|command| command.properties().bytes).sum();
        let (answer, written) = oneshot::channel();
        let taken = Arc::new(Taken::default());
        let unit = Unit { commands, bytes, origin, deadline, taken: Arc::clone(&taken), answer };
        let until = tokio::time::Instant::from_std(deadline);
        match tokio::time::timeout_at(until, self.units.send(unit)).await {
            Err(_) => return Err(late()),
            Ok(Err(_)) => {
                return Err(Failure::NotApplied("this access node is shutting down".to_owned()));
            }
            Ok(Ok(())) => {}
        }
        let request = self.leader.majority().request();
        let why = tokio::select! {
            answered = written => return answered.map_err(|_| stopped())?,
            () = tokio::time::sleep_until(until) => "the log did not answer before the deadline",
            () = request.hopeless() => "no majority of the access nodes responds",
        };
        if taken.take() { Err(late()) } else { Err(Failure::Unknown(why.to_owned())) }
    }
}

async fn run(mut queue: mpsc::Receiver<Unit>, leader: Arc<Leader>) {
    let under_way = Arc::new(Semaphore::new(GROUPS_UNDER_WAY));
    // A unit that did not fit into the previous group.
    let mut next: Option<Unit> = None;
    loop {
        // Wait for the permit first: meanwhile more units collect.
        let Ok(permit) = Arc::clone(&under_way).acquire_owned().await else { return };
        let first = match next.take() {
            Some(unit) => unit,
            None => match queue.recv().await {
                Some(unit) => unit,
                None => return,
            },
        };
        let mut size = (first.bytes, first.commands.len());
        let mut group = vec![first];
        while let Ok(unit) = queue.try_recv() {
            size = (size.0 + unit.bytes, size.1 + unit.commands.len());
            if size.0 > GROUP_BYTES || size.1 > GROUP_COMMANDS {
                next = Some(unit);
                break;
            }
            group.push(unit);
        }
        group.retain(|unit| unit.taken.take());
        if !group.is_empty() {
            tokio::spawn(run_group(group, Arc::clone(&leader), permit));
        }
    }
}

/// Writes one group to the log, or forwards it to the leader, and answers its units.
async fn run_group(group: Vec<Unit>, leader: Arc<Leader>, _permit: OwnedSemaphorePermit) {
    if leader.here() {
        let written = write(&group, &leader).await;
        return answer(group, written);
    }
    let known = leader.known();
    let (onward, stuck): (Vec<Unit>, Vec<Unit>) = group
        .into_iter()
        .partition(|unit| unit.origin == Origin::Local || (unit.origin == Origin::Passed && known));
    answer(stuck, Err(Failure::NotApplied("this access node is not the leader".to_owned())));
    if !onward.is_empty() {
        let written = forward(&onward, &leader).await;
        answer(onward, written);
    }
}

async fn write(group: &[Unit], leader: &Leader) -> Result<Written, Failure> {
    let commands = group.iter().flat_map(|unit| unit.commands.iter().cloned()).collect();
    let time_ms = now_ms();
    let log_ms = Some(leader.log_time_ms(time_ms)).filter(|log_ms| *log_ms > time_ms);
    let proposal = Proposal { time_ms, log_ms, commands };
    leader.group().write(proposal).await.map_err(|error| match error {
        NotWritten::NotLeader => {
            Failure::NotApplied("this access node is not the leader".to_owned())
        }
        NotWritten::Refused(error) => Failure::NotApplied(error.message),
        NotWritten::Unknown(reason) => Failure::Unknown(reason),
    })
}

/// Forwards a group to the leader. If none is known, another node receives it, which may know the leader.
async fn forward(group: &[Unit], leader: &Leader) -> Result<Written, Failure> {
    let not_applied = |error: &dyn std::fmt::Display| Failure::NotApplied(error.to_string());
    let (target, address) = leader.choose_target().map_err(|error| not_applied(&error))?;
    let latest = group.iter().map(|unit| unit.deadline).max().unwrap_or_else(Instant::now);
    let within = latest.saturating_duration_since(Instant::now()).min(FORWARD_TIMEOUT);
    let commands = group.iter().flat_map(|unit| &unit.commands);
    let commands: Result<Vec<Bytes>, _> =
        commands.map(|command| encode(command).map(Bytes::from)).collect();
    let request = ProposeRequest {
        cluster: leader.cluster_bytes(),
        from: leader.own().0,
        commands: commands.map_err(|error| not_applied(&error))?,
        deadline_ms: u32::try_from(within.as_millis()).unwrap_or(u32::MAX),
        program_version: leader.group().program_version().0,
        forwarded: leader.group().leader() == Some(target),
        name: Bytes::copy_from_slice(&rand::random::<u128>().to_le_bytes()),
    };
    let sent = PROPOSE.call_within(leader.channels(), &address, request, within);
    tokio::pin!(sent);
    loop {
        tokio::select! {
            answer = &mut sent => return match answer {
                Ok(reply) => read_reply(group, reply),
                Err(status) => Err(failure(status)),
            },
            // A leader that was stopped or cut off may never answer, but a new leader will be elected.
            () = leader.changed(FORWARD_TIMEOUT) => {
                if leader.group().leader().is_some_and(|now| now != target) {
                    let reason = format!("the leader changed before {target} answered");
                    return Err(Failure::Unknown(reason));
                }
            }
        }
    }
}

fn read_reply(group: &[Unit], reply: ProposeReply) -> Result<Written, Failure> {
    let unreadable =
        |error: std::io::Error| Failure::Unknown(format!("unreadable answer: {error}"));
    let answers: Result<Vec<Answer>, _> =
        reply.answers.iter().map(|answer| decode(answer)).collect();
    let answers = answers.map_err(unreadable)?;
    let wanted: usize = group.iter().map(|unit| unit.commands.len()).sum();
    if answers.len() == wanted {
        return Ok((reply.index, answers));
    }
    Err(Failure::Unknown(format!(
        "the leader returned {} answers to {wanted} commands",
        answers.len()
    )))
}

/// Returns what the status of a failed call implies about its effect.
fn failure(status: Status) -> Failure {
    let connected = !caused_by_connecting(&status);
    // Only answers of another access node carry this key. Without it, the call may have been executed.
    let answered = status.metadata().contains_key(CODE_KEY);
    let error = RpcError::from(status);
    let refused = answered
        && matches!(
            error.code,
            Code::NotLeader
                | Code::Unavailable
                | Code::Overloaded
                | Code::WrongNode
                | Code::Invalid
                | Code::TooLarge
                | Code::Version
        );
    if refused || !connected {
        Failure::NotApplied(error.message)
    } else {
        Failure::Unknown(error.message)
    }
}

fn caused_by_connecting(status: &Status) -> bool {
    let mut cause = std::error::Error::source(status);
    while let Some(error) = cause {
        if error.is::<tonic::ConnectError>() {
            return true;
        }
        cause = error.source();
    }
    false
}

/// Sends each unit its answers.
fn answer(group: Vec<Unit>, written: Result<Written, Failure>) {
    let (index, mut answers) = match written {
        Ok((index, answers)) => (index, answers.into_iter()),
        Err(failure) => {
            for unit in group {
                // A caller that has given up waiting has dropped its receiver.
                let _ = unit.answer.send(Err(failure.clone()));
            }
            return;
        }
    };
    for unit in group {
        let own: Vec<Answer> = answers.by_ref().take(unit.commands.len()).collect();
        let _ = unit.answer.send(Ok((index, own)));
    }
}
