//! Examines all files before the first row is sent, so that a refusal loads nothing.

use std::sync::Arc;

use anyhow::Context;

use super::{
    Args,
    csv_layout::CsvLayout,
    file::InputFile,
    input::source::Source,
    new_table::NewTable,
    options::{FileFormat, ReadOptions},
    row_encoder::{LoadRules, RowEncoder},
    table::{LoadTable, sql_name},
    values::time::DayOrder,
};

/// The files of a load, each with its way to the table.
pub(super) struct LoadPlan {
    pub(super) encoders: Arc<[RowEncoder]>,
    /// Name of the table as SQL.
    pub(super) table: String,
    /// The statements that create it, unless it exists.
    pub(super) creation: Option<String>,
}

impl LoadPlan {
    pub(super) fn new(
        sources: Vec<Source>,
        table: Option<LoadTable>,
        args: &Args,
        usual_order: DayOrder,
    ) -> anyhow::Result<Self> {
        let options = &args.reading;
        let mut files = Vec::new();
        for source in sources {
            let name = source.name.clone();
            // A resumed load reads its input twice.
            let source = if args.resume { source.into_seekable()? } else { source };
            files.push(examine(source, table.as_ref(), options).context(name)?);
        }
        let (table, creation) = match table {
            Some(table) => (table, None),
            None => {
                let new = NewTable::infer(
                    sql_name(&args.table),
                    &files,
                    options,
                    args.time_column.as_deref(),
                )?;
                (new.table, Some(new.statements))
            }
        };
        let rules = Arc::new(LoadRules { table, options: options.clone(), usual_order });
        let mut encoders = Vec::new();
        for file in files {
            let name = file.source.name.clone();
            encoders.push(RowEncoder::new(file, &rules).context(name)?);
        }
        RowEncoder::share_decisions(&mut encoders);
        for encoder in &mut encoders {
            encoder.settle_doubts().with_context(|| encoder.file.source.name.clone())?;
        }
        Ok(Self { encoders: encoders.into(), table: rules.table.name.clone(), creation })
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
    }
}

fn examine(
    source: Source,
    table: Option<&LoadTable>,
    options: &ReadOptions,
) -> anyhow::Result<InputFile> {
    let mut file = InputFile::identify(source, options)?;
    if file.format == FileFormat::Csv {
        file.layout = Some(CsvLayout::detect(&file, table, options)?);
    }
    Ok(file)
}
