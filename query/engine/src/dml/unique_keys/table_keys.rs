//! The values that rows have in the unique keys of their table.

use std::{collections::BTreeSet, sync::Arc};

use arrow::{
    array::{Array, ArrayRef, AsArray, BooleanArray, RecordBatch},
    row::{RowConverter, SortField},
};
use datafusion::{
    common::HashSet,
    logical_expr::{Expr, ident},
};
use hypertide_distributed::value_hashes::value_hashes;
use hypertide_meta::catalog::Table;
use hypertide_planner::table_lookup::{TableLookup, comparable};
use hypertide_proto::schema::{Column, Key};
use hypertide_runtime::Error;
use hypertide_sql::{functions::call::comparison_keys, pg_types::pg_type::PgType};
use hypertide_system_catalog::row_expression::KeyTexts;
use hypertide_write::row_places::KeyPlaces;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::session::{
    Frame,
    compiled::{KeyLookups, KeyProgram, KeyPrograms},
    statement_cache::table_parts::TablePart,
};

/// Encoded values of a key, one for each row; `None` if the row can conflict with no other.
pub(super) type Values = Vec<Option<Box<[u8]>>>;

/// Returns true if no two rows conflict with each other.
pub(super) fn are_distinct(values: &Values) -> bool {
    let mut seen = HashSet::with_capacity(values.len());
    values.iter().flatten().all(|value| seen.insert(value))
}

/// The keys of a table, with their expressions ready to run. All rows must have exactly the table's columns.
pub(crate) struct TableKeys<'a> {
    pub(super) table: &'a Table,
    frame: &'a Frame,
    programs: Arc<KeyPrograms>,
}

/// The elements of one key in a batch of rows.
pub(super) struct KeyElements {
    pub(super) values: Vec<(ArrayRef, PgType)>,
    /// The rows that pass the predicate; `None` for a total key.
    pub(super) indexed: Option<BooleanArray>,
    nulls_not_distinct: bool,
}

impl<'a> TableKeys<'a> {
    /// Prepares the keys. Costs nothing unless one of them is computed.
    pub(crate) async fn new(frame: &'a Frame, table: &'a Table) -> Result<Self, Error> {
        let programs = match table.columns.keys.iter().all(Key::is_total) {
            true => Arc::default(),
            false => Box::pin(KeyPrograms::compile(frame, table)).await?,
        };
        Ok(Self { table, frame, programs })
    }

    pub(super) fn elements_of(&self, key: &Key, rows: &RecordBatch) -> Result<KeyElements, Error> {
        let nulls_not_distinct = key.nulls_not_distinct;
        let Some(KeyProgram { program, types, .. }) = self.program_of(key) else {
            let value = |at| {
                (
                    Arc::clone(rows.column(at)),
                    PgType::of_column(column_at(self.table, at).column_type),
                )
            };
            let values = self.table.columns.key_positions(key).into_iter().map(value).collect();
            return Ok(KeyElements { values, indexed: None, nulls_not_distinct });
        };
        let results = program
            .run_here(rows.clone(), &self.frame.execution(&[]))?
            .expect("the program filters no rows");
        let values = results.columns().iter().cloned().zip(types.iter().copied()).skip(1).collect();
        Ok(KeyElements {
            values,
            indexed: Some(results.column(0).as_boolean().clone()),
            nulls_not_distinct,
        })
    }

    /// Returns the condition and the elements of a key for a scan of the table.
    pub(super) fn expressions_of(&self, key: &Key) -> (Option<Expr>, Vec<Expr>) {
        let Some(program) = self.program_of(key) else {
            let positions = self.table.columns.key_positions(key).into_iter();
            return (None, positions.map(|at| ident(&column_at(self.table, at).name)).collect());
        };
        let mut all = program.scanned.iter().cloned();
        (all.next(), all.collect())
    }

    /// Returns the lookups by the keys; `None` if only queries can search for them.
    pub(crate) fn lookups(&self) -> Option<Arc<KeyLookups>> {
        let Self { table, frame, programs } = self;
        if table.hypertable().is_some()
            || programs.use_session
            || !frame.ctx.statement().caches_plans
        {
            return None;
        }
        let place = frame.place_of_part(table, TablePart::KeyLookups);
        if let Some(known) = place.find() {
            return Some(known);
        }
        let none = RecordBatch::new_empty(table.columns.to_arrow());
        let lookup = |key: &Key| {
            let types = match self.program_of(key) {
                Some(program) => program.types.iter().skip(1).copied().collect(),
                None => Vec::from_iter(
                    self.elements_of(key, &none).ok()?.values.iter().map(|own| own.1),
                ),
            };
            // An element of a partial key is NULL where the condition fails.
            let elements = self.expressions_of(key).1.into_iter().zip(types);
            let keys = elements.map(|(element, pg_type)| comparable(element, pg_type).ok());
            TableLookup::of_rows(table, &keys.collect::<Option<Vec<_>>>()?, &frame.ctx)
        };
        Some(place.keep(KeyLookups { by_key: table.columns.keys.iter().map(lookup).collect() }))
    }

    /// Encodes the values of a key.
    pub(super) fn values_of(&self, key: &Key, rows: &RecordBatch) -> Result<Values, Error> {
        if rows.num_rows() == 0 {
            return Ok(Vec::new());
        }
        let elements = self.elements_of(key, rows)?;
        // Values such as 1.0 and 1.00 are equal, but their bytes differ.
        let keys = elements.values.iter().map(|(array, pg_type)| comparison_keys(array, *pg_type));
        let arrays: Vec<ArrayRef> = keys.collect::<Result<_, _>>()?;
        let fields = arrays.iter().map(|array| SortField::new(array.data_type().clone())).collect();
        let converted = RowConverter::new(fields)?.convert_columns(&arrays)?;
        let values = converted.iter().enumerate();
        Ok(values
            .map(|(at, row)| elements.may_conflict(at).then(|| Box::from(row.as_ref())))
            .collect())
    }

    /// Returns true if lookups can search for all keys of these rows.
    pub(super) fn has_lookup_for_each(&self, rows: &RecordBatch) -> Result<bool, Error> {
        let has_all = self.lookups().is_some_and(|own| own.by_key.iter().all(Option::is_some));
        let mut keys = self.table.columns.keys.iter().filter(|key| key.nulls_not_distinct);
        keys.try_fold(
            has_all,
            |all, key| Ok(all && !self.elements_of(key, rows)?.has_equal_nulls()),
        )
    }

    /// Returns true if no two of these rows have a key in common.
    pub(super) fn are_listed_once(&self, rows: &RecordBatch) -> Result<bool, Error> {
        let mut keys = self.table.columns.keys.iter().filter(|_| rows.num_rows() > 1);
        keys.try_fold(true, |all, key| Ok(all && are_distinct(&self.values_of(key, rows)?)))
    }

    /// Returns the places that new rows reserve for the computed keys.
    ///
    /// A row that loses such a key reserves none: a writer of the key finds that row, and waits for its other places.
    pub(super) fn computed_places(&self, rows: &RecordBatch) -> Result<Vec<KeyPlaces>, Error> {
        let mut all = Vec::new();
        for KeyProgram { key, .. } in &self.programs.all {
            let elements = self.elements_of(key, rows)?;
            // Unlike the name and the text of the key, these names never change.
            let seed =
                key.columns_read().fold(0, |seed, name| xxh3_64_with_seed(name.as_bytes(), seed));
            let mut places = vec![seed; rows.num_rows()];
            for (array, pg_type) in &elements.values {
                for (place, hash) in places.iter_mut().zip(value_hashes(array, *pg_type)?) {
                    *place = xxh3_64_with_seed(&hash.to_be_bytes(), *place);
                }
            }
            let places = places.into_iter().enumerate();
            all.push(
                places.map(|(row, place)| elements.may_conflict(row).then_some(place)).collect(),
            );
        }
        Ok(all)
    }

    /// Returns the error for a row whose key already exists.
    pub(super) fn duplicate(
        &self,
        frame: &Frame,
        key: &Key,
        row: &RecordBatch,
    ) -> Result<Error, Error> {
        let mut values = Vec::new();
        for (array, pg_type) in self.elements_of(key, row)?.values {
            let text = frame.user_types().value_text(&array, pg_type, frame.text_style());
            values.push(text.unwrap_or_else(|| "null".to_owned()));
        }
        let names = KeyTexts::of(&self.table.columns, key).elements.join(", ");
        let message =
            format_args!("duplicate key value violates unique constraint \"{}\"", key.name);
        let error = Error::of("23505", message).on_constraint(self.table, &key.name);
        // An UPDATE keeps values that its role may not read.
        Ok(match frame.rights.reads_all_rows(self.table) {
            true => error
                .with_detail(format_args!("Key ({names})=({}) already exists.", values.join(", "))),
            false => error,
        })
    }

    fn program_of(&self, key: &Key) -> Option<&KeyProgram> {
        self.programs.all.iter().find(|program| program.key == *key)
    }
}

impl KeyElements {
    /// Returns true if a NULL in these rows may equal another one.
    pub(super) fn has_equal_nulls(&self) -> bool {
        self.nulls_not_distinct && self.values.iter().any(|(array, _)| array.null_count() > 0)
    }

    fn may_conflict(&self, row: usize) -> bool {
        self.indexed.as_ref().is_none_or(|indexed| indexed.value(row))
            && (self.nulls_not_distinct || self.values.iter().all(|(array, _)| array.is_valid(row)))
    }
}

/// Returns the positions of the columns in which a row that has a value of the key differs from all others.
pub(super) fn identifying_positions(table: &Table, key: &Key) -> Vec<usize> {
    if key.is_total() {
        return table.columns.key_positions(key);
    }
    let read: BTreeSet<&str> = key.columns_read().map(String::as_str).collect();
    let positions = 0..table.columns.columns.len();
    positions
        .filter(|at| read.is_empty() || read.contains(column_at(table, *at).stored_name()))
        .collect()
}

fn column_at(table: &Table, position: usize) -> &Column {
    table.columns.columns.get(position).expect("it is a column's position")
}
