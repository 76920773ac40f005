//! Routines that share the read barrier of their client's statement, at an access node that learns of commits only when it asks.

use std::{
    sync::{
        Arc, Mutex,
        atomic::{AtomicUsize, Ordering},
    },
    time::{Duration, Instant},
};

use async_trait::async_trait;
use hypertide_meta::{
    Answer, CatalogWriter, Error, Image, LogHints, OpenTxn,
    catalog::{Command, RoleChange},
};
use hypertide_proto::{ids::ClusterId, wire::meta::StatusReply};

use super::cluster::Cluster;
use crate::{Engine, EngineConfig, Session};

const LONG: Duration = Duration::from_secs(3600);
const TABLES: [&str; 9] = [
    "CREATE TABLE mutex (id int PRIMARY KEY, n int)",
    "INSERT INTO mutex SELECT generate_series(1, 9), 0",
    "CREATE TABLE counter (id int PRIMARY KEY, n int)",
    "INSERT INTO counter VALUES (1, 0)",
    "CREATE TABLE child (id int PRIMARY KEY, parent int REFERENCES counter)",
    "CREATE PROCEDURE bump() LANGUAGE plpgsql AS $$ BEGIN UPDATE mutex SET n = n + 1 WHERE id = 9; END $$",
    "CREATE FUNCTION show_count() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN NEW.n := (SELECT n FROM counter WHERE id = 1); RETURN NEW; END $$",
    "CREATE TABLE seen (n int)",
    "CREATE TRIGGER t BEFORE INSERT ON seen FOR EACH ROW EXECUTE FUNCTION show_count()",
];

/// The catalog of a follower. It stands still from a barrier behind which a rival commits, until the next barrier or proposal.
#[derive(Debug)]
struct FollowerCatalog {
    log: Arc<dyn CatalogWriter>,
    hints: LogHints,
    outdated: Mutex<Option<Arc<Image>>>,
    barriers: AtomicUsize,
    rival: Mutex<Option<(Session, Vec<&'static str>)>>,
}

#[async_trait]
impl CatalogWriter for FollowerCatalog {
    fn cluster(&self) -> Option<ClusterId> {
        self.log.cluster()
    }

    fn image(&self) -> Arc<Image> {
        self.outdated.lock().unwrap().clone().unwrap_or_else(|| self.log.image())
    }

    async fn barrier(&self, deadline: Instant) -> Result<Arc<Image>, Error> {
        self.barriers.fetch_add(1, Ordering::Relaxed);
        let image = self.log.barrier(deadline).await?;
        let rival = self.rival.lock().unwrap().take();
        *self.outdated.lock().unwrap() = rival.is_some().then(|| Arc::clone(&image));
        if let Some((mut session, statements)) = rival {
            for sql in statements {
                session.run_for_value(sql).await.unwrap();
            }
        }
        Ok(image)
    }

    fn hints(&self) -> &LogHints {
        &self.hints
    }

    async fn applied(&self, index: u64, deadline: Instant) -> Result<Arc<Image>, Error> {
        match self.image() {
            image if image.applied >= index => Ok(image),
            _ => self.log.applied(index, deadline).await,
        }
    }

    async fn propose(&self, command: Command, deadline: Instant) -> Result<(u64, Answer), Error> {
        let (index, answer) = self.log.propose(command, deadline).await?;
        self.log.applied(index, deadline).await?;
        *self.outdated.lock().unwrap() = None;
        Ok((index, answer))
    }

    fn begin(&self) -> OpenTxn {
        self.log.begin()
    }

    fn rpc(&self) -> String {
        self.log.rpc()
    }

    async fn status(&self) -> StatusReply {
        self.log.status().await
    }
}

/// A cluster, and a session at a follower.
struct FollowerSession {
    session: Session,
    catalog: Arc<FollowerCatalog>,
    cluster: Cluster,
}

impl FollowerSession {
    fn start(barrier_sharing_time: Duration) -> Self {
        let cluster = Cluster::start(1);
        for sql in TABLES {
            assert!(!cluster.run(&mut cluster.session(), sql).contains("ERROR"), "{sql}");
        }
        let catalog = Arc::new(FollowerCatalog {
            log: Arc::clone(&cluster.engine.catalog),
            hints: LogHints::default(),
            outdated: Mutex::default(),
            barriers: AtomicUsize::new(0),
            rival: Mutex::default(),
        });
        let config = EngineConfig { barrier_sharing_time, ..EngineConfig::default() };
        let own = Arc::clone(&catalog);
        let engine = Engine::new(own, cluster.engine.channels.clone(), config).unwrap();
        Self { session: Session::new(engine, "postgres"), catalog, cluster }
    }

    /// Returns the output of a statement and its number of barriers. The `rival` statements run right after the first.
    fn run(&mut self, sql: &str, rival: &[&'static str]) -> (String, usize) {
        let Self { session, catalog, cluster } = self;
        let prepared = session.parse(sql).unwrap();
        *catalog.rival.lock().unwrap() =
            (!rival.is_empty()).then(|| (cluster.session(), rival.to_vec()));
        catalog.barriers.store(0, Ordering::Relaxed);
        cluster.block_on(session.execute(&prepared, Vec::new())).map(drop).unwrap();
        let notices = session.take_notices().into_iter().map(|notice| notice.message);
        (notices.collect(), catalog.barriers.load(Ordering::Relaxed))
    }

    /// Returns the increments of a rival that a routine sees after a step.
    fn count_after(&mut self, step: &str, rival: &[&'static str]) -> String {
        self.run("UPDATE counter SET n = 0 WHERE id = 1", &[]);
        let show = "RAISE NOTICE '%', (SELECT n FROM counter WHERE id = 1)";
        self.run(&format!("DO $$ BEGIN {step}; {show}; END $$"), rival).0
    }
}

const LOOP: &str = "DO $$ BEGIN FOR i IN 1..8 LOOP PERFORM FROM counter WHERE id = 1; UPDATE mutex SET n = i WHERE id = i; \
                    INSERT INTO child VALUES (i, 1); PERFORM count(*) FROM child; END LOOP; END $$";
const INCREMENT: &str = "UPDATE counter SET n = n + 1 WHERE id = 1";

#[test]
fn the_statements_of_routines_take_one_barrier() {
    let mut follower = FollowerSession::start(LONG);
    for sql in [LOOP, "CALL bump()", "INSERT INTO seen SELECT generate_series(1, 20)"] {
        assert_eq!(follower.run(sql, &[]).1, 1, "{sql}");
    }
}

#[test]
fn an_old_barrier_is_not_shared() {
    let mut follower = FollowerSession::start(Duration::ZERO);
    assert!(follower.run(LOOP, &[]).1 > 32);
    assert_eq!(follower.count_after("NULL", &[INCREMENT]), "1");
}

#[test]
fn the_next_statement_of_the_client_takes_its_own() {
    let mut follower = FollowerSession::start(LONG);
    let show = "DO $$ BEGIN RAISE NOTICE '%', (SELECT n FROM counter WHERE id = 1); END $$";
    follower.run("BEGIN", &[]);
    assert_eq!(follower.run(show, &[INCREMENT]), ("0".to_owned(), 1));
    assert_eq!(follower.run(show, &[]), ("1".to_owned(), 1));
}

#[test]
fn the_commit_of_a_pipeline_shares_no_barrier() {
    let mut follower = FollowerSession::start(LONG);
    follower.session.begin_together();
    follower.run("CALL bump()", &[]);
    assert!(follower.session.has_shared_barrier());
    follower.cluster.block_on(follower.session.end_together()).unwrap();
    assert!(!follower.session.has_shared_barrier());
}

#[test]
fn a_routine_sees_the_commit_of_a_rival_that_held_its_row() {
    let mut follower = FollowerSession::start(LONG);
    let lock = "SELECT FROM mutex WHERE id = 1 FOR UPDATE";
    // The second lock waits until the data node knows the commit, so that the routine is not refused.
    let rival = ["BEGIN", lock, INCREMENT, "COMMIT", "BEGIN", lock, "ROLLBACK"];
    for (step, count) in [
        ("PERFORM FROM mutex WHERE id = 1", "0"),
        ("PERFORM FROM mutex WHERE id = 1 FOR UPDATE", "1"),
        ("PERFORM FROM mutex WHERE id = 1 FOR SHARE NOWAIT", "1"),
        ("PERFORM FROM mutex ORDER BY id LIMIT 1 FOR UPDATE SKIP LOCKED", "1"),
        ("UPDATE mutex SET n = 1 WHERE id = 1", "1"),
        ("UPDATE mutex SET n = 1 WHERE id = 1 AND random() < 2", "1"),
        ("INSERT INTO mutex VALUES (1, 1) ON CONFLICT (id) DO UPDATE SET n = 2", "1"),
        ("INSERT INTO mutex VALUES (1, 1) ON CONFLICT DO NOTHING", "1"),
        ("PERFORM FROM pg_stat_activity", "1"),
        ("DELETE FROM mutex WHERE id = 1", "1"),
    ] {
        assert_eq!(follower.count_after(step, &rival), count, "{step}");
    }
}

#[test]
fn a_change_in_a_routine_runs_again_as_that_of_a_client_does() {
    let mut follower = FollowerSession::start(LONG);
    follower.run("BEGIN", &[]);
    let (warning, _) = follower.run(INCREMENT, &[INCREMENT]);
    follower.run("COMMIT", &[]);
    assert_eq!(follower.count_after(INCREMENT, &[INCREMENT]), format!("{warning}2"));
}

#[test]
fn the_answer_to_a_command_is_a_hint() {
    let cluster = Cluster::start(0);
    let catalog = &cluster.engine.catalog;
    let (before, settled) = (catalog.image(), catalog.hints().doubts());
    assert!(catalog.hints().are_within(&before, settled));
    let deadline = Instant::now() + LONG;
    let command =
        Command::CreateRole { name: "r".to_owned(), changes: vec![RoleChange::Login(true)] };
    let (index, _) = cluster.block_on(catalog.propose(command, deadline)).unwrap();
    let after = cluster.block_on(catalog.applied(index, deadline)).unwrap();
    assert!(!catalog.hints().are_within(&before, settled));
    assert!(catalog.hints().are_within(&after, settled));
}
