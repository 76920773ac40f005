//! Sequences. A command in the log takes each value before it is used, so that no failover can return it a second time.
//!
//! The command is no part of the transaction that uses the value. As in PostgreSQL, a rollback leaves a gap.

use std::fmt;

use hypertide_proto::{ids::TableId, schema::ColumnType, version::ClusterVersion};
use serde::{Deserialize, Serialize};

use super::RelationHeader;
use crate::catalog::{Catalog, Outcome, Reject, RowKey, apply::Step};

/// A sequence.
///
/// - Its options are [valid](SequenceOptions::check), and its position lies between their bounds.
/// - The column that owns it exists.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Sequence {
    /// Id; never reused.
    pub id: TableId,
    /// Name and owner.
    pub header: RelationHeader,
    /// Options.
    pub options: SequenceOptions,
    /// The column with which it is dropped.
    pub owned_by: Option<OwningColumn>,
    /// Incremented at every ALTER SEQUENCE, after which sessions discard their cached values.
    pub version: u32,
    /// Fencing number of the values that access nodes hold in reserve: they are void once it rises. `None` until the first
    /// [`SequenceMove::Reserve`], which makes it zero.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reserve_epoch: Option<u64>,
}

/// The options of CREATE SEQUENCE.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SequenceOptions {
    /// One of the integer types.
    pub data_type: ColumnType,
    /// First value.
    pub start: i64,
    /// Difference between a value and the one before it.
    pub increment: i64,
    /// Least value.
    pub min: i64,
    /// Greatest value.
    pub max: i64,
    /// Number of values that a session takes at once.
    pub cache: i64,
    /// True if the sequence continues at one bound after it has reached the other.
    pub cycle: bool,
}

/// The column that owns a sequence.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct OwningColumn {
    /// Its table.
    pub table: TableId,
    /// Its name in chunk stores.
    pub stored: String,
}

/// The state of a sequence, as `setval` sets it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SequencePosition {
    /// The value that was returned last; unless `is_called`, the next one.
    pub last_value: i64,
    /// True if `last_value` was returned.
    pub is_called: bool,
}

/// A change of the position of a sequence.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum SequenceMove {
    /// Takes this many values, or fewer if the sequence reaches its bound, but at least one.
    Take(u64),
    /// Sets the position, and voids all reserves.
    Set(SequencePosition),
    /// Like `Take`, for an access node that keeps some of the values for later calls.
    Reserve(u64),
    /// Frees the unused values of a reserve, unless it is void or later values were taken. Must be applied at most once:
    /// others may take the freed values up to the same end.
    GiveBack {
        /// The [`Sequence::reserve_epoch`] of the reserve.
        epoch: u64,
        /// Its last value.
        end: i64,
        /// The last value that was used.
        last: i64,
    },
    /// Voids all reserves.
    Recall,
}

impl SequenceOptions {
    /// Returns the least and the greatest value of an integer type.
    #[must_use]
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "bigint is the only other type of a sequence"
    )]
    pub const fn range_of(data_type: ColumnType) -> (i64, i64) {
        match data_type {
            ColumnType::SmallInt => (i16::MIN as i64, i16::MAX as i64),
            ColumnType::Integer => (i32::MIN as i64, i32::MAX as i64),
            _ => (i64::MIN, i64::MAX),
        }
    }

    /// Refuses options that contradict each other, with PostgreSQL's words.
    pub fn check(&self) -> Result<(), Reject> {
        let Self { data_type, start, increment, min, max, cache, .. } = *self;
        let (least, greatest) = Self::range_of(data_type);
        let outside = |name: &str, value: i64| {
            format!("{name} ({value}) is out of range for sequence data type {data_type}")
        };
        Err(Reject::InvalidSequence(match () {
            () if !data_type.integer() => {
                "sequence type must be smallint, integer, or bigint".to_owned()
            }
            () if increment == 0 => "INCREMENT must not be zero".to_owned(),
            () if !(least..=greatest).contains(&max) => outside("MAXVALUE", max),
            () if !(least..=greatest).contains(&min) => outside("MINVALUE", min),
            () if min >= max => format!("MINVALUE ({min}) must be less than MAXVALUE ({max})"),
            () if cache <= 0 => format!("CACHE ({cache}) must be greater than zero"),
            () => return self.check_bounds("START", start),
        }))
    }

    fn check_bounds(&self, clause: &str, value: i64) -> Result<(), Reject> {
        let Self { min, max, .. } = *self;
        Err(Reject::InvalidSequence(match value {
            _ if value < min => {
                format!("{clause} value ({value}) cannot be less than MINVALUE ({min})")
            }
            _ if value > max => {
                format!("{clause} value ({value}) cannot be greater than MAXVALUE ({max})")
            }
            _ => return Ok(()),
        }))
    }

    /// Returns the value that follows a position; `None` if the sequence has ended.
    fn next_value(&self, position: SequencePosition) -> Option<i64> {
        if !position.is_called {
            return Some(position.last_value);
        }
        let next = position.last_value.checked_add(self.increment);
        let wrapped = if self.increment > 0 { self.min } else { self.max };
        next.filter(|next| (self.min..=self.max).contains(next)).or(self.cycle.then_some(wrapped))
    }

    /// Returns the bound that the values approach.
    #[must_use]
    pub const fn end(&self) -> i64 {
        if self.increment > 0 { self.max } else { self.min }
    }
}

impl Sequence {
    /// Returns the call by which defaults take the next value. The catalog recognizes their dependency by this text.
    #[must_use]
    pub fn next_value_call(&self) -> String {
        Self::next_value_call_of(&self.header.schema, &self.header.name)
    }

    /// Like [`Self::next_value_call`], for a sequence that need not exist yet.
    #[must_use]
    pub fn next_value_call_of(schema: &str, name: &str) -> String {
        let quoted = |name: &str| {
            let is_plain =
                |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'_';
            match name.bytes().all(is_plain) {
                true => name.to_owned(),
                false => format!("\"{}\"", name.replace('"', "\"\"").replace('\'', "''")),
            }
        };
        format!("nextval('{}.{}'::REGCLASS)", quoted(schema), quoted(name))
    }
}

impl fmt::Display for SequenceMove {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Take(count) => write!(f, "take {count}"),
            Self::Set(to) => write!(f, "set {} called={}", to.last_value, to.is_called),
            Self::Reserve(count) => write!(f, "reserve {count}"),
            Self::GiveBack { epoch, end, last } => {
                write!(f, "give back from {end} to {last} epoch={epoch}")
            }
            Self::Recall => write!(f, "recall"),
        }
    }
}

impl Catalog {
    /// Returns the sequence with this id.
    #[must_use]
    pub fn sequence(&self, id: TableId) -> Option<&Sequence> {
        self.sequences.get(&id)
    }

    /// Returns the sequences of the scope, ordered by id.
    pub fn sequences(&self) -> impl Iterator<Item = &Sequence> {
        self.sequences.values().filter(|sequence| self.is_visible(sequence.id))
    }

    /// Returns the sequences that the columns of a table own. Visits all sequences.
    pub fn owned_sequences(
        &self,
        table: TableId,
    ) -> impl Iterator<Item = (&Sequence, &OwningColumn)> {
        let owned = self
            .sequences
            .values()
            .filter_map(|sequence| Some((sequence, sequence.owned_by.as_ref()?)));
        owned.filter(move |(_, column)| column.table == table)
    }

    /// Returns the position of a sequence; `None` if a [rebuild](crate::catalog::rebuild) has lost it.
    #[must_use]
    pub fn sequence_position(&self, id: TableId) -> Option<SequencePosition> {
        self.positions.get(&id).copied()
    }

    pub(super) fn create_sequence(
        &mut self,
        header: &RelationHeader,
        options: SequenceOptions,
        owned_by: Option<&OwningColumn>,
        step: &mut Step,
    ) -> Result<(), Reject> {
        self.check_new_name(&header.schema, &header.name)?;
        options.check()?;
        self.check_owning_column(owned_by)?;
        let id = self.next_relation_id();
        let mut header = header.clone();
        if self.cluster_version() >= ClusterVersion::DATABASES
            && let Some(table) = owned_by.and_then(|column| self.relation(column.table))
        {
            header.owner = self.relation_access(table).owner.into_owned();
        }
        let owned_by = owned_by.cloned();
        self.put_sequence(
            Sequence { id, header, options, owned_by, version: 1, reserve_epoch: None },
            step,
        );
        self.put_position(
            id,
            SequencePosition { last_value: options.start, is_called: false },
            step,
        );
        Ok(())
    }

    pub(super) fn alter_sequence(
        &mut self,
        id: TableId,
        options: SequenceOptions,
        owned_by: Option<&OwningColumn>,
        restart: Option<i64>,
        step: &mut Step,
    ) -> Result<(), Reject> {
        let old = self.sequence(id).ok_or(Reject::UnknownTable(id))?;
        options.check()?;
        self.check_owning_column(owned_by)?;
        if old.owned_by.as_ref() != owned_by && self.is_identity_sequence(old) {
            return Err(Reject::NotSupported(
                "cannot change ownership of identity sequence".to_owned(),
            ));
        }
        let restart = restart.map(|last_value| SequencePosition { last_value, is_called: false });
        if let Some(position) = restart.or_else(|| self.sequence_position(id)) {
            options.check_bounds("RESTART", position.last_value)?;
        }
        let version = old.version.wrapping_add(1);
        self.put_sequence(
            Sequence { options, owned_by: owned_by.cloned(), version, ..old.clone() },
            step,
        );
        self.void_reserves(id, step);
        if let Some(position) = restart {
            self.put_position(id, position, step);
        }
        Ok(())
    }

    /// Gives a sequence another schema or name, also in the defaults that call it.
    pub(crate) fn move_sequence_name(
        &mut self,
        id: TableId,
        schema: &str,
        name: &str,
        step: &mut Step,
    ) -> Result<(), Reject> {
        let mut sequence = self.sequence(id).ok_or(Reject::UnknownTable(id))?.clone();
        self.check_new_name(schema, name)?;
        let old_call = sequence.next_value_call();
        self.rename_domain_calls(&sequence, &Sequence::next_value_call_of(schema, name), step);
        let mut callers: Vec<_> =
            self.dependent_defaults(&sequence).map(|(table, _)| table.clone()).collect();
        schema.clone_into(&mut sequence.header.schema);
        name.clone_into(&mut sequence.header.name);
        callers.dedup_by_key(|table| table.id);
        for mut table in callers {
            for default in table.columns.columns.iter_mut().flat_map(|column| &mut column.default) {
                *default = default.replace(&old_call, &sequence.next_value_call());
            }
            self.put_table(table, step);
        }
        self.put_sequence(sequence, step);
        Ok(())
    }

    /// Takes values of a sequence, or sets its position.
    pub(crate) fn move_sequence(
        &mut self,
        id: TableId,
        how: SequenceMove,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let sequence = self.sequence(id).ok_or(Reject::UnknownTable(id))?;
        match how {
            SequenceMove::Take(wanted) => return self.take_values(id, wanted, step),
            SequenceMove::Reserve(wanted) => {
                let unfenced = sequence.reserve_epoch.is_none().then(|| sequence.clone());
                let values = self.take_values(id, wanted, step)?;
                if let Some(sequence) = unfenced {
                    self.put_sequence(Sequence { reserve_epoch: Some(0), ..sequence }, step);
                }
                return Ok(values);
            }
            SequenceMove::Set(position) => {
                sequence.options.check_bounds("setval", position.last_value)?;
                self.put_position(id, position, step);
                self.void_reserves(id, step);
            }
            SequenceMove::GiveBack { epoch, end, last } => {
                let after = |last_value| SequencePosition { last_value, is_called: true };
                if sequence.reserve_epoch == Some(epoch)
                    && self.sequence_position(id) == Some(after(end))
                {
                    sequence.options.check_bounds("last", last)?;
                    self.put_position(id, after(last), step);
                }
            }
            SequenceMove::Recall => self.void_reserves(id, step),
        }
        Ok(Outcome::Done)
    }

    fn void_reserves(&mut self, id: TableId, step: &mut Step) {
        if let Some(old @ Sequence { reserve_epoch: Some(epoch), .. }) = self.sequence(id) {
            let fenced = Sequence { reserve_epoch: Some(epoch + 1), ..old.clone() };
            self.put_sequence(fenced, step);
        }
    }

    fn take_values(
        &mut self,
        id: TableId,
        wanted: u64,
        step: &mut Step,
    ) -> Result<Outcome, Reject> {
        let Sequence { header: RelationHeader { name, .. }, options, .. } =
            self.sequence(id).ok_or(Reject::UnknownTable(id))?;
        let position =
            self.sequence_position(id).ok_or_else(|| Reject::SequenceLost(name.clone()))?;
        let first = options.next_value(position).ok_or_else(|| {
            let (bound, end) =
                (if options.increment > 0 { "maximum" } else { "minimum" }, options.end());
            Reject::SequenceEnded(format!("reached {bound} value of sequence \"{name}\" ({end})"))
        })?;
        let increment = options.increment;
        let steps =
            wanted.saturating_sub(1).min(first.abs_diff(options.end()) / increment.unsigned_abs());
        let last_value = i128::from(first) + i128::from(steps) * i128::from(increment);
        let last_value = i64::try_from(last_value).expect("it lies between the bounds");
        self.put_position(id, SequencePosition { last_value, is_called: true }, step);
        Ok(Outcome::Values { first, increment, count: steps + 1 })
    }

    fn put_position(&mut self, id: TableId, position: SequencePosition, step: &mut Step) {
        self.positions.insert(id, position);
        step.changes.touch(RowKey::Position(id));
    }

    /// Returns true if an identity column owns the sequence.
    #[must_use]
    pub fn is_identity_sequence(&self, sequence: &Sequence) -> bool {
        let owner = sequence.owned_by.as_ref();
        let column = owner
            .and_then(|owner| self.table(owner.table)?.columns.column_stored_as(&owner.stored));
        column.is_some_and(|column| {
            column.is_identity() && column.default == Some(sequence.next_value_call())
        })
    }

    /// Refuses an owning column that does not exist.
    pub(in crate::catalog) fn check_owning_column(
        &self,
        column: Option<&OwningColumn>,
    ) -> Result<(), Reject> {
        let Some(OwningColumn { table, stored }) = column else { return Ok(()) };
        let found = self.existing(*table)?.columns.column_stored_as(stored);
        found.map(drop).ok_or_else(|| Reject::UnknownColumn(stored.clone()))
    }
}
