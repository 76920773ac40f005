//! Examines all files before the first row is sent, so that a refusal loads nothing.

use std::sync::Arc;

use anyhow::Context;
use hypertide_sql::pg_types::time_zone::Zone;

use super::{
    Args,
    csv_layout::CsvLayout,
    file::InputFile,
    input::source::Source,
    new_table::{GuessedTimes, NewTable},
    options::FileFormat,
    row_encoder::{LoadRules, RowEncoder},
    table::{LoadTable, sql_name},
    time_fields::TimeFields,
    values::time::DayOrder,
};

/// The files of a load, each with its way to the table.
pub(super) struct LoadPlan {
    pub(super) encoders: Arc<[RowEncoder]>,
    /// Name of the table as SQL.
    pub(super) table: String,
    /// The statements that create it, unless it exists.
    pub(super) creation: Option<String>,
    guessed: Vec<GuessedTimes>,
}

impl LoadPlan {
    pub(super) fn new(
        sources: Vec<Source>,
        table: Option<LoadTable>,
        args: &Args,
        usual_order: DayOrder,
        zone: Zone,
    ) -> anyhow::Result<Self> {
        let options = &args.reading;
        let mut files = Vec::new();
        for source in sources {
            let name = source.name.clone();
            files.push(examine(source, table.as_ref(), args).context(name)?);
        }
        let (table, creation, guessed) = match table {
            Some(table) => (table, None, Vec::new()),
            None => {
                let new = NewTable::infer(
                    sql_name(&args.table),
                    &files,
                    options,
                    args.time_column.as_deref(),
                )?;
                (new.table, Some(new.statements), new.guessed)
            }
        };
        let rules = Arc::new(LoadRules { table, options: options.clone(), usual_order, zone });
        let mut encoders = Vec::new();
        for file in files {
            let name = file.source.name.clone();
            encoders.push(RowEncoder::new(file, &rules).context(name)?);
        }
        RowEncoder::share_decisions(&mut encoders);
        for encoder in &mut encoders {
            encoder.settle_doubts().with_context(|| encoder.file.source.name.clone())?;
            encoder.warn_of_short_years();
        }
        Ok(Self { encoders: encoders.into(), table: rules.table.name.clone(), creation, guessed })
    }

    /// Prints what was detected.
    pub(super) fn announce(&self, time_zone: &str) {
        for encoder in self.encoders.iter() {
            let mut facts = encoder.describe();
            facts.extend(
                encoder.has_times().then(|| format!("times without an offset in {time_zone}")),
            );
            note!("{}: {}", encoder.file.source.name, facts.join(", "));
        }
        for GuessedTimes { column, ends } in &self.guessed {
            let shown = ends
                .each_ref()
                .map(|(file, text)| self.encoders.get(*file)?.show_time(column, text));
            if let [Some(first), Some(last)] = shown {
                note!("column {column}: the first time is {first}, the last one seen {last}");
            }
        }
    }
}

fn examine(source: Source, table: Option<&LoadTable>, args: &Args) -> anyhow::Result<InputFile> {
    let options = &args.reading;
    let was_stream = source.is_stream();
    // A resumed load reads its input twice.
    let source = if args.resume { source.into_seekable()? } else { source };
    let mut file = InputFile::identify(source, options)?;
    file.was_stream = was_stream && file.format != FileFormat::Parquet;
    if file.format == FileFormat::Csv {
        file.layout = Some(CsvLayout::detect(&file, table, options)?);
    }
    file.time_fields = TimeFields::find(&file, table, args.time_column.as_deref(), options)?;
    Ok(file)
}
