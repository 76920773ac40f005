//! The conditions by which TABLESAMPLE chooses rows.

use arrow::array::{Array as _, ArrayRef};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::super::{Arguments, Function};
use crate::{
    Error,
    pg_types::{text_output::TextColumn, time_zone::Zone},
};

const INVALID_TABLESAMPLE_REPEAT: &str = "2202G";
const INVALID_TABLESAMPLE_ARGUMENT: &str = "2202H";

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("sample_share", convert_percentage).takes_null(),
    Function::new("in_random_sample", |args| {
        args.unary(|share: f64| Ok(rand::random::<f64>() < share))
    })
    .volatile(),
    Function::new("in_repeatable_sample", choose_by_hash).takes_null(),
];

/// Checks a percentage, and returns it as a share of 1.
fn convert_percentage(args: &Arguments) -> Result<ArrayRef, Error> {
    let invalid = |message| Error::of(INVALID_TABLESAMPLE_ARGUMENT, message);
    if args.array(0)?.logical_null_count() > 0 {
        return Err(invalid("TABLESAMPLE parameter cannot be null"));
    }
    args.unary(|percent: f32| match (0.0..=100.0).contains(&percent) {
        true => Ok(f64::from(percent) / 100.0),
        false => Err(invalid("sample percentage must be between 0 and 100")),
    })
}

/// Takes a share, a seed and the values that identify a row. It hashes their texts, which do not depend on how a node
/// stores them.
fn choose_by_hash(args: &Arguments) -> Result<ArrayRef, Error> {
    if args.array(1)?.logical_null_count() > 0 {
        let message = "TABLESAMPLE REPEATABLE parameter cannot be null";
        return Err(Error::of(INVALID_TABLESAMPLE_REPEAT, message));
    }
    let shares = args.reader::<f64>(0)?;
    let seeds = args.reader::<f64>(1)?;
    let columns =
        (2..args.count()).map(|at| Ok(TextColumn::new(&args.array(at)?, Zone::UTC.into())));
    let columns: Vec<TextColumn> = columns.collect::<Result<_, Error>>()?;
    let mut text = Vec::new();
    args.each_row(&mut |row| {
        text.clear();
        for column in &columns {
            let has_value = column.write(row, &mut text);
            text.push(has_value.into());
        }
        let hash = xxh3_64_with_seed(&text, seeds.value(row).to_bits()) as u32;
        Ok(f64::from(hash) < shares.value(row) * (f64::from(u32::MAX) + 1.0))
    })
}
