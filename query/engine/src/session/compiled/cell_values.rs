//! Computes the rows of a compiled INSERT: each group of cells at once.

use std::sync::{Arc, OnceLock};

use arrow::{
    array::{
        Array, ArrayRef, Int64Array, RecordBatch, RecordBatchOptions, StringArray, UInt32Array,
    },
    compute::{interleave, take},
    datatypes::DataType,
};
use datafusion::common::ScalarValue;
use hypertide_meta::Image;
use hypertide_planner::compiled_expression::ExecutionValues;
use hypertide_proto::{
    ids::TableId,
    schema::{Column, ColumnType},
};
use hypertide_runtime::Error;
use hypertide_sql::{
    functions::io::{ValueBuilder, read_constants},
    parser::value_list::{CellGroup, CellKind, ValueSlot},
    pg_types::{pg_type::PgType, text_output::TextStyle},
};
use hypertide_system_catalog::user_types::read_labels;

use super::{
    CompiledInsert, ListedInsert,
    compiled_insert::{CompiledCell, CompiledColumn},
    or_planned,
};
use crate::{Session, session::plan_query::in_column_type};

/// Words by which the text of a date or time refers to the start of the transaction.
const CLOCK_WORDS: [&str; 4] = ["now", "today", "tomorrow", "yesterday"];

/// The values of a statement's cells. Computing them has had no effect: those of sequences are still missing.
pub(crate) struct EvaluatedCells<'a> {
    pub(crate) insert: &'a CompiledInsert,
    listed: &'a ListedInsert,
    /// The values of each group, column after column. An omitted column has one group.
    groups: Vec<GroupValues<'a>>,
}

enum GroupValues<'a> {
    Known(ArrayRef),
    Sequence { id: TableId, column: &'a Column, rows: usize },
}

/// The value of a literal, with all that it depends on. Later executions of a prepared statement share it.
#[derive(Clone, Debug)]
pub(super) struct ReadLiteral {
    column_type: ColumnType,
    style: TextStyle,
    value: ArrayRef,
}

impl<'a> EvaluatedCells<'a> {
    /// Computes the cells; `None` if the statement must be planned, as after any error.
    pub(crate) async fn new(
        insert: &'a CompiledInsert,
        listed: &'a ListedInsert,
        execution: &ExecutionValues<'_>,
    ) -> Option<Self> {
        let mut cells = Self { insert, listed, groups: Vec::with_capacity(insert.columns.len()) };
        for (compiled, column) in insert.columns.iter().zip(&insert.table.columns.columns) {
            let groups = cells.groups_of(compiled);
            if let [group] = groups
                && group.kind() == CellKind::Literal
                && let Some(place) = compiled.listed.and_then(|number| listed.literals.get(number))
            {
                let value = or_planned(cells.read_literal_once(column, group, place))?;
                let value = or_planned(read_labels(value, compiled.labels.as_ref()).map(Some))?;
                cells.groups.push(GroupValues::Known(value));
                continue;
            }
            for (number, cell) in compiled.cells.iter().enumerate().take(groups.len().max(1)) {
                let values =
                    cells.evaluate(column, compiled, cell, groups.get(number), execution).await;
                cells.groups.push(or_planned(values)?);
            }
        }
        Some(cells)
    }

    /// Returns true if the rows need [`EvaluatedCells::take_sequence_values`].
    pub(crate) fn uses_sequences(&self) -> bool {
        self.groups.iter().any(|values| matches!(values, GroupValues::Sequence { .. }))
    }

    /// Takes the values of the defaults that call `nextval`. The image has the catalog that the statement was compiled for.
    pub(crate) async fn take_sequence_values(
        &mut self,
        session: &Session,
        image: &Arc<Image>,
    ) -> Result<(), Error> {
        for values in &mut self.groups {
            if let GroupValues::Sequence { id, column, rows } = *values {
                let sequence = image.catalog.sequence(id);
                let sequence = sequence.expect("the definitions are those of the compilation");
                let taken = session.next_values(image, sequence, rows).await?;
                let taken: ArrayRef = Arc::new(Int64Array::from(taken));
                *values =
                    GroupValues::Known(in_column_type(&taken, column, self.insert.style.zone)?);
            }
        }
        Ok(())
    }

    /// Returns the rows, with all columns of the table.
    pub(crate) fn into_rows(mut self) -> Result<RecordBatch, Error> {
        let rows = self.listed.list.rows;
        let mut arrays = std::mem::take(&mut self.groups).into_iter().map(|values| match values {
            GroupValues::Known(values) => values,
            GroupValues::Sequence { .. } => unreachable!("the caller has taken these values"),
        });
        let mut columns = Vec::with_capacity(self.insert.columns.len());
        for compiled in &self.insert.columns {
            match self.groups_of(compiled) {
                [] | [_] => columns.extend(arrays.next()),
                groups => {
                    let values: Vec<ArrayRef> = arrays.by_ref().take(groups.len()).collect();
                    columns.push(merge_groups(groups, &values, rows)?);
                }
            }
        }
        let options = RecordBatchOptions::new().with_row_count(Some(rows));
        Ok(RecordBatch::try_new_with_options(Arc::clone(&self.insert.schema), columns, &options)?)
    }

    fn groups_of(&self, column: &CompiledColumn) -> &'a [CellGroup] {
        let Some(number) = column.listed else { return &[] };
        self.listed.list.columns.get(number).expect("the template has the columns of the list")
    }

    /// Computes the cells of a group, or an omitted column.
    async fn evaluate(
        &self,
        column: &'a Column,
        compiled: &CompiledColumn,
        cell: &CompiledCell,
        group: Option<&CellGroup>,
        execution: &ExecutionValues<'_>,
    ) -> Result<Option<GroupValues<'a>>, Error> {
        if let Some(group) = group.filter(|group| group.kind() == CellKind::Literal) {
            let known =
                |values| read_labels(values, compiled.labels.as_ref()).map(GroupValues::Known);
            return self.read_literals(column, group)?.map(known).transpose();
        }
        let rows = group.map_or(self.listed.list.rows, |group| group.rows.len());
        let expression = match cell {
            CompiledCell::Expression(expression) => expression,
            CompiledCell::Sequence(id) => {
                return Ok(Some(GroupValues::Sequence { id: *id, column, rows }));
            }
            CompiledCell::Planned => return Ok(None),
        };
        if let Some((group, at)) = group.zip(expression.only_parameter())
            && group.parameters.len() == 1
        {
            let values = self.read_slots(group, at, execution)?;
            return Ok(Some(GroupValues::Known(in_column_type(
                &values,
                column,
                self.insert.style.zone,
            )?)));
        }
        // An invalid literal is an error even where the simplified expression does not read it.
        let mut slots = Vec::new();
        if let Some(group) = group {
            for at in group.parameters.clone() {
                slots.push(self.read_slots(group, at, execution)?);
            }
        }
        let first = group.map_or(0, |group| group.parameters.start);
        let parameter = |at: usize| {
            Ok(Arc::clone(slots.get(at - first).expect("a cell reads only its own parameters")))
        };
        let values = expression.evaluate(rows, &[], parameter, execution).await?;
        Ok(Some(GroupValues::Known(in_column_type(&values, column, self.insert.style.zone)?)))
    }

    /// Returns the values that a parameter of the template has in the cells of its group.
    fn read_slots(
        &self,
        group: &CellGroup,
        parameter: usize,
        execution: &ExecutionValues<'_>,
    ) -> Result<ArrayRef, Error> {
        let slots = group.slots_of(parameter);
        let mut sent = slots.clone().map_while(|slot| match slot {
            ValueSlot::Parameter(at) => Some(execution.parameter(usize::from(*at))),
            _ => None,
        });
        match sent.next() {
            Some(only) if slots.len() == 1 => return Ok(only?.to_array()?),
            Some(first) => {
                let all = [first].into_iter().chain(sent).collect::<Result<Vec<_>, _>>()?;
                return Ok(ScalarValue::iter_to_array(all.into_iter().cloned())?);
            }
            None => {}
        }
        let pg_type = self.insert.parameter_type(parameter);
        let read = |texts: StringArray| {
            read_constants(pg_type, texts, self.insert.style, execution.transaction_start)
        };
        let texts = slots.map(|slot| slot.text(&self.listed.sql));
        let first = texts.clone().next().flatten();
        if texts.len() > 1 && texts.clone().all(|text| text == first) {
            let value = read([first].into_iter().collect())?;
            return Ok(take(&value, &UInt32Array::from_value(0, texts.len()), None)?);
        }
        Ok(read(texts.collect())?)
    }

    /// Like [`Self::read_literals`], but keeps the first result in `place`.
    fn read_literal_once(
        &self,
        column: &Column,
        group: &CellGroup,
        place: &OnceLock<ReadLiteral>,
    ) -> Result<Option<ArrayRef>, Error> {
        let column_type = column.column_type;
        let style = self.insert.style;
        if let Some(read) = place.get()
            && read.column_type == column_type
            && read.style == style
        {
            return Ok(Some(Arc::clone(&read.value)));
        }
        Ok(self.read_literals(column, group)?.inspect(|value| {
            place.get_or_init(|| ReadLiteral { column_type, style, value: Arc::clone(value) });
        }))
    }

    /// Reads literals by the input function of their column; `None` if one needs a cast or the time of the transaction.
    fn read_literals(&self, column: &Column, group: &CellGroup) -> Result<Option<ArrayRef>, Error> {
        let takes_numbers = matches!(
            PgType::of(PgType::of_column(column.column_type).oid),
            PgType::INT2
                | PgType::INT4
                | PgType::INT8
                | PgType::FLOAT4
                | PgType::FLOAT8
                | PgType::NUMERIC
        );
        let holds_times = match column.column_type.to_arrow() {
            DataType::List(_) => true,
            other => {
                other.is_temporal()
                    || PgType::of_column(column.column_type).oid == PgType::TIMETZ.oid
            }
        };
        let mut builder = ValueBuilder::new(column.column_type, self.insert.style);
        for slot in &group.slots {
            match (slot, slot.text(&self.listed.sql)) {
                (_, None) => builder.append_null(),
                (ValueSlot::Number(_), _) if !takes_numbers => return Ok(None),
                (ValueSlot::Boolean(_), _) if column.column_type != ColumnType::Boolean => {
                    return Ok(None);
                }
                (_, Some(text)) if holds_times && mentions_clock(&text) => return Ok(None),
                (_, Some(text)) => builder.append_text(&text)?,
            }
        }
        let mut values = builder.finish();
        // The builder has room for a thousand values, which buffers of single rows would keep.
        values.shrink_to_fit();
        Ok(Some(values))
    }
}

/// Puts the values of several groups into the order of the rows.
fn merge_groups(groups: &[CellGroup], values: &[ArrayRef], rows: usize) -> Result<ArrayRef, Error> {
    let mut places = vec![(0, 0); rows];
    for (number, group) in groups.iter().enumerate() {
        for (at, row) in group.rows.iter().enumerate() {
            *places.get_mut(*row as usize).expect("it is a row of the list") = (number, at);
        }
    }
    Ok(interleave(&values.iter().map(AsRef::as_ref).collect::<Vec<_>>(), &places)?)
}

fn mentions_clock(text: &str) -> bool {
    let mut words = text.as_bytes().split(|byte| !byte.is_ascii_alphabetic());
    words.any(|word| CLOCK_WORDS.iter().any(|known| word.eq_ignore_ascii_case(known.as_bytes())))
}
