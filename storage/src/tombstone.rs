//! Tombstones: deletes whose rows are still in the segments, given as a list of rows or as a predicate.
//!
//! A tombstone is sent, journaled and committed as a part of a transaction, like rows. It takes effect at its commit
//! number `csn`: scans at this or a later snapshot no longer see the rows that it deletes. It deletes only rows that
//! were committed up to the tombstone's own snapshot. Every replica evaluates it over the same rows, whatever their
//! layout, so that replicas agree.
//!
//! Rows are identified by their values, not by their position: a statement deletes either all or none of the rows with
//! equal values in the columns that it read. So any condition, however complex, can be expressed as the list of
//! distinct values that these columns have in the deleted rows.
//!
//! ```text
//! payload  0  "HTdl"     4    never the start of a payload of rows: those are zstd frames
//!          4  version    1    2 for a change, 3 for other roles, 4 with a scope
//!          5  tombstone       MessagePack; the values of listed rows are encoded as a payload of rows.
//!                             In version 3 the role precedes it, in version 4 the role and the scope.
//! ```
//!
//! - In its own transaction, a tombstone deletes rows of parts with smaller numbers. They disappear at the commit.
//! - If rows lack a column, a list compares the default that the column has for older rows, and a predicate compares
//!   NULL. A test whose value does not fit the column's type matches no row, so that nothing is deleted by mistake.
//! - A tombstone also reserves the places that its transaction has read, given as hashes, or a range of time. If two
//!   transactions reserve a common place and neither sees the other, one of them is refused at prepare (see
//!   `Replicas`). A tombstone that only reserves deletes no row.

use std::sync::Arc;

use arrow::{
    array::{Array, ArrayRef, new_null_array},
    buffer::BooleanBuffer,
    compute::cast,
    datatypes::{DataType, Field, FieldRef, Metadata},
    row::{RowConverter, SortField},
};
use hypertide_proto::{
    ids::Csn,
    predicate::{Predicate, Test, Value},
    row_lock::LockStrength,
    schema::{OLDER_BYTES_KEY, OLDER_ROWS_KEY},
};
use serde::{Deserialize, Serialize};

use crate::{
    Error,
    batch::{self, Encoded},
    exact,
    segment::Segment,
};

mod dead_rows;
mod deletes;
mod list;
mod log;
mod place_scope;
mod row_table;
mod run;

pub(crate) use self::{
    dead_rows::BlockFinding,
    deletes::Deletes,
    list::Blob,
    log::{DeleteLog, RemainingDeletes},
    place_scope::ScopedPlaces,
    run::{DeleteRun, PackedRun},
};
pub use self::{list::Listed, place_scope::PlaceScope};

const MAGIC: [u8; 4] = *b"HTdl";
const VERSION: u8 = 2;
const VERSION_WITH_ROLE: u8 = 3;
const VERSION_WITH_SCOPE: u8 = 4;
/// Maximum size of an encoded tombstone, in bytes.
pub const TOMBSTONE_BYTES_MAX: usize = 4 << 20;

/// A delete of rows committed up to `snapshot` that pass the predicate and, if rows are listed, are in the list.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Tombstone {
    /// Rows committed after this snapshot are not deleted.
    pub snapshot: Csn,
    /// Sorted hashes of the reserved places; `None` reserves all rows within the times of the scope.
    pub touched: Option<Vec<u64>>,
    /// The predicate. It is evaluated exactly for every row, not only to exclude blocks.
    pub predicate: Predicate,
    /// The listed rows; `None` deletes all rows that pass the predicate.
    pub listed: Option<Listed>,
    /// The purpose. Chunk files do not store it, since only changes delete rows.
    #[serde(skip)]
    pub role: TombstoneRole,
    /// The rule and the times of the places. Any but [`PlaceScope::UNBOUNDED`] needs cluster version 8.
    #[serde(skip)]
    pub scope: PlaceScope,
}

/// The purpose of a part without rows. All but a change need cluster version 5.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum TombstoneRole {
    /// The transaction deletes or writes rows at the reserved places.
    #[default]
    Change,
    /// The transaction locks the rows at the reserved places.
    Lock(LockStrength),
    /// The part reserves nothing, and makes the parts before it void (`chunk/undone.rs`).
    Undo {
        /// Number of the first void part.
        from: u32,
    },
    /// A change that replaces rows by others with the same keys. It needs cluster version 6.
    NoKeyChange,
}

impl TombstoneRole {
    /// Returns true if the rows at the reserved places may change.
    pub(crate) const fn is_change(self) -> bool {
        match self {
            Self::Change | Self::NoKeyChange => true,
            Self::Lock(_) | Self::Undo { .. } => false,
        }
    }
}

/// A committed tombstone.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub(crate) struct Delete {
    /// The commit number; the delete applies to this and later snapshots.
    pub(crate) csn: Csn,
    pub(crate) tombstone: Tombstone,
}

impl Tombstone {
    /// Creates a delete of all rows that pass a predicate. It reserves the whole chunk.
    #[must_use]
    pub fn passing(snapshot: Csn, predicate: Predicate) -> Self {
        Self {
            snapshot,
            touched: None,
            predicate,
            listed: None,
            role: TombstoneRole::Change,
            scope: PlaceScope::UNBOUNDED,
        }
    }

    /// Creates a reservation that deletes no row.
    #[must_use]
    pub fn reserving(snapshot: Csn, touched: Option<Vec<u64>>) -> Self {
        let listed = Some(Listed::default());
        Self { touched, listed, ..Self::passing(snapshot, Predicate::default()) }
    }

    /// Creates a lock of rows that stay unchanged.
    #[must_use]
    pub fn locking(snapshot: Csn, touched: Option<Vec<u64>>, strength: LockStrength) -> Self {
        Self { role: TombstoneRole::Lock(strength), ..Self::reserving(snapshot, touched) }
    }

    /// Creates a part that undoes the earlier parts of its transaction and chunk, from number `from` on.
    #[must_use]
    pub fn undoing(from: u32) -> Self {
        Self { role: TombstoneRole::Undo { from }, ..Self::reserving(Csn(0), Some(Vec::new())) }
    }

    /// Returns the strength with which it holds its places.
    #[must_use]
    pub const fn strength(&self) -> LockStrength {
        match self.role {
            TombstoneRole::Lock(strength) => strength,
            TombstoneRole::NoKeyChange => LockStrength::NoKeyUpdate,
            TombstoneRole::Change | TombstoneRole::Undo { .. } => LockStrength::Update,
        }
    }

    /// Encodes the tombstone as the payload of a part without rows.
    pub fn encode(&self) -> Result<Encoded, Error> {
        let mut payload = MAGIC.to_vec();
        let written = if self.scope != PlaceScope::UNBOUNDED {
            payload.push(VERSION_WITH_SCOPE);
            rmp_serde::encode::write(&mut payload, &(self.role, self.scope, self))
        } else if self.role == TombstoneRole::Change {
            payload.push(VERSION);
            rmp_serde::encode::write(&mut payload, self)
        } else {
            payload.push(VERSION_WITH_ROLE);
            rmp_serde::encode::write(&mut payload, &(self.role, self))
        };
        written.map_err(|error| Error::Invalid(format!("cannot encode a delete: {error}")))?;
        if payload.len() > TOMBSTONE_BYTES_MAX {
            let bytes = payload.len();
            let what =
                format!("a delete of {bytes} bytes exceeds the limit of {TOMBSTONE_BYTES_MAX}");
            return Err(Error::Invalid(what));
        }
        let listed = self.listed.as_ref().map_or(0, Listed::decoded_bytes);
        Ok(Encoded {
            rows: 0,
            hash: crate::batch::hash(&payload),
            decoded_bytes: payload.len() as u32 + listed,
            payload: payload.into(),
        })
    }

    /// Decodes the tombstone in a payload; `None` if the payload holds rows.
    pub(crate) fn decode(payload: &[u8]) -> Option<Result<Self, Error>> {
        let rest = payload.strip_prefix(&MAGIC)?;
        let wrong = |what: &str| Error::Invalid(format!("cannot decode a delete: {what}"));
        let decoded = match rest.split_first() {
            _ if payload.len() > TOMBSTONE_BYTES_MAX => return Some(Err(wrong("it is too large"))),
            Some((&VERSION, body)) => rmp_serde::from_slice::<Self>(body),
            Some((&VERSION_WITH_ROLE, body)) => {
                rmp_serde::from_slice::<(TombstoneRole, Self)>(body)
                    .map(|(role, tombstone)| Self { role, ..tombstone })
            }
            Some((&VERSION_WITH_SCOPE, body)) => {
                rmp_serde::from_slice::<(TombstoneRole, PlaceScope, Self)>(body)
                    .map(|(role, scope, tombstone)| Self { role, scope, ..tombstone })
            }
            Some((version, _)) => return Some(Err(wrong(&format!("unknown version {version}")))),
            None => return Some(Err(wrong("it ends early"))),
        };
        Some(match decoded {
            Ok(one) if !one.role.is_change() && one.takes_rows() => {
                Err(wrong("its role deletes no rows"))
            }
            Ok(one) if one.scope.last < one.scope.first => Err(wrong("its times are not in order")),
            Ok(one) => one.checked(),
            Err(error) => Err(wrong(&error.to_string())),
        })
    }

    /// Returns the reservation.
    pub(crate) fn places(&self) -> ScopedPlaces<'_> {
        ScopedPlaces { hashes: self.touched.as_deref(), scope: self.scope }
    }

    /// Returns true if both may reserve the same row or key, with any strength.
    #[must_use]
    pub fn overlaps(&self, other: &Self) -> bool {
        self.places().overlaps(other.places())
    }

    /// Validates the parts of a decoded tombstone that would otherwise fail only on use.
    fn checked(self) -> Result<Self, Error> {
        if let Some(touched) = &self.touched
            && !touched.is_sorted()
        {
            let what = "cannot decode a delete: its places are not in order";
            return Err(Error::Invalid(what.to_owned()));
        }
        if let Some(listed) = &self.listed {
            listed.values()?;
        }
        Ok(self)
    }

    /// Returns true if it may delete rows; false if it only reserves places.
    #[must_use]
    pub fn takes_rows(&self) -> bool {
        self.listed.as_ref().is_none_or(|listed| listed.rows() > 0)
    }

    /// Returns its cost, as defined in the head of `tombstone/log.rs`.
    pub(crate) fn cost(&self) -> u64 {
        self.listed.as_ref().map_or(log::PREDICATE_COST, |listed| listed.rows().into())
    }

    /// Returns the cost of the tombstones of one commit.
    pub(crate) fn cost_of_commit<'a>(tombstones: impl Iterator<Item = &'a Self>) -> u64 {
        let mut predicates = Vec::new();
        let mut cost = 0;
        for tombstone in tombstones {
            if tombstone.listed.is_none() {
                if predicates.contains(&&tombstone.predicate) {
                    continue;
                }
                predicates.push(&tombstone.predicate);
            }
            cost += tombstone.cost();
        }
        cost
    }

    /// Returns a copy without the list of rows and without the reservation.
    fn without_rows(&self) -> Self {
        Self {
            touched: Some(Vec::new()),
            role: self.role,
            ..Self::passing(self.snapshot, self.predicate.clone())
        }
    }

    /// Returns a copy without the reservation, which is not needed after the commit.
    pub(crate) fn without_places(&self) -> Self {
        Self { listed: self.listed.clone(), ..self.without_rows() }
    }

    /// Returns true if it may delete rows of this block.
    fn concerns_block(&self, segment: &Segment, block: usize) -> bool {
        let early = segment.block_csn_range(block).is_none_or(|(min, _)| min <= self.snapshot);
        early && self.predicate.may_pass(|column| segment.block_zone(block, column))
    }

    /// Returns the rows that pass the predicate. `column` returns the values of a column, or `None` if the rows lack
    /// it.
    fn passed(&self, rows: usize, column: &mut Column<'_>) -> Result<BooleanBuffer, Error> {
        let mut passed = BooleanBuffer::new_set(rows);
        for term in &self.predicate.terms {
            let array = column(&term.column)?;
            let array = array.unwrap_or_else(|| new_null_array(&DataType::Null, rows));
            let absent = array.data_type().is_null();
            let possible = match &term.test {
                Test::IsNull => true,
                Test::IsNotNull => !absent,
                test => !absent && fits(test, batch::plain_type(array.data_type())),
            };
            if !possible {
                return Ok(BooleanBuffer::new_unset(rows));
            }
            passed = &passed & exact::passing(&term.test, array.as_ref()).values();
        }
        Ok(passed)
    }
}

/// Returns the values of a column; `None` if the rows lack it.
type Column<'a> = dyn FnMut(&str) -> Result<Option<ArrayRef>, Error> + 'a;

/// Creates the converter that encodes rows of these columns as comparable bytes.
fn converter(columns: &[FieldRef]) -> Result<RowConverter, Error> {
    let sort = |field: &FieldRef| SortField::new(field.data_type().clone());
    RowConverter::new(columns.iter().map(sort).collect())
        .map_err(|error| Error::Invalid(format!("cannot identify rows by these columns: {error}")))
}

/// Returns the values without dictionary encoding.
fn plain(array: &ArrayRef) -> Result<ArrayRef, Error> {
    match batch::plain_type(array.data_type()) {
        plain if plain == array.data_type() => Ok(Arc::clone(array)),
        plain => cast(array, plain)
            .map_err(|error| Error::Invalid(format!("cannot decode a dictionary: {error}"))),
    }
}

/// Returns the fields with only the properties that matter when listed rows are compared.
fn columns_of(fields: &[FieldRef]) -> Vec<FieldRef> {
    let bare = |field: &FieldRef| {
        let older = [OLDER_ROWS_KEY, OLDER_BYTES_KEY];
        let older = older.into_iter().filter_map(|key| Some((key, field.metadata().get(key)?)));
        let plain = batch::plain_type(field.data_type()).clone();
        let field = Field::new(field.name(), plain, true);
        Arc::new(field.with_metadata(older.collect::<Metadata>()))
    };
    fields.iter().map(bare).collect()
}

/// Returns true if the values of a test fit the type of a column. [`exact::passing`] would let every row pass
/// otherwise.
fn fits(test: &Test, data_type: &DataType) -> bool {
    let values: &[Value] = match test {
        Test::Lt(value) | Test::LtEq(value) | Test::Gt(value) | Test::GtEq(value) => {
            std::slice::from_ref(value)
        }
        Test::In(values) => values,
        Test::IsNull | Test::IsNotNull => &[],
    };
    values.iter().all(|value| match value {
        Value::Int(_) => {
            let decimal = matches!(data_type, DataType::Decimal128(..));
            decimal || data_type.is_signed_integer() || data_type.is_temporal()
        }
        Value::Float(_) => data_type.is_floating(),
        Value::Text(_) => *data_type == DataType::Utf8,
        Value::Bytes(_) => *data_type == DataType::Binary,
        Value::Bool(_) => *data_type == DataType::Boolean,
    })
}

#[cfg(test)]
mod tests {
    use arrow::{
        array::{Float64Array, Int64Array, RecordBatch, StringArray},
        datatypes::{Field, Schema},
    };
    use hypertide_proto::predicate::Term;

    use super::*;

    fn tombstone(terms: Vec<(&str, Test)>) -> Tombstone {
        let term = |(column, test): (&str, Test)| Term { column: column.to_owned(), test };
        let terms = terms.into_iter().map(term).collect();
        Tombstone::passing(Csn(10), Predicate { terms })
    }

    fn batch() -> RecordBatch {
        let fields = [
            Field::new("n", DataType::Int64, true),
            Field::new("f", DataType::Float64, true),
            Field::new("s", DataType::Utf8, true),
        ];
        let columns: Vec<ArrayRef> = vec![
            Arc::new(Int64Array::from(vec![Some(1), None, Some(3)])),
            Arc::new(Float64Array::from(vec![Some(f64::NAN), Some(-0.0), None])),
            Arc::new(StringArray::from(vec![Some("a"), Some("b"), None])),
        ];
        RecordBatch::try_new(Arc::new(Schema::new(fields.to_vec())), columns).expect("it fits")
    }

    fn kept_rows(terms: Vec<(&str, Test)>, csns: [u64; 3]) -> [bool; 3] {
        let batch = batch();
        let column = |name: &str| Ok(batch.column_by_name(name).map(Arc::clone));
        let log = DeleteLog::default();
        log.add_pending(&tombstone(terms)).expect("it is one");
        let deletes = Deletes::at(Csn(0), [Arc::new(log)]);
        let kept = deletes.kept(&csns, None, column).expect("kinds agree");
        let kept: Option<Vec<bool>> = kept.map(|kept| kept.values().iter().collect());
        kept.map_or([true; 3], |kept| kept.try_into().expect("as many as there were"))
    }

    #[test]
    fn only_early_rows_that_pass_go() {
        assert_eq!(kept_rows(vec![], [10, 11, 1]), [false, true, false]);
        let test = Test::GtEq(Value::Int(1));
        assert_eq!(kept_rows(vec![("n", test.clone())], [1, 1, 1]), [false, true, false]);
        assert_eq!(kept_rows(vec![("n", test)], [11, 11, 11]), [true; 3]);
        assert!(!kept_rows(vec![("f", Test::In(vec![Value::Float(0.0)]))], [1; 3])[1]);
        assert!(!kept_rows(vec![("s", Test::IsNull), ("n", Test::IsNotNull)], [1; 3])[2]);
    }

    #[test]
    fn a_column_that_is_not_there_is_null() {
        assert_eq!(kept_rows(vec![("new", Test::IsNull)], [1; 3]), [false; 3]);
        assert_eq!(kept_rows(vec![("new", Test::IsNotNull)], [1; 3]), [true; 3]);
        assert_eq!(kept_rows(vec![("new", Test::Lt(Value::Int(5)))], [1; 3]), [true; 3]);
    }

    #[test]
    fn another_kind_of_value_deletes_nothing() {
        let text = || Value::Text("x".into());
        assert_eq!(kept_rows(vec![("n", Test::Lt(text()))], [1; 3]), [true; 3]);
        assert_eq!(
            kept_rows(vec![("n", Test::In(vec![Value::Int(1), text()]))], [1; 3]),
            [true; 3]
        );
    }

    #[test]
    fn payloads_survive_and_are_told_from_rows() {
        let value = Value::Int(i128::MIN);
        let tombstone = tombstone(vec![("n", Test::Gt(value)), ("f", Test::In(vec![]))]);
        let encoded = tombstone.encode().expect("it is small");
        assert_eq!((encoded.rows, encoded.decoded_bytes as usize), (0, encoded.payload.len()));
        let decoded = Tombstone::decode(&encoded.payload).expect("it is one").expect("it is whole");
        assert_eq!(decoded, tombstone);
        for end in 4..encoded.payload.len() {
            assert!(Tombstone::decode(&encoded.payload[..end]).expect("it is one").is_err());
        }
        let rows = crate::batch::encode(&batch()).expect("it is small");
        assert!(Tombstone::decode(&rows.payload).is_none());
    }
}
