//! Speeds up GROUP BY on text columns: groups are formed by numbers that stand for the texts.
//!
//! The store returns texts as one dictionary per block. The scan numbers the dictionary entries, equally in all
//! blocks, chunks and partitions of a fragment. The aggregate above hashes and compares these numbers instead of
//! texts, and [`TextsExec`] above it converts them back.

use std::{
    collections::BTreeMap,
    fmt,
    sync::{Arc, Mutex, MutexGuard, PoisonError},
};

use datafusion::{
    arrow::{
        array::{Array, ArrayRef, AsArray, RecordBatch, StringBuilder, UInt32Array},
        datatypes::{Int32Type, SchemaRef, UInt32Type},
    },
    common::{internal_datafusion_err, tree_node::TreeNodeRecursion},
    error::{DataFusionError, Result},
    execution::{
        SendableRecordBatchStream, TaskContext,
        memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation},
    },
    physical_expr::{EquivalenceProperties, PhysicalExpr},
    physical_plan::{
        DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties, Partitioning,
        PlanProperties, stream::RecordBatchStreamAdapter,
    },
};
use futures::StreamExt;
use hypertide_runtime::string_interner::StringInterner;

/// Numbering of the texts in some columns of a scan.
#[derive(Debug)]
pub(super) struct TextIds(BTreeMap<usize, Mutex<Column>>);

/// Distinct texts of one column and their memory reservation.
#[derive(Debug, Default)]
struct Column {
    texts: StringInterner,
    memory: Option<MemoryReservation>,
}

/// For each column, the latest dictionary and the numbers of its entries.
#[derive(Debug, Default)]
pub(super) struct Numbered(BTreeMap<usize, (ArrayRef, Vec<u32>)>);

impl TextIds {
    fn column(&self, at: usize) -> Result<MutexGuard<'_, Column>> {
        let column =
            self.0.get(&at).ok_or_else(|| internal_datafusion_err!("column {at} has no ids"))?;
        Ok(column.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Converts the texts of a column to numbers. `last` caches the latest dictionary of the calling reader.
    pub(super) fn of(
        &self,
        at: usize,
        texts: &dyn Array,
        last: &mut Numbered,
        pool: &Arc<dyn MemoryPool>,
    ) -> Result<ArrayRef> {
        let texts = texts
            .as_dictionary_opt::<Int32Type>()
            .ok_or_else(|| internal_datafusion_err!("column {at} is no dictionary"))?;
        let values = texts.values();
        let known = last.0.remove(&at).filter(|(known, _)| Arc::ptr_eq(known, values));
        let numbers = match known {
            Some((_, numbers)) => numbers,
            None => self.column(at)?.number(values, pool)?,
        };
        #[expect(
            clippy::indexing_slicing,
            reason = "a key that is not null lies in its dictionary"
        )]
        let number = |key: i32| numbers[key as usize];
        let keys = texts.keys();
        let ids: Vec<u32> = match numbers.as_slice() {
            [only] => vec![*only; texts.len()],
            _ if keys.null_count() == 0 => keys.values().iter().copied().map(number).collect(),
            // The key of a null row may lie outside the dictionary. Its id is null as well.
            _ => keys.iter().map(|key| key.map_or(0, number)).collect(),
        };
        let ids = UInt32Array::try_new(ids.into(), texts.logical_nulls())?;
        last.0.insert(at, (Arc::clone(values), numbers));
        Ok(Arc::new(ids))
    }

    /// Converts numbers back to the texts of a column.
    fn texts(&self, at: usize, ids: &dyn Array) -> Result<ArrayRef> {
        let ids = ids
            .as_primitive_opt::<UInt32Type>()
            .ok_or_else(|| internal_datafusion_err!("ids of column {at} are no integers"))?;
        let column = self.column(at)?;
        let mut texts = StringBuilder::with_capacity(ids.len(), 0);
        for id in ids {
            match id {
                Some(id) => texts.append_value(column.text(id)?),
                None => texts.append_null(),
            }
        }
        Ok(Arc::new(texts.finish()))
    }
}

impl Column {
    /// Returns the numbers of all entries of a dictionary.
    fn number(&mut self, values: &ArrayRef, pool: &Arc<dyn MemoryPool>) -> Result<Vec<u32>> {
        let values = values
            .as_string_opt::<i32>()
            .ok_or_else(|| internal_datafusion_err!("a dictionary is not of texts"))?;
        if self.texts.bytes().saturating_add(values.value_data().len()) > StringInterner::BYTES_MAX
        {
            let what = "a GROUP BY column has more than 2 GiB of distinct texts".to_owned();
            return Err(DataFusionError::ResourcesExhausted(what));
        }
        let numbers = values.iter().map(|text| self.texts.number_of(text.unwrap_or(""))).collect();
        let memory = self.memory.get_or_insert_with(|| {
            MemoryConsumer::new("distinct texts of a GROUP BY column").register(pool)
        });
        memory.try_resize(self.texts.memory())?;
        Ok(numbers)
    }

    fn text(&self, id: u32) -> Result<&str> {
        let text = self.texts.text(id).and_then(|bytes| std::str::from_utf8(bytes).ok());
        text.ok_or_else(|| internal_datafusion_err!("no text has the id {id}"))
    }
}

/// Operator that converts numbers back to texts.
#[derive(Clone, Debug)]
pub struct TextsExec {
    input: Arc<dyn ExecutionPlan>,
    /// Positions of the numbers, each with the position of its text column in the scan.
    columns: BTreeMap<usize, usize>,
    ids: Arc<TextIds>,
    properties: Arc<PlanProperties>,
}

impl TextsExec {
    /// Creates the operator. `columns` maps positions in the input to text columns of the scan below; `schema` is the
    /// output schema.
    pub fn new(
        input: Arc<dyn ExecutionPlan>,
        columns: BTreeMap<usize, usize>,
        schema: SchemaRef,
    ) -> Result<Self> {
        let ids = columns.values().map(|column| (*column, Mutex::default())).collect();
        let properties = properties_of(&input, schema)?;
        Ok(Self { input, columns, ids: Arc::new(TextIds(ids)), properties })
    }

    /// Returns the numbering that the scan below must use.
    pub(super) fn ids(&self) -> &Arc<TextIds> {
        &self.ids
    }
}

fn properties_of(input: &Arc<dyn ExecutionPlan>, schema: SchemaRef) -> Result<Arc<PlanProperties>> {
    let below = input.properties();
    // Constant and equal columns stay so. The sort below a window leaves them out, and the window checks its order.
    let mut equivalences = EquivalenceProperties::new(schema);
    equivalences.add_equivalence_group(input.equivalence_properties().eq_group().clone())?;
    Ok(Arc::new(PlanProperties::new(
        equivalences,
        Partitioning::UnknownPartitioning(input.output_partitioning().partition_count()),
        below.emission_type,
        below.boundedness,
    )))
}

/// Replaces the numbers in a batch by their texts.
fn with_texts(
    batch: &RecordBatch,
    schema: &SchemaRef,
    (columns, ids): (&BTreeMap<usize, usize>, &TextIds),
) -> Result<RecordBatch> {
    let arrays = batch.columns().iter().enumerate().map(|(at, array)| match columns.get(&at) {
        Some(column) => ids.texts(*column, array),
        None => Ok(Arc::clone(array)),
    });
    Ok(RecordBatch::try_new(Arc::clone(schema), arrays.collect::<Result<_>>()?)?)
}

impl DisplayAs for TextsExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let schema = self.schema();
        let names = self.columns.keys().filter_map(|at| schema.fields().get(*at));
        let names: Vec<&str> = names.map(|field| field.name().as_str()).collect();
        write!(f, "TextsExec: columns=[{}]", names.join(", "))
    }
}

impl ExecutionPlan for TextsExec {
    fn name(&self) -> &'static str {
        "TextsExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    crate::rebuild_with_inputs!(|own, [input]| {
        let properties = properties_of(&input, own.schema())?;
        Arc::new(Self { input, properties, ..Self::clone(&own) })
    });

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let input = self.input.execute(partition, context)?;
        let (schema, columns) = (self.schema(), self.columns.clone());
        let (of, ids) = (Arc::clone(&schema), Arc::clone(&self.ids));
        let batches = input.map(move |batch| with_texts(&batch?, &of, (&columns, &ids)));
        Ok(Box::pin(RecordBatchStreamAdapter::new(schema, batches)))
    }
}

#[cfg(test)]
mod tests {
    use datafusion::{
        arrow::array::{DictionaryArray, Int32Array, StringArray},
        execution::memory_pool::UnboundedMemoryPool,
    };

    use super::*;

    #[test]
    fn the_key_of_a_null_row_may_lie_outside_the_dictionary() {
        let keys = Int32Array::new(vec![1, 99, 0].into(), Some(vec![true, false, true].into()));
        let texts = DictionaryArray::new(keys, Arc::new(StringArray::from(vec!["a", "b"])));
        let numbering = TextIds(BTreeMap::from([(0, Mutex::default())]));
        let pool: Arc<dyn MemoryPool> = Arc::new(UnboundedMemoryPool::default());
        let ids = numbering.of(0, &texts, &mut Numbered::default(), &pool).unwrap();
        let back = numbering.texts(0, &ids).unwrap();
        assert_eq!(back.as_string::<i32>(), &StringArray::from(vec![Some("b"), None, Some("a")]));
    }
}
