//! The real catalog of a small cluster, for the models of locks, foreign keys and sealing chunks.

use std::ops::Deref;

use hypertide_meta::catalog::{Catalog, Changes, Chunk, Command, CommitPart, Outcome, Reject};
use hypertide_proto::{
    ids::{AccessId, Csn, DiskId},
    schema::{Column, ColumnType, Key, TableSchema},
    version::ClusterVersion,
};

/// A catalog with the position of its log.
#[derive(Clone, Debug, Default)]
pub(crate) struct ModelCatalog {
    catalog: Catalog,
    /// Position of the last command.
    pub(crate) csn: Csn,
}

impl ModelCatalog {
    /// Creates a cluster of the current version with one node of each kind. The tables have a unique column `id`, and no chunks.
    pub(crate) fn with_tables(names: &[&str]) -> Self {
        let mut made = Self::default();
        made.start_access_node(AccessId(1));
        let none = String::new;
        made.run(&Command::RegisterData {
            rid: None,
            name: none(),
            disk: DiskId([1; 16]),
            rpc: none(),
            http: none(),
            certificate: None,
            zone: None,
        });
        for to in 1..=ClusterVersion::CURRENT.0 {
            made.run(&Command::RaiseVersion { to: ClusterVersion(to) });
        }
        for name in names {
            let mut columns = TableSchema::of(vec![Column::new("id", ColumnType::Integer)]);
            columns.keys.push(Key {
                name: format!("{name}_key"),
                columns: vec!["id".into()],
                ..Key::default()
            });
            made.run(&Command::CreateTable {
                schema: "public".into(),
                name: (*name).into(),
                owner: "hypertide".into(),
                columns,
                if_not_exists: false,
            });
        }
        made
    }

    pub(crate) fn apply(&mut self, command: &Command) -> Result<Outcome, Reject> {
        self.csn = self.csn.next();
        self.catalog.apply(command, self.csn, 1, &mut Changes::default())
    }

    /// Applies a command that must succeed.
    pub(crate) fn run(&mut self, command: &Command) {
        self.apply(command).expect("the command is valid");
    }

    pub(crate) fn start_access_node(&mut self, id: AccessId) {
        let none = String::new;
        self.run(&Command::RegisterAccess {
            id,
            rpc: none(),
            pg: none(),
            flight: none(),
            http: none(),
        });
    }

    /// Returns the append of one row, which all replicas have acknowledged.
    pub(crate) fn part_for(&self, chunk: &Chunk) -> CommitPart {
        CommitPart {
            chunk: chunk.id,
            epoch: chunk.epoch,
            acks: chunk.in_sync.clone(),
            hash: 1,
            rows: 1,
            table_version: self.table(chunk.table).expect("every chunk has a table").version,
            keyed: false,
        }
    }
}

impl Deref for ModelCatalog {
    type Target = Catalog;

    fn deref(&self) -> &Catalog {
        &self.catalog
    }
}
