//! Functions for values of any type, booleans and UUIDs.

use arrow::array::{Array as _, new_null_array};
use uuid::Uuid;

use super::super::{Arguments, Function};
use crate::Error;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("pg_num_nulls", |args| {
        let nulls = count_nulls(args)?;
        args.each_row(&mut |row| Ok(nulls.get(row).copied()))
    })
    .takes_null(),
    Function::new("pg_num_nonnulls", |args| {
        let nulls = count_nulls(args)?;
        let count = args.count() as i32;
        args.each_row(&mut |row| Ok(nulls.get(row).map(|nulls| count - nulls)))
    })
    .takes_null(),
    Function::new("pg_typeof", |args| {
        let first = args.pg_types()?.first().map(|pg_type| pg_type.oid);
        args.each_row(&mut |_| Ok(first))
    })
    .takes_null()
    .typed(),
    // No table is a partition, so the set is empty. psql calls this to list foreign keys.
    Function::new("pg_partition_ancestors", |args| {
        Ok(new_null_array(args.result_type(), args.rows()))
    }),
    Function::new("booltext", |args| {
        args.unary(|value: bool| Ok(if value { "true" } else { "false" }))
    }),
    Function::new("bool_int4", |args| args.unary(|value: bool| Ok(i32::from(value)))),
    Function::new("int4_bool", |args| args.unary(|value: i32| Ok(value != 0))),
    Function::new("gen_random_uuid", |args| args.each_row(&mut |_| Ok(Uuid::new_v4().to_string())))
        .volatile(),
];

/// Returns the number of arguments that are NULL, for each row.
fn count_nulls(args: &Arguments) -> Result<Vec<i32>, Error> {
    let mut counts = vec![0; args.rows()];
    for at in 0..args.count() {
        let Some(nulls) = args.array(at)?.logical_nulls() else { continue };
        for (count, valid) in counts.iter_mut().zip(&nulls) {
            *count += i32::from(!valid);
        }
    }
    Ok(counts)
}
