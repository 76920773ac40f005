//! Turns lines into rows and writes them. Lines with one key become one row, in which the later value of a field wins.

#![expect(
    clippy::indexing_slicing,
    reason = "parts, rows and columns are numbered by their positions"
)]

use std::{borrow::Cow, collections::BTreeMap, ops::Range, sync::Arc};

use arrow::{
    array::{
        ArrayRef, BooleanArray, Float64Array, Int16Array, Int64Array, RecordBatch, StringArray,
    },
    compute::filter_record_batch,
    datatypes::DataType,
};
use datafusion::common::{HashMap, utils::SingleRowListArrayBuilder};
use hypertide_engine::{ExistingKeys, Session};
use hypertide_ingest::line_protocol::{CellValue, DecodedLine, LineBatch, MeasurementLines};
use hypertide_meta::catalog::{Catalog, Table};
use hypertide_runtime::{
    Error,
    access::{Object, Right, Rights},
};
use hypertide_sql::quoting::{qualified, quoted};
use hypertide_write::writer::compute;

use super::{
    line_tables::{KEY, TableLayout, ValueKind, is_for_lines},
    table_access::{
        ChunkAllowance, KeyMatches, append, current_image, define, limit_of, rights_of, run_sql,
        time_array,
    },
    write_group::{DecodedPoints, WritePart},
};

/// Bytes of a value on its way into a column.
const CELL_BYTES: usize = 32;
/// Part of the node's memory that the rows of one transaction may take: one in this number.
const MEMORY_SHARE: usize = 8;
/// Rounds of definitions while other senders give the same columns other types.
const DEFINITIONS_MAX: usize = 5;

/// One pass over the lines, against one catalog.
struct LinePlanner {
    rights: Rights,
    schema: String,
    parts: Vec<WritePart>,
    allowances: Vec<ChunkAllowance>,
    tables_max: usize,
    columns_max: usize,
    cells_left: usize,
    /// For each table that lacks something, its statements.
    definitions: Vec<Vec<String>>,
    rows: Vec<TableRows>,
}

/// A line with the columns of its cells.
struct PlacedLine<'a> {
    part: usize,
    source: (&'a LineBatch, &'a MeasurementLines),
    line: &'a DecodedLine,
    places: Range<usize>,
}

struct TableRows {
    table: Table,
    /// The key or the time, and then the columns that have a value.
    rows: RecordBatch,
    /// For each of the latter, its kind, and true if all its values are tags.
    columns: Vec<(ValueKind, bool)>,
    /// The part, the number and the row of each line.
    lines: Vec<(usize, u32, usize)>,
}

#[derive(Clone, Copy, PartialEq)]
enum RowFate {
    New,
    Repeated,
    Changed,
    Refused(&'static str),
}

/// Writes the lines in one transaction. Unless it `compares`, an existing key is an error.
pub(super) async fn write_lines(
    session: &mut Session,
    schema: &str,
    parts: &mut [WritePart],
    compares: bool,
) -> Result<(), Error> {
    let planner = plan_rows(session, schema, parts).await?;
    parts.clone_from_slice(&planner.parts);
    let mut writes = Vec::new();
    for own in &planner.rows {
        let fates = match compares && is_for_lines(&own.table) {
            true => own.compare_rows(session).await?,
            false => vec![RowFate::New; own.rows.num_rows()],
        };
        for &(part, line, row) in &own.lines {
            let outcome = &mut parts[part].outcome;
            match fates[row] {
                RowFate::Refused(cause) => outcome.refused.add(1, line, cause),
                _ => outcome.stored[0] += 1,
            }
            outcome.repeated += u64::from(fates[row] == RowFate::Repeated);
        }
        for fate in [RowFate::New, RowFate::Changed].into_iter().filter(|own| fates.contains(own)) {
            let chosen = BooleanArray::from_iter(fates.iter().map(|own| Some(*own == fate)));
            writes.push((own, fate, filter_record_batch(&own.rows, &chosen)?));
        }
    }
    let is_trial = parts.iter().any(|own| own.is_trial);
    if parts.iter().any(WritePart::is_spoiled) {
        return Ok(());
    } else if writes.len() > 1 || is_trial {
        session.begin_together();
    }
    for (own, fate, rows) in writes {
        match fate {
            RowFate::Changed => own.unite_rows(session, &rows).await?,
            _ if is_for_lines(&own.table) => {
                append(session, &own.table, rows, ExistingKeys::Refuse).await?
            }
            _ => append(session, &own.table, rows, ExistingKeys::Skip).await?,
        }
    }
    if is_trial {
        run_sql(session, "SET CONSTRAINTS ALL IMMEDIATE", Vec::new(), &mut |_| Ok(())).await?;
        return Box::pin(session.abandon_together()).await;
    }
    Box::pin(session.end_together()).await
}

/// Defines what is missing, until all lines have their columns.
async fn plan_rows(
    session: &mut Session,
    schema: &str,
    parts: &[WritePart],
) -> Result<LinePlanner, Error> {
    for _ in 0..DEFINITIONS_MAX {
        let image = current_image(session).await?;
        let mut planner = LinePlanner {
            rights: rights_of(session),
            schema: schema.to_owned(),
            parts: parts.to_vec(),
            allowances: parts.iter().map(|_| ChunkAllowance::new(session)).collect(),
            tables_max: limit_of(session, "tables"),
            columns_max: limit_of(session, "columns"),
            cells_left: session.engine().config.memory_bytes / MEMORY_SHARE / CELL_BYTES,
            definitions: Vec::new(),
            rows: Vec::new(),
        };
        let bytes = parts.iter().map(|own| own.write.points.memory_bytes()).sum();
        let planner =
            compute(bytes, move || planner.plan(&image.catalog).map(|()| planner)).await?;
        if planner.definitions.is_empty() || planner.parts.iter().any(WritePart::is_spoiled) {
            return Ok(planner);
        }
        for statements in &planner.definitions {
            match define(session, schema, statements).await {
                // Another sender was quicker.
                Err(error) if matches!(error.state.0, "40001" | "42P07") => {
                    Box::pin(session.abandon_together()).await?
                }
                other => other?,
            }
        }
    }
    Err(Error::of("40001", "other sessions keep changing the tables"))
}

pub(super) fn lines_in<'a>(
    measurement: &'a MeasurementLines,
    numbers: &Range<usize>,
) -> &'a [DecodedLine] {
    let [start, end] = [numbers.start, numbers.end]
        .map(|at| measurement.lines.partition_point(|own| (own.number as usize) < at));
    &measurement.lines[start..end]
}

impl LinePlanner {
    fn plan(&mut self, catalog: &Catalog) -> Result<(), Error> {
        let parts = self.parts.clone();
        let mut by_name: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for (at, part) in parts.iter().enumerate() {
            let DecodedPoints::Lines(batch, _) = &part.write.points else {
                unreachable!("the schema has lines")
            };
            for own in
                batch.measurements.iter().filter(|own| !lines_in(own, &part.range).is_empty())
            {
                by_name.entry(&own.name).or_default().push((at, batch, own));
            }
        }
        let mut tables = None;
        for (name, sources) in by_name {
            let mut layout =
                TableLayout::find(catalog, &self.rights, &self.schema, name, self.columns_max);
            if layout.as_ref().is_ok_and(|own| own.table.is_none()) {
                let tables = tables.get_or_insert_with(|| {
                    catalog.tables().filter(|own| is_for_lines(own)).count()
                });
                *tables += 1;
                if *tables > self.tables_max {
                    layout = Err(Error::of(
                        "54000",
                        format!(
                            "\"{name}\" exceeds the {} tables of line protocol (hypertide.ingest_max_tables)",
                            self.tables_max
                        ),
                    ));
                }
            }
            let (mut lines, mut places) = (Vec::new(), Vec::new());
            for (part, batch, own) in sources {
                let mut known = vec![None; own.keys.len()];
                for line in lines_in(own, &parts[part].range) {
                    let start = places.len();
                    let placed =
                        layout.as_mut().map_err(|cause| cause.clone()).and_then(|layout| {
                            if let Some(table) = layout.table {
                                self.allowances[part].admit(
                                    catalog,
                                    table,
                                    line.nanos.div_euclid(1000),
                                    line.series,
                                )?;
                            }
                            layout.place_line(
                                &own.keys,
                                &own.cells[line.cells.clone()],
                                &mut known,
                                &mut places,
                            )
                        });
                    match placed {
                        Ok(()) => lines.push(PlacedLine {
                            part,
                            source: (batch, own),
                            line,
                            places: start..places.len(),
                        }),
                        Err(cause) => self.parts[part].outcome.refuse(line.number, &cause),
                    }
                }
            }
            if let Ok(layout) = &layout {
                self.add_table(name, layout, lines, &places)?;
            }
        }
        Ok(())
    }

    fn add_table(
        &mut self,
        name: &str,
        layout: &TableLayout<'_>,
        mut lines: Vec<PlacedLine<'_>>,
        places: &[usize],
    ) -> Result<(), Error> {
        self.definitions.extend(
            Some(layout.list_definitions(&self.schema, name)).filter(|own| !own.is_empty()),
        );
        let Some(table) = layout.table.filter(|_| self.definitions.is_empty()) else {
            return Ok(());
        };
        // Only a column that a whole batch lacks gets its default.
        let with_default = Vec::from_iter((0..layout.columns.len()).filter(|at| {
            layout.own_time.is_some() && table.columns.columns[*at].default.is_some()
        }));
        let given = |line: &PlacedLine<'_>| {
            Vec::from_iter(with_default.iter().map(|at| places[line.places.clone()].contains(at)))
        };
        lines.sort_by_key(given);
        for lines in lines.chunk_by(|one, other| given(one) == given(other)) {
            let rows = self.build_rows(table, layout, lines, places)?;
            self.rows.push(rows);
        }
        Ok(())
    }

    fn build_rows(
        &mut self,
        table: &Table,
        layout: &TableLayout<'_>,
        lines: &[PlacedLine<'_>],
        places: &[usize],
    ) -> Result<TableRows, Error> {
        let (mut keys, mut row_of, mut numbers) =
            (Vec::new(), HashMap::with_capacity(lines.len()), Vec::new());
        let mut columns: Vec<Vec<Option<(&LineBatch, &CellValue)>>> =
            vec![Vec::new(); layout.columns.len()];
        for PlacedLine { part, source: (batch, own), line, places: range } in lines {
            let key = (line.series, line.nanos);
            let row = if layout.own_time.is_some() {
                keys.len()
            } else {
                *row_of.entry(key).or_insert(keys.len())
            };
            keys.extend((row == keys.len()).then_some(key));
            numbers.push((*part, line.number, row));
            for (cell, at) in own.cells[line.cells.clone()].iter().zip(&places[range.clone()]) {
                if columns[*at].is_empty() {
                    self.cells_left =
                        self.cells_left.checked_sub(lines.len()).ok_or_else(|| {
                            Error::of("54000", "the rows exceed an eighth of memory-mib")
                        })?;
                    columns[*at].resize(lines.len(), None);
                }
                columns[*at][row] = Some((batch, &cell.value));
            }
        }
        let times = time_array(keys.iter().map(|own| Some(own.1.div_euclid(1000))));
        let mut arrays = match layout.own_time {
            Some(name) => vec![(name, times)],
            None => {
                let series = Int64Array::from_iter_values(keys.iter().map(|own| own.0));
                let nanos = Int16Array::from_iter_values(
                    keys.iter().map(|own| own.1.rem_euclid(1000) as i16),
                );
                KEY.into_iter()
                    .zip([Arc::new(series) as ArrayRef, times, Arc::new(nanos)])
                    .collect()
            }
        };
        let mut kinds = Vec::new();
        for ((name, kind), cells) in
            layout.columns.iter().zip(columns).filter(|own| !own.1.is_empty())
        {
            let kind = kind.expect("it has taken a value");
            arrays.push((name, build_array(kind, &cells[..keys.len()])));
            kinds
                .push((kind, cells.iter().flatten().all(|own| matches!(own.1, CellValue::Tag(_)))));
        }
        Ok(TableRows {
            table: table.clone(),
            rows: RecordBatch::try_from_iter(arrays)?,
            columns: kinds,
            lines: numbers,
        })
    }
}

fn build_array(kind: ValueKind, cells: &[Option<(&LineBatch, &CellValue)>]) -> ArrayRef {
    let numbers = cells.iter().map(|cell| {
        cell.map(|(_, value)| match *value {
            CellValue::Float(own) => (own, own as i64),
            CellValue::Integer(own) => (own as f64, own),
            _ => unreachable!("the column takes only numbers"),
        })
    });
    match kind {
        ValueKind::Float => Arc::new(Float64Array::from_iter(numbers.map(|own| Some(own?.0)))),
        ValueKind::Integer => Arc::new(Int64Array::from_iter(numbers.map(|own| Some(own?.1)))),
        ValueKind::Boolean => Arc::new(BooleanArray::from_iter(
            cells.iter().map(|own| own.map(|own| matches!(own.1, CellValue::Boolean(true)))),
        )),
        ValueKind::Text | ValueKind::Numeric => {
            Arc::new(StringArray::from_iter(cells.iter().map(|cell| {
                cell.map(|(batch, value)| match *value {
                    CellValue::Tag(own) | CellValue::Text(own) => Cow::Borrowed(batch.text(own)),
                    CellValue::Float(own) => own.to_string().into(),
                    CellValue::Integer(own) => own.to_string().into(),
                    CellValue::Large(own) => own.to_string().into(),
                    CellValue::Boolean(own) => own.to_string().into(),
                })
            })))
        }
    }
}

impl TableRows {
    async fn compare_rows(&self, session: &mut Session) -> Result<Vec<RowFate>, Error> {
        let found = KeyMatches::find(session, &self.table, &self.rows, &KEY).await?;
        let rights = rights_of(session);
        let may_change = [Right::Read, Right::Update]
            .into_iter()
            .all(|own| rights.allows(own, Object::Table(&self.table)));
        let mut fates = Vec::from_iter(
            found
                .partners
                .iter()
                .map(|own| if own.is_some() { RowFate::Repeated } else { RowFate::New }),
        );
        let given = self.rows.schema_ref().fields().iter().zip(self.rows.columns()).skip(KEY.len());
        for ((field, values), (_, is_tag)) in given.zip(&self.columns) {
            let compare = found.comparison_of(field.name())?;
            let stored = found.all.column_by_name(field.name()).expect("it has a comparison");
            for (row, partner) in found.partners.iter().enumerate() {
                if values.is_valid(row) && partner.is_some_and(|own| compare(row, own).is_ne()) {
                    fates[row] = match fates[row] {
                        _ if *is_tag && partner.is_some_and(|own| stored.is_valid(own)) => {
                            RowFate::Refused(
                                "the stored point of this series and time has other tags",
                            )
                        }
                        RowFate::Repeated if may_change => RowFate::Changed,
                        RowFate::Repeated => RowFate::Refused(
                            "changing a stored point needs the rights SELECT and UPDATE",
                        ),
                        other => other,
                    };
                }
            }
        }
        Ok(fates)
    }

    /// Sets the fields that these rows have in the stored rows, and keeps the others.
    async fn unite_rows(&self, session: &mut Session, rows: &RecordBatch) -> Result<(), Error> {
        let names = Vec::from_iter(rows.schema_ref().fields().iter().map(|own| quoted(own.name())));
        let types = ["bigint", "timestamptz", "smallint"]
            .into_iter()
            .chain(self.columns.iter().map(|own| own.0.names()[1]));
        let lists =
            Vec::from_iter(types.zip(rows.columns()).zip(1..).map(|((name, values), at)| {
                format!(
                    "unnest(${at}::{}[])::{name}",
                    if *values.data_type() == DataType::Utf8 { "text" } else { name }
                )
            }));
        let changes = Vec::from_iter(
            names[KEY.len()..]
                .iter()
                .map(|own| format!("{own} = coalesce(excluded.{own}, stored.{own})")),
        );
        let sql = format!(
            "INSERT INTO {} AS stored ({}) SELECT {} ON CONFLICT ({}) DO UPDATE SET {}",
            qualified(&self.table.schema, &self.table.name),
            names.join(", "),
            lists.join(", "),
            KEY.join(", "),
            changes.join(", "),
        );
        let values = Vec::from_iter(
            rows.columns()
                .iter()
                .map(|own| SingleRowListArrayBuilder::new(Arc::clone(own)).build_list_scalar()),
        );
        run_sql(session, &sql, values, &mut |_| Ok(())).await
    }
}
