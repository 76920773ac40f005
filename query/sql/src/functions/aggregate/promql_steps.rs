//! The functions by which PromQL runs on the data nodes: the steps of a series, its group, and the merge within a group.

use std::sync::Arc;

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, BinaryArray},
    datatypes::{Float64Type, TimestampMicrosecondType},
};
use hypertide_promql::{STALE_BITS, SeriesProgram, StepPartial};

use super::{fold::wrong_arguments, group_states::GroupStates};
use crate::{
    Error,
    functions::{Arguments, Function},
};

/// Size of the steps of the series in one batch.
const BATCH_BYTES_MAX: usize = 512 << 20;

pub(in crate::functions) const FUNCTIONS: &[Function] = &[
    Function::new("promql_steps", compute_steps),
    // The table has each id with its group in twelve bytes, in the order of the ids.
    Function::new("promql_group", |args| {
        args.binary(|table: &[u8], id: i64| {
            let entries = table.as_chunks::<12>().0;
            let found = entries.binary_search_by_key(&Some(id), |own| {
                own.first_chunk().copied().map(i64::from_be_bytes)
            });
            Ok(found
                .ok()
                .and_then(|at| entries.get(at)?.last_chunk().copied().map(i32::from_be_bytes)))
        })
    }),
];

fn invalid(cause: impl std::fmt::Display) -> Error {
    Error::of("22023", cause)
}

/// Takes the program, true for deltas, and the times and values of a series in any order. NULL is a stale marker.
fn compute_steps(args: &Arguments) -> Result<ArrayRef, Error> {
    let (programs, deltas) = (args.reader::<&str>(0)?, args.reader::<bool>(1)?);
    let lists = [args.array(2)?, args.array(3)?];
    let (mut parsed, mut bytes) = (None, 0);
    args.each_row(&mut |row| {
        let program: &SeriesProgram = match parsed.take().filter(|_| args.is_constant(0)) {
            Some(own) => parsed.insert(own),
            None => parsed.insert(serde_json::from_str(programs.value(row)).map_err(invalid)?),
        };
        let [times, values] = lists.each_ref().map(|own| own.as_list::<i32>().value(row));
        if times.len() != values.len() || times.null_count() > 0 {
            return Err(invalid("each value needs a time"));
        }
        let values = values
            .as_primitive::<Float64Type>()
            .iter()
            .map(|own| own.unwrap_or(f64::from_bits(STALE_BITS)));
        let mut points = Vec::from_iter(
            times.as_primitive::<TimestampMicrosecondType>().values().iter().copied().zip(values),
        );
        points.sort_by_key(|own| own.0);
        points.dedup_by_key(|own| own.0.div_euclid(1000));
        let (times, values): (Vec<_>, Vec<_>) =
            points.into_iter().map(|(time, value)| (time.div_euclid(1000), value)).unzip();
        let steps = program.run(&times, &values, deltas.value(row)).map_err(invalid)?.to_bytes();
        bytes += steps.len();
        (bytes <= BATCH_BYTES_MAX).then_some(steps).ok_or_else(|| {
            Error::of("54000", "the series have too many steps; choose a longer step")
        })
    })
}

/// For each group, its partial with the size of its first bytes.
#[derive(Default)]
pub(super) struct MergedSteps(Vec<Option<(StepPartial, usize)>>);

impl GroupStates for MergedSteps {
    fn fresh(&self) -> Box<dyn GroupStates> {
        Box::<Self>::default()
    }

    fn count(&self) -> usize {
        self.0.len()
    }

    fn resize(&mut self, count: usize) {
        self.0.resize_with(count, || None);
    }

    fn update(&mut self, arguments: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        let column = arguments
            .first()
            .and_then(|own| own.as_binary_opt::<i32>())
            .ok_or_else(wrong_arguments)?;
        for (bytes, group) in
            column.iter().zip(groups).filter_map(|(bytes, group)| Some((bytes?, group)))
        {
            let partial = StepPartial::from_bytes(bytes).map_err(invalid)?;
            match self.0.get_mut(*group).expect("groups are numbered below their count") {
                Some((merged, _)) => merged.merge(&partial).map_err(invalid)?,
                empty => *empty = Some((partial, bytes.len())),
            }
        }
        Ok(())
    }

    fn merge(&mut self, states: &[ArrayRef], groups: &[usize]) -> Result<(), Error> {
        self.update(states, groups)
    }

    fn states(&self, count: usize) -> Result<Vec<ArrayRef>, Error> {
        if self.size() > 2 * BATCH_BYTES_MAX {
            return Err(Error::of("54000", "the groups have too many steps; choose a longer step"));
        }
        let states = self.0.iter().take(count).map(|own| own.as_ref().map(|own| own.0.to_bytes()));
        Ok(vec![Arc::new(BinaryArray::from_iter(states))])
    }

    fn remove(&mut self, count: usize) -> Result<(), Error> {
        self.0.drain(..count);
        Ok(())
    }

    fn size(&self) -> usize {
        size_of_val(self.0.as_slice()) + self.0.iter().flatten().map(|own| own.1).sum::<usize>()
    }
}
