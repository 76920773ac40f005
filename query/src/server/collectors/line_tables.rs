//! Chooses the column for each value of line protocol, and defines the tables and columns that are missing.

#![expect(clippy::indexing_slicing, reason = "keys and columns are numbered by their positions")]

use std::collections::HashMap;

use hypertide_ingest::line_protocol::{CellValue, LineCell, short_name};
use hypertide_meta::catalog::{Catalog, Table};
use hypertide_proto::schema::ColumnType;
use hypertide_runtime::{
    Error,
    access::{Object, Right, Rights},
};
use hypertide_sql::{
    pg_types::pg_type::PgType,
    quoting::{qualified, quoted},
};

use super::table_access::{check_insert, check_key, partition_table};

/// The key of the tables that appear by themselves. A table without its first column is the user's own.
pub(super) const KEY: [&str; 3] = ["_series", "time", "_nanos"];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ValueKind {
    Text,
    Float,
    Integer,
    Numeric,
    Boolean,
}

/// The columns of a measurement's table, with those that its lines add.
pub(super) struct TableLayout<'a> {
    pub(super) table: Option<&'a Table>,
    /// The time column of a user's own table.
    pub(super) own_time: Option<&'a str>,
    /// Names, and the kinds that they take. The columns of a user's own table read all values as texts.
    pub(super) columns: Vec<(String, Option<ValueKind>)>,
    positions: HashMap<String, usize>,
    /// For each column, the number of the last line that gave it a value, counted from 1.
    last_lines: Vec<usize>,
    lines: usize,
    columns_max: usize,
    /// The reason why the role can add no column.
    denial: Option<Error>,
}

impl ValueKind {
    const fn of_value(value: CellValue) -> Self {
        match value {
            CellValue::Tag(_) | CellValue::Text(_) => Self::Text,
            CellValue::Float(_) => Self::Float,
            CellValue::Integer(_) => Self::Integer,
            CellValue::Large(_) => Self::Numeric,
            CellValue::Boolean(_) => Self::Boolean,
        }
    }

    fn of_type(column_type: ColumnType) -> Option<Self> {
        Some(match column_type {
            ColumnType::Text => Self::Text,
            ColumnType::Double => Self::Float,
            ColumnType::BigInt => Self::Integer,
            ColumnType::Boolean => Self::Boolean,
            other => (PgType::of_column(other) == PgType::NUMERIC).then_some(Self::Numeric)?,
        })
    }

    /// Returns the suffix of a column for conflicting values, and its type.
    pub(super) const fn names(self) -> [&'static str; 2] {
        match self {
            Self::Text => ["text", "text"],
            Self::Float => ["float", "double precision"],
            Self::Integer => ["integer", "bigint"],
            Self::Numeric => ["numeric", "numeric"],
            Self::Boolean => ["boolean", "boolean"],
        }
    }

    /// Returns true if a column of this kind holds the value exactly.
    fn takes(self, value: CellValue) -> bool {
        match (self, value) {
            (Self::Float, CellValue::Integer(own)) => own as f64 as i128 == i128::from(own),
            (Self::Integer, CellValue::Float(own)) => {
                own.fract() == 0.0 && i64::try_from(own as i128).is_ok()
            }
            (Self::Numeric, CellValue::Integer(_)) => true,
            _ => self == Self::of_value(value),
        }
    }
}

impl<'a> TableLayout<'a> {
    /// Returns the reason to refuse all lines if there can be no such table.
    pub(super) fn find(
        catalog: &'a Catalog,
        rights: &Rights,
        schema: &str,
        name: &str,
        columns_max: usize,
    ) -> Result<Self, Error> {
        let table = catalog.table_named(schema, name);
        let mut layout = Self {
            table,
            own_time: None,
            columns: Vec::new(),
            positions: HashMap::new(),
            last_lines: Vec::new(),
            lines: 0,
            columns_max,
            denial: None,
        };
        match table {
            None if catalog.is_name_taken(schema, name)
                || catalog.user_type_named(schema, name).is_some() =>
            {
                return Err(Error::of("22023", format!("\"{name}\" is not a table")));
            }
            None => {
                if catalog.schema_named(schema).is_some() {
                    rights.check(Right::Create, Object::Schema(schema))?;
                }
                layout.columns.extend(KEY.map(|own| (own.to_owned(), None)));
            }
            Some(table) => {
                check_insert(rights, table)?;
                if is_for_lines(table) {
                    check_key(table, &KEY)?;
                }
                layout.denial = rights.check(Right::Own, Object::Table(table)).err();
                layout.own_time = (!is_for_lines(table)).then(|| find_time(table)).transpose()?;
                layout.columns.extend(table.columns.columns.iter().map(|own| {
                    (
                        own.name.clone(),
                        match layout.own_time {
                            Some(time) => (own.name != time).then_some(ValueKind::Text),
                            None => ValueKind::of_type(own.column_type),
                        },
                    )
                }));
            }
        }
        layout.positions = layout.columns.iter().map(|own| own.0.clone()).zip(0..).collect();
        Ok(layout)
    }

    /// Appends the column of each cell of a line to `places`. `known` remembers the column with the name of each key.
    pub(super) fn place_line(
        &mut self,
        keys: &[String],
        cells: &[LineCell],
        known: &mut [Option<usize>],
        places: &mut Vec<usize>,
    ) -> Result<(), Error> {
        let (width, start) = (self.columns.len(), places.len());
        self.lines += 1;
        let placed = cells.iter().try_for_each(|cell| {
            let place = self.place_cell(
                &keys[cell.key as usize],
                cell.value,
                &mut known[cell.key as usize],
            )?;
            self.last_lines.resize(self.columns.len(), 0);
            self.last_lines[place] = self.lines;
            places.push(place);
            Ok(())
        });
        if placed.is_err() {
            places.truncate(start);
            cells.iter().for_each(|own| known[own.key as usize] = None);
            self.columns.drain(width..).for_each(|own| _ = self.positions.remove(&own.0));
        }
        placed
    }

    fn place_cell(
        &mut self,
        key: &str,
        value: CellValue,
        known: &mut Option<usize>,
    ) -> Result<usize, Error> {
        let kind = ValueKind::of_value(value);
        let fits = |own: &Self, at: usize| {
            own.columns[at].1.is_some_and(|kind| own.own_time.is_some() || kind.takes(value))
                && own.last_lines.get(at) != Some(&own.lines)
        };
        let mut at = match *known {
            Some(at) => at,
            None => *known.insert(self.find_column(key, kind)?),
        };
        if fits(self, at) {
            return Ok(at);
        }
        if self.own_time.is_none() {
            at = self.find_column(&short_name(&format!("{key}__{}", kind.names()[0])), kind)?;
        }
        fits(self, at).then_some(at).ok_or_else(|| {
            Error::of(
                "22023",
                format!("column \"{}\" has another type, or gets two values", self.columns[at].0),
            )
        })
    }

    fn find_column(&mut self, name: &str, kind: ValueKind) -> Result<usize, Error> {
        if let Some(at) = self.positions.get(name) {
            return Ok(*at);
        } else if self.own_time.is_some() {
            return Err(Error::of(
                "22023",
                format!(
                    "column \"{name}\" does not exist, and a table without _series is never altered"
                ),
            ));
        } else if let Some(denial) = &self.denial {
            return Err(denial.clone());
        } else if self.columns.len() >= self.columns_max {
            return Err(Error::of(
                "22023",
                format!(
                    "\"{name}\" exceeds the {} columns of a table (hypertide.ingest_max_columns)",
                    self.columns_max
                ),
            ));
        }
        self.positions.insert(name.to_owned(), self.columns.len());
        self.columns.push((name.to_owned(), Some(kind)));
        Ok(self.columns.len() - 1)
    }

    /// Returns the statements after which the table has all columns.
    pub(super) fn list_definitions(&self, schema: &str, name: &str) -> Vec<String> {
        let new = &self.columns[self.table.map_or(KEY.len(), |own| own.columns.columns.len())..];
        let new =
            Vec::from_iter(new.iter().filter_map(|(name, kind)| {
                Some(format!("{} {}", quoted(name), (*kind)?.names()[1]))
            }));
        let table = qualified(schema, name);
        match self.table {
            _ if new.is_empty() => Vec::new(),
            Some(_) => vec![format!(
                "ALTER TABLE {table} ADD IF NOT EXISTS {}",
                new.join(", ADD IF NOT EXISTS ")
            )],
            None => {
                let create = format!(
                    "CREATE TABLE {table} (time timestamptz, _nanos smallint, _series bigint, {}, PRIMARY KEY ({}))",
                    new.join(", "),
                    KEY.join(", "),
                );
                [create]
                    .into_iter()
                    .chain(partition_table(&table, ["time", "_series"], "7 days"))
                    .collect()
            }
        }
    }
}

pub(super) fn is_for_lines(table: &Table) -> bool {
    table.columns.column(KEY[0]).is_some()
}

fn find_time(table: &Table) -> Result<&str, Error> {
    let name =
        table.hypertable().and_then(|own| own.dimensions.first()).map_or("time", |own| &own.column);
    let oid =
        table.columns.column(name).map(|own| PgType::of(PgType::of_column(own.column_type).oid));
    match oid {
        Some(PgType::TIMESTAMPTZ | PgType::TIMESTAMP | PgType::DATE) => Ok(name),
        _ => Err(Error::of(
            "22023",
            format!("table \"{}\" needs a timestamp or date column \"{name}\"", table.name),
        )),
    }
}
