//! A time that has no named field of its own: one in several fields, or the index of a data frame.

use anyhow::{Context, bail};

use super::{
    csv_layout::is_written_time,
    file::InputFile,
    input::record::{Record, excerpt},
    options::ReadOptions,
    table::{LoadTable, plain_name},
    values::{ValueKind, is_null_word},
};

/// The name under which pandas stores an index without a name in Parquet.
pub(super) const PANDAS_INDEX: &str = "__index_level_0__";

/// The fields of a time, and the column that takes it.
pub(super) struct TimeFields {
    /// The field that gets the whole time.
    pub(super) last: usize,
    /// The fields whose texts precede its own.
    pub(super) leading: Vec<usize>,
    pub(super) column: String,
}

impl TimeFields {
    /// Finds the fields that `--time-column` lists, or else an index of times.
    pub(super) fn find(
        file: &InputFile,
        table: Option<&LoadTable>,
        time_column: Option<&str>,
        options: &ReadOptions,
    ) -> anyhow::Result<Option<Self>> {
        let mut names = file.names(&*file.records(file.source.preview()?)?).to_vec();
        let mut first = Record::default();
        file.preview(|record, known| {
            first.clone_from(record);
            names = known.to_vec();
            Ok(false)
        })?;
        let position =
            |wanted: &str| names.iter().position(|name| plain_name(name) == plain_name(wanted));
        if let Some(list) =
            time_column.filter(|list| list.contains(',') && position(list).is_none())
        {
            let missing =
                |name| format!("the input has no column {} for --time-column", excerpt(name));
            let fields = list.split(',').map(|name| position(name).with_context(|| missing(name)));
            let mut leading = fields.collect::<anyhow::Result<Vec<_>>>()?;
            let mut parts = leading.iter().rev().filter_map(|at| names.get(*at));
            let column = match table {
                None => parts.next().cloned(),
                Some(table) => {
                    let mut named =
                        parts.filter_map(|name| table.columns.get(table.position(name)?));
                    named
                        .find(|column| column.sql_type.starts_with("timestamp"))
                        .map(|column| column.name.clone())
                        .or_else(|| unfilled_time(table, &names))
                }
            };
            let column = column.context(
                "--time-column: name a part like the table's time column, with --columns",
            )?;
            return Ok(leading.pop().map(|last| Self { last, leading, column }));
        }
        let lacks_index = table.is_some_and(|table| table.position(PANDAS_INDEX).is_none());
        let index = names.iter().enumerate().position(|(at, name)| {
            let is_index = (at == 0 && name.is_empty()) || (lacks_index && name == PANDAS_INDEX);
            is_index && is_written_time(first.field(at).text) && !options.ignores(name, at)
        });
        let column = match table {
            Some(table) => unfilled_time(table, &names),
            None => ["time", "index"]
                .into_iter()
                .find(|name| position(name).is_none())
                .map(str::to_owned),
        };
        Ok(index.zip(column).map(|(last, column)| Self { last, leading: Vec::new(), column }))
    }

    /// Puts the texts of all fields into the last one, with blanks between them.
    pub(super) fn join(&self, record: &mut Record, unit: &str) -> anyhow::Result<()> {
        let fields = self.leading.iter().chain([&self.last]);
        let texts = fields.map(|at| record.field(*at).text.trim());
        let texts: Vec<&str> = texts.filter(|text| !is_null_word(text)).collect();
        let time = texts.join(" ");
        if (1..=self.leading.len()).contains(&texts.len()) {
            bail!(
                "{unit} {}, column {}: {} lacks a part of the time",
                record.line,
                self.column,
                excerpt(&time)
            );
        }
        record.replace_field(self.last, &time);
        Ok(())
    }
}

/// Returns the only time column that has neither a field nor a default.
fn unfilled_time(table: &LoadTable, names: &[String]) -> Option<String> {
    let filled: Vec<usize> = names.iter().filter_map(|name| table.position(name)).collect();
    let mut unfilled = table.columns.iter().enumerate().filter(|(at, column)| {
        column.kind == ValueKind::Time && !column.has_default && !filled.contains(at)
    });
    let (_, column) = unfilled.next()?;
    unfilled.next().is_none().then(|| column.name.clone())
}
