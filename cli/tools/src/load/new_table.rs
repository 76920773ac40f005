//! `--create`: finds the columns of a new table, and its time column.

use anyhow::{Context, bail};
use hypertide_sql::functions::{quote_identifier, quote_literal};

use super::{
    column_profile::ColumnProfile,
    file::InputFile,
    input::{parquet_records::ParquetRecords, record::excerpt},
    options::{FileFormat, ReadOptions},
    row_encoder::is_index,
    table::{LoadColumn, LoadTable, plain_name},
    values::ValueKind,
};

/// The chunk interval grows beyond the default of a week until a file makes few chunks, or large ones.
const CHUNK_DAYS_MIN: i64 = 7;
const CHUNKS_WANTED: i64 = 16;
const CHUNK_ROWS_WANTED: i64 = 5_000_000;

/// A table to create.
pub(super) struct NewTable {
    pub(super) table: LoadTable,
    pub(super) statements: String,
    pub(super) guessed: Vec<GuessedTimes>,
}

/// A column whose texts or numbers become times.
pub(super) struct GuessedTimes {
    pub(super) column: String,
    /// Its first and last value, with the positions of their files.
    pub(super) ends: [(usize, String); 2],
}

impl NewTable {
    /// Reads the files, and the start of a stream.
    pub(super) fn infer(
        name: String,
        files: &[InputFile],
        options: &ReadOptions,
        time_column: Option<&str>,
    ) -> anyhow::Result<Self> {
        let joined = files.iter().find_map(InputFile::joined_time);
        let time_column = joined.map(|time| time.column.as_str()).or(time_column);
        let mut profile = TableProfile { columns: Vec::new(), rows: 0, options, time_column };
        for (position, file) in files.iter().enumerate() {
            profile.add_file(file, position).with_context(|| file.source.name.clone())?;
        }
        profile.choose_time_column()?;
        let columns = &profile.columns;
        columns.iter().for_each(ColumnProfile::warn_of_words);
        let time = columns.iter().find(|column| column.is_chosen);
        let definitions = columns
            .iter()
            .map(|column| format!("    {} {}", quote_identifier(&column.name), column.sql_type()));
        let mut statements =
            format!("CREATE TABLE {name} (\n{}\n);", definitions.collect::<Vec<_>>().join(",\n"));
        if let Some(time) = time {
            let days = time.span_days();
            let days =
                CHUNK_DAYS_MIN.max(days / CHUNKS_WANTED.max(profile.rows / CHUNK_ROWS_WANTED));
            let [table, column] = [&name, &time.name].map(|name| quote_literal(name));
            statements += &format!(
                "\nSELECT create_hypertable({table}, by_range({column}, INTERVAL '{days} days'));"
            );
        }
        let guessed = columns
            .iter()
            .filter(|column| {
                column.declared_time().is_none()
                    && ValueKind::of_type(column.sql_type()) == ValueKind::Time
            })
            .filter_map(|column| {
                Some(GuessedTimes { column: column.name.clone(), ends: column.ends.clone()? })
            })
            .collect();
        let columns = columns.iter().map(|column| LoadColumn {
            name: column.name.clone(),
            kind: ValueKind::of_type(column.sql_type()),
            sql_type: column.sql_type().to_owned(),
            has_default: false,
        });
        Ok(Self { table: LoadTable { name, columns: columns.collect() }, statements, guessed })
    }
}

struct TableProfile<'a> {
    columns: Vec<ColumnProfile>,
    rows: i64,
    options: &'a ReadOptions,
    time_column: Option<&'a str>,
}

impl TableProfile<'_> {
    fn add_file(&mut self, file: &InputFile, position: usize) -> anyhow::Result<()> {
        let rows_before = self.rows;
        let mut targets = Vec::new();
        self.add_fields(file, file.names(&*file.records(file.source.preview()?)?), &mut targets)?;
        file.preview(|record, names| {
            if names.len() > targets.len() {
                self.add_fields(file, names, &mut targets)?;
            }
            if let Some(layout) = file.layout.as_ref().filter(|layout| !layout.fits(record)) {
                return Err(layout.width_error(record));
            }
            self.rows += 1;
            for (field, target) in record.fields().zip(&targets) {
                let column = target.and_then(|at| self.columns.get_mut(at));
                if let Some(column) =
                    column.filter(|_| !self.options.null.iter().any(|null| null == field.text))
                {
                    column.add(field, file, position, record.line);
                }
            }
            Ok(true)
        })?;
        let rows = self.rows - rows_before;
        for value in file.folder_values(self.options)? {
            let name = plain_name(&value.name);
            let mut filled = targets.iter().flatten().filter_map(|at| self.columns.get(*at));
            if name.is_empty() || filled.any(|column| plain_name(&column.name) == name) {
                continue;
            }
            let at = self.find_column(&name, None);
            let column = self.columns.get_mut(at).expect("it was found");
            let values_before = column.values;
            column.add(value.field(), file, position, 1);
            column.values = values_before + (column.values - values_before) * rows;
        }
        Ok(())
    }

    /// Appends the column of each new field to `targets`.
    fn add_fields(
        &mut self,
        file: &InputFile,
        names: &[String],
        targets: &mut Vec<Option<usize>>,
    ) -> anyhow::Result<()> {
        let declared = match file.format {
            FileFormat::Parquet => ParquetRecords::open(file.source.file()?)?.sql_types,
            FileFormat::Csv | FileFormat::Jsonl => Vec::new(),
        };
        let names: Vec<&str> =
            names.iter().enumerate().map(|(at, name)| file.column_name(at, name)).collect();
        let plain_names: Vec<String> = names.iter().map(|name| plain_name(name)).collect();
        for (field, (heading, plain)) in
            names.iter().zip(&plain_names).enumerate().skip(targets.len())
        {
            let declared = declared.get(field);
            let is_row_number =
                is_index(file, heading, field) && declared.is_none_or(|name| name == "bigint");
            if heading.is_empty()
                || is_row_number
                || file.joined_column(field).is_some()
                || self.options.ignores(heading, field)
            {
                targets.push(None);
                continue;
            }
            let is_unique = !plain.is_empty()
                && plain_names.iter().filter(|other| *other == plain).count() == 1;
            let name = if is_unique && self.options.columns.is_empty() {
                plain.as_str()
            } else {
                *heading
            };
            targets.push(Some(self.find_column(name, declared)));
        }
        Ok(())
    }

    /// Returns the position of a column, which it adds if necessary.
    fn find_column(&mut self, name: &str, declared: Option<&String>) -> usize {
        if let Some((at, column)) =
            self.columns.iter_mut().enumerate().find(|(_, column)| column.name == name)
        {
            column.declared.take_if(|earlier| Some(&*earlier) != declared);
            return at;
        }
        let is_chosen =
            self.time_column.is_some_and(|chosen| plain_name(chosen) == plain_name(name));
        self.columns.push(ColumnProfile::new(name, declared.cloned(), is_chosen, self.options));
        self.columns.len() - 1
    }

    fn choose_time_column(&mut self) -> anyhow::Result<()> {
        if let Some(name) = self.time_column {
            if !self.columns.iter().any(|column| column.is_chosen) {
                bail!("the input has no column {} for --time-column", excerpt(name));
            }
            return Ok(());
        }
        let rows = self.rows;
        let times = self
            .columns
            .iter_mut()
            .filter(|column| column.values == rows && column.time_rank().is_some());
        let Some(time) = times.min_by_key(|column| column.time_rank()) else {
            note!(
                "warning: found no column of times without gaps, so this is an ordinary table, which each of its data nodes stores whole; for a hypertable, pass --time-column"
            );
            return Ok(());
        };
        time.is_chosen = true;
        let date = (!time.has_clock).then(|| time.name.clone());
        if let Some((date, clock)) =
            date.zip(self.columns.iter().find(|column| column.has_times_of_day()))
        {
            note!(
                "warning: column {date} has no time of day; to join it with {0}, pass --time-column {date},{0}",
                clock.name
            );
        }
        Ok(())
    }
}
