//! Tests of the whole catalog: golden scripts ([`script`], [`replicas`]), properties that hold for random commands
//! ([`laws`]), rebuilt catalogs ([`rebuild`]), and invalid catalogs that [`Catalog::check`] must refuse ([`broken`]).

mod alter;
mod broken;
mod dimensions;
mod laws;
mod rebuild;
mod relations;
mod replicas;
mod roles;
mod script;
mod staged;
mod versions;

use std::collections::BTreeMap;

use hypertide_proto::ids::Csn;

use super::{Catalog, Changes, Command, Outcome, Reject};

/// A catalog with its serialised rows, maintained as the state machine does it: only changed rows are written.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Kept {
    catalog: Catalog,
    rows: BTreeMap<Vec<u8>, Vec<u8>>,
    csn: Csn,
    at_ms: u64,
}

impl Kept {
    /// Sets the clocks of all access nodes. They agree, so log time follows however far it jumps.
    fn turn_clocks(&mut self, at_ms: u64) {
        self.at_ms = at_ms;
        let nodes: Vec<_> = self.catalog.access_nodes().map(|node| node.id).collect();
        for access in nodes {
            let mut changes = Changes::default();
            let command = Command::AdvanceTime { access, at_ms };
            let answer = self.catalog.apply(&command, self.csn, at_ms, &mut changes);
            assert_eq!(answer, Ok(Outcome::Done));
            self.write(&changes);
        }
    }

    /// Applies a command at the next CSN, and asserts every invariant and the serialised form.
    fn apply(&mut self, command: &Command) -> Result<Outcome, Reject> {
        let before = self.catalog.clone();
        let mut changes = Changes::default();
        self.csn = self.csn.next();
        let answer = self.catalog.apply(command, self.csn, self.at_ms, &mut changes);
        if answer.is_err() {
            assert_eq!(self.catalog, before, "a reject of {command} changed the catalog");
            assert!(changes.is_empty(), "a reject of {command} changed rows");
        }
        self.write(&changes);
        self.assert_sound(command);
        answer
    }

    fn write(&mut self, changes: &Changes) {
        for key in changes.keys() {
            match self.catalog.row(key) {
                Some(value) => drop(self.rows.insert(key.to_bytes(), value)),
                None => drop(self.rows.remove(&key.to_bytes())),
            }
        }
    }

    fn assert_sound(&self, after: &Command) {
        self.catalog.check().unwrap_or_else(|broken| panic!("after {after}: {broken}"));
        let restored = Catalog::from_rows(&self.rows).unwrap();
        assert_eq!(restored, self.catalog, "after {after}: restored from its rows");
        // A new catalog has a row of counters, but no command has written it yet.
        if !self.rows.is_empty() {
            assert!(self.catalog.rows().eq(self.rows.clone()), "after {after}: rows in order");
        }
    }
}
