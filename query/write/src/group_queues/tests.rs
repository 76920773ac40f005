//! Groups wait for small members that keep returning, and for nobody else.

use std::ops::Range;

use tokio::sync::mpsc;

use super::*;

/// A group that has begun, with the numbers of its members.
type Begun = (GroupTurn<Member>, Vec<usize>);

#[derive(Debug)]
struct Member {
    number: usize,
    is_small: bool,
    groups: mpsc::UnboundedSender<Begun>,
}

impl GroupedCommit for Member {
    type Key = ();
    const TURNS_MAX: usize = 3;

    fn is_small(&self) -> bool {
        self.is_small
    }

    async fn commit_group(turn: GroupTurn<Self>, members: Vec<Self>) {
        let numbers = members.iter().map(|member| member.number).collect();
        members[0].groups.send((turn, numbers)).unwrap();
    }
}

struct Clients {
    queues: Arc<GroupQueues<Member>>,
    are_small: bool,
    groups: (mpsc::UnboundedSender<Begun>, mpsc::UnboundedReceiver<Begun>),
}

impl Clients {
    fn new(are_small: bool) -> Self {
        let queues = GroupQueues::new(Handle::current());
        Self { queues, are_small, groups: mpsc::unbounded_channel() }
    }

    fn join(&self, numbers: impl IntoIterator<Item = usize>) {
        for number in numbers {
            let member = Member { number, is_small: self.are_small, groups: self.groups.0.clone() };
            if let Some((turn, _)) = self.queues.join((), member) {
                self.groups.0.send((turn, vec![number])).unwrap();
            }
        }
    }

    async fn next_group(&mut self) -> Begun {
        self.groups.1.recv().await.unwrap()
    }

    /// Returns the sizes of the first groups of clients that write again as soon as they are answered.
    async fn write_in_loop(&mut self, clients: Range<usize>, groups: usize) -> Vec<usize> {
        self.join(clients);
        let mut sizes = Vec::new();
        for _ in 0..groups {
            let (turn, numbers) = self.next_group().await;
            sizes.push(numbers.len());
            drop(turn);
            self.join(numbers);
        }
        sizes
    }
}

#[tokio::test]
async fn only_small_members_of_a_busy_queue_stop_taking_turns() {
    assert_eq!(Clients::new(true).write_in_loop(0..8, 6).await, [1, 7, 1, 7, 1, 8]);
    assert_eq!(Clients::new(false).write_in_loop(0..8, 6).await, [1, 7, 1, 7, 1, 7]);
}

#[tokio::test]
async fn a_single_client_never_queues() {
    let mut clients = Clients::new(true);
    for _ in 0..10 {
        clients.join([0]);
        drop(clients.next_group().await);
        assert_eq!(clients.queues.waiting(&()), None);
    }
}

#[tokio::test]
async fn a_group_starts_without_the_clients_that_do_not_return_and_the_queue_ends() {
    let mut clients = Clients::new(true);
    clients.write_in_loop(0..8, 4).await;
    assert_eq!(clients.next_group().await.1, [0]);
    assert_eq!(clients.next_group().await.1, [1, 2, 3, 4, 5, 6, 7]);
    while clients.queues.waiting(&()).is_some() {
        tokio::task::yield_now().await;
    }
}

#[test]
fn vain_waits_become_rare_and_useful_ones_frequent() {
    let mut regrouping = Regrouping::new();
    let mut count_pause = |is_in_time| {
        let pause = (0..).take_while(|_| regrouping.begin(4, 4).is_none()).count();
        regrouping.end(is_in_time);
        pause
    };
    assert_eq!([false; 6].map(&mut count_pause), [4, 1, 4, 16, 64, 64]);
    assert_eq!([true; 9].map(&mut count_pause), [64, 32, 16, 8, 4, 2, 1, 0, 0]);
}
