//! Changes of the dimensions of a hypertable. No row moves: existing chunks keep their boxes, and new ones fit between them.

use std::fmt;

use hypertide_proto::{ids::TableId, partition::PARTITIONS_MAX, time::TimeRange};
use serde::{Deserialize, Serialize};

use crate::catalog::{
    Catalog, Chunk, Dimension, Hypertable, Outcome, Reject, Rule, Table, TableKind, apply::Step,
    relations::compression::hypertable_of,
};

/// Position of the dimension that places chunks on data nodes.
const PLACING_DIMENSION: usize = 1;

/// A change of the dimensions of a hypertable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum DimensionChange {
    /// Adds a hash dimension, of which each existing chunk covers all values.
    AddHash {
        /// Name of the column.
        column: String,
        /// Number of buckets.
        partitions: u16,
    },
    /// Sets the width of new time slices.
    SetInterval(i64),
    /// Sets or removes the function that tells the present integer time.
    SetNowFunction(Option<TableId>),
    /// Sets the number of buckets of a hash dimension.
    SetPartitions {
        /// Name of the column.
        column: String,
        /// Number of buckets.
        partitions: u16,
    },
}

impl fmt::Display for DimensionChange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::AddHash { column, partitions } => write!(f, "add {column} {partitions}"),
            Self::SetNowFunction(function) => write!(f, "now {function:?}"),
            Self::SetInterval(interval) => write!(f, "interval {interval}"),
            Self::SetPartitions { column, partitions } => {
                write!(f, "partitions {column} {partitions}")
            }
        }
    }
}

impl Catalog {
    /// Changes the dimensions of a hypertable. A dimension that is already as wanted stays as it is, and so does one that
    /// is added again.
    pub(crate) fn change_dimension(
        &mut self,
        id: TableId,
        change: &DimensionChange,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let before = self.existing(id)?.clone();
        let mut made = hypertable_of(&before)?.clone();
        match change {
            DimensionChange::AddHash { column, partitions } => {
                if made.dimensions.iter().all(|known| known.column != *column) {
                    return self.add_hash_dimension(before, column, *partitions, step);
                }
            }
            DimensionChange::SetNowFunction(function) => {
                self.set_now_function(&mut made, *function)?
            }
            DimensionChange::SetInterval(interval) => set_interval(&mut made, *interval)?,
            DimensionChange::SetPartitions { column, partitions } => {
                self.set_partitions(&mut made, column, *partitions)?;
            }
        }
        let table = Table { kind: TableKind::Hypertable(made), ..before.clone() };
        let has_changed = table != before;
        if has_changed {
            self.put_table(table.clone(), step);
        }
        Ok(Outcome::Table(Box::new(table), has_changed))
    }

    /// Adds a dimension to a hypertable and to each of its chunks.
    fn add_hash_dimension(
        &mut self,
        mut table: Table,
        column: &str,
        partitions: u16,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        if table.columns.column(column).is_none() {
            return Err(Reject::UnknownColumn(column.to_owned()));
        }
        let made = table.hypertable_mut().expect("the caller has a hypertable");
        let rule = self.hash_rule(made, made.dimensions.len(), partitions)?;
        let id = self.counters.dimension.next();
        made.dimensions.push(Dimension { id, column: column.to_owned(), rule });
        table.check_keys(self.cluster_version())?;
        // Transactions reserve a row by the hash of all its partitioning columns, so those with the earlier dimensions
        // would not conflict with later ones.
        table.version += 1;
        table.oldest = table.version;
        // A key on trial may lack the column.
        table.trial = None;
        self.counters.dimension = id;
        let chunks: Vec<Chunk> = self.chunks_of(table.id).cloned().collect();
        for mut chunk in chunks {
            chunk.slices.push(TimeRange::ALL);
            self.put_chunk(chunk, step);
        }
        self.put_table(table.clone(), step);
        Ok(Outcome::Table(Box::new(table), true))
    }

    fn set_partitions(
        &self,
        made: &mut Hypertable,
        column: &str,
        partitions: u16,
    ) -> Result<(), Reject> {
        let unknown =
            || Reject::InvalidDimension(format!("column \"{column}\" is not a hash dimension"));
        let position =
            made.dimensions.iter().position(|known| known.column == column).ok_or_else(unknown)?;
        let rule = self.hash_rule(made, position, partitions)?;
        let dimension = made.dimensions.get_mut(position).expect("it was found there");
        match &dimension.rule {
            Rule::Time { .. } => return Err(unknown()),
            // The rebalancer may have moved these buckets.
            Rule::Hash { buckets } if buckets.len() == usize::from(partitions) => {}
            Rule::Hash { .. } => dimension.rule = rule,
        }
        Ok(())
    }

    /// Returns the rule of the hash dimension at a position. Only the buckets of the placing dimension have nodes.
    fn hash_rule(
        &self,
        made: &Hypertable,
        position: usize,
        partitions: u16,
    ) -> Result<Rule, Reject> {
        if !(1..=PARTITIONS_MAX).contains(&partitions) {
            return Err(Reject::InvalidDimension(format!(
                "invalid number of partitions: must be between 1 and {PARTITIONS_MAX}"
            )));
        }
        let buckets = if position == PLACING_DIMENSION {
            self.new_buckets(&self.by_name(&made.data_nodes), partitions, made.replication_factor)
        } else {
            vec![Vec::new(); usize::from(partitions)]
        };
        Ok(Rule::Hash { buckets })
    }
}

fn set_interval(made: &mut Hypertable, wanted: i64) -> Result<(), Reject> {
    if wanted <= 0 {
        return Err(Reject::InvalidDimension(format!(
            "invalid interval {wanted}: it must be greater than 0"
        )));
    }
    for dimension in &mut made.dimensions {
        if let Rule::Time { interval, .. } = &mut dimension.rule {
            *interval = wanted;
        }
    }
    Ok(())
}
