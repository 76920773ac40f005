//! Calls a kernel once for each run of equal texts.
//!
//! Compressed chunks are sorted by series, so a tag repeats in thousands of rows in sequence. `LIKE`, regular expressions and
//! all other functions of one tag then cost little more than comparing memory. Functions of documents and regular expressions
//! cost more than hashing, so they are called once for each distinct text in any order.

use std::{iter::zip, ops::Range};

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, StringArray, UInt32Array},
    compute::take,
    datatypes::DataType,
};
use datafusion::common::HashMap;

use super::{Arguments, Function};
use crate::Error;

/// Least average length of runs. With shorter ones, finding them may cost more than it saves.
const RUN_ROWS_MIN: usize = 16;
/// Number of runs that may be shorter at the start of a batch.
const SHORT_RUNS_MAX: usize = 4;
/// Greatest number of different texts in a batch without runs.
const DISTINCT_TEXTS_MAX: usize = 256;
/// Greatest size of results that are copied, in bytes. Even as bits, their elements fit into Arrow's 32-bit offsets.
const RESULT_BYTES_MAX: usize = i32::MAX as usize / 8;

/// Computes a function for all rows. Each array has one value for each row, or one value for all if its flag is set.
///
/// Returns `None` unless the only varying argument is a text that repeats so.
pub(super) fn call_by_runs(
    function: &Function,
    arrays: &[(ArrayRef, bool)],
    result: &DataType,
) -> Result<Option<ArrayRef>, Error> {
    let mut varying = arrays.iter().enumerate().filter(|(_, (_, is_constant))| !is_constant);
    let (Some((position, (texts, _))), None) = (varying.next(), varying.next()) else {
        return Ok(None);
    };
    let is_costly = function.name.starts_with("json") || function.name.contains("regex");
    let groups = texts.as_string_opt().filter(|_| !function.volatile).and_then(|texts| {
        long_runs(texts)
            .map(|runs| groups_of_runs(&runs))
            .or_else(|| is_costly.then(|| distinct_groups(texts))?)
    });
    let Some([starts, group_of_row]) = groups else { return Ok(None) };
    let mut of_runs = arrays.to_vec();
    of_runs.splice(position..=position, [(take(texts, &starts, None)?, false)]);
    let arguments = Arguments::new(of_runs, starts.len(), function.takes_null, result.clone())?;
    let values = (function.kernel)(&arguments)?;
    if values.get_buffer_memory_size().saturating_mul(texts.len()) > RESULT_BYTES_MAX {
        return Ok(None);
    }
    Ok(Some(take(&values, &group_of_row, None)?))
}

/// The first row of each group of equal texts, and the group of each row.
type TextGroups = [UInt32Array; 2];

fn groups_of_runs(runs: &[Range<usize>]) -> TextGroups {
    let mut run_of_row = Vec::new();
    zip(0_u32.., runs).for_each(|(number, run)| run_of_row.resize(run.end, number));
    [UInt32Array::from_iter_values(runs.iter().map(|run| run.start as u32)), run_of_row.into()]
}

/// Returns `None` if there are few rows, or many different texts.
fn distinct_groups(texts: &StringArray) -> Option<TextGroups> {
    (texts.len() > DISTINCT_TEXTS_MAX).then_some(())?;
    let (mut numbers, mut starts) = (HashMap::new(), Vec::new());
    let groups = zip(0_u32.., texts).map(|(row, text)| {
        let number = *numbers.entry(text).or_insert_with(|| {
            starts.push(row);
            starts.len() as u32 - 1
        });
        (starts.len() <= DISTINCT_TEXTS_MAX).then_some(number)
    });
    let groups = groups.collect::<Option<Vec<u32>>>()?;
    Some([starts.into(), groups.into()])
}

/// Returns the runs of equal texts; `None` if they are short.
#[must_use]
pub fn long_runs(texts: &StringArray) -> Option<Vec<Range<usize>>> {
    if texts.len() < RUN_ROWS_MIN {
        return None;
    }
    let (mut runs, mut end) = (Vec::new(), 0);
    while end < texts.len() {
        if runs.len() > SHORT_RUNS_MAX + end / RUN_ROWS_MIN {
            return None;
        }
        let start = end;
        end += 1;
        let mut step = 1;
        while step > 0 {
            if are_equal(texts, end - 1..end + step) {
                end += step;
                step *= 2;
            } else {
                step /= 2;
            }
        }
        runs.push(start..end);
    }
    Some(runs)
}

/// Returns true if these rows exist and have the same bytes, and if all or none of them are null.
#[expect(clippy::indexing_slicing, reason = "the offsets of an array lie within its bytes")]
fn are_equal(texts: &StringArray, rows: Range<usize>) -> bool {
    let Some(offsets @ [first, second, .., last]) =
        texts.value_offsets().get(rows.start..=rows.end)
    else {
        return false;
    };
    let nulls = texts.nulls().map_or(0, |nulls| nulls.slice(rows.start, rows.len()).null_count());
    if nulls != 0 && nulls != rows.len() {
        return false;
    }
    let length = second - first;
    let bytes = &texts.value_data()[*first as usize..*last as usize];
    // Without an early exit, the compiler vectorizes the loop.
    zip(offsets, &offsets[1..]).fold(true, |same, (start, end)| same & (end - start == length))
        && bytes[length as usize..] == bytes[..bytes.len() - length as usize]
}

#[cfg(test)]
mod tests {
    use std::{iter::repeat_n, sync::Arc};

    use proptest::prelude::*;

    use super::*;
    use crate::functions::find_function;

    /// Texts that share lengths, or whose concatenations are equal.
    const TEXTS: [Option<&str>; 8] =
        [Some(""), Some("a"), Some("b"), Some("aa"), Some("ab"), Some("abab"), Some("ä"), None];

    fn repeated(runs: &[(usize, usize)]) -> StringArray {
        runs.iter().flat_map(|(text, times)| repeat_n(TEXTS[*text], *times)).collect()
    }

    proptest! {
        #[test]
        fn runs_give_the_results_of_single_rows(
            runs in prop::collection::vec((0..TEXTS.len(), 20..300_usize), 1..12),
            short in prop::collection::vec((0..TEXTS.len(), 1..4_usize), 0..4),
        ) {
            let texts = repeated(&[short, runs].concat());
            let texts: ArrayRef = Arc::new(texts.slice(1, texts.len() - 2));
            let arrays = vec![(Arc::new(repeated(&[(3, 1)])) as _, true), (Arc::clone(&texts), false)];
            let function = find_function("textcat").unwrap();
            let by_runs = call_by_runs(function, &arrays, &DataType::Utf8).unwrap();
            let arguments = Arguments::new(arrays, texts.len(), false, DataType::Utf8).unwrap();
            prop_assert_eq!(by_runs, Some((function.kernel)(&arguments).unwrap()));
        }
    }

    #[test]
    fn costly_functions_of_scattered_texts_give_the_results_of_single_rows() {
        let texts = repeated(&Vec::from_iter((0..1000).map(|row| (row * row % 11 % 8, 1))));
        let arrays =
            vec![(Arc::new(texts) as ArrayRef, false), (Arc::new(repeated(&[(2, 1)])) as _, true)];
        let function = find_function("textregexeq").unwrap();
        let by_texts = call_by_runs(function, &arrays, &DataType::Boolean).unwrap();
        let arguments = Arguments::new(arrays, 1000, false, DataType::Boolean).unwrap();
        assert_eq!(by_texts, Some((function.kernel)(&arguments).unwrap()));
    }

    #[test]
    fn short_runs_and_volatile_functions_are_left_to_the_kernel() {
        let lower = find_function("lower").unwrap();
        let is_by_runs = |function: &Function, texts: StringArray| {
            call_by_runs(function, &[(Arc::new(texts), false)], &DataType::Utf8).unwrap().is_some()
        };
        assert!(is_by_runs(lower, repeated(&[(1, 100)])));
        assert!(!is_by_runs(&lower.volatile(), repeated(&[(1, 100)])));
        assert!(!is_by_runs(lower, repeated(&[(1, 2), (2, 2)].repeat(50))));
    }
}
