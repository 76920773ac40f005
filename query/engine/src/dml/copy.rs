//! COPY FROM STDIN and COPY TO STDOUT, and the formats of their data.

mod binary_format;
pub(crate) mod from;
mod parquet_format;
mod text_format;
pub(crate) mod to;

use hypertide_meta::catalog::Table;
use hypertide_runtime::Error;

/// Returns the positions of the columns that a COPY lists, or of all that are not generated.
fn copied_columns(table: &Table, names: &[String]) -> Result<Vec<usize>, Error> {
    let all = table.columns.columns.iter().enumerate();
    let copied: Vec<usize> = all
        .filter(|(_, column)| column.generation_expression().is_none())
        .map(|(at, _)| at)
        .collect();
    if names.is_empty() {
        return Ok(copied);
    }
    let mut positions = Vec::with_capacity(names.len());
    for name in names {
        let position =
            table.columns.position(name).ok_or_else(|| Error::no_column(name, &table.name))?;
        if positions.contains(&position) {
            return Err(Error::of(
                "42701",
                format_args!("column \"{name}\" specified more than once"),
            ));
        }
        if !copied.contains(&position) {
            return Err(Error::of(
                "42P10",
                format_args!("column \"{name}\" is a generated column"),
            )
            .with_detail("Generated columns cannot be used in COPY."));
        }
        positions.push(position);
    }
    Ok(positions)
}
