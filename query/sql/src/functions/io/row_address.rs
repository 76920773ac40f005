//! The kernels that compute `ctid`, and read its keys.
//!
//! Rows have no lasting place in a chunk store, so an address is a hash of the row. It is a cryptographic one, because a collision
//! would let a DELETE take a wrong row.

use std::sync::Arc;

use arrow::{
    array::{ArrayRef, AsArray as _, BinaryArray, Int64Array, StringArray},
    compute::cast,
    datatypes::{DataType, Int64Type},
    row::{RowConverter, SortField},
};
use sha2::{Digest as _, Sha256};

use super::enum_labels::conversion;
use crate::{
    Error,
    functions::{Arguments, Function},
    pg_types::catalog::Procedure,
};

/// `(number among identical rows, column, …)`: a text of the form `(a,b)`, which differs if any byte of an argument does.
pub(crate) static ROW_ADDRESS: Procedure = conversion(9201, "row_address", 'i');

/// `(address, key, …)`: the address with a further field for each key. Integers and times are decimal, all others hexadecimal.
pub(crate) static KEYED_ADDRESS: Procedure = conversion(9202, "keyed_address", 'i');
/// `(address, position from 0)`: a key of [`KEYED_ADDRESS`]; NULL if the text has none of the result's type there.
pub(crate) static ADDRESS_KEY: Procedure = conversion(9203, "address_key", 'i');

/// Number of the fields of an address that hold its hash.
const HASH_FIELDS: usize = 2;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("row_address", row_address).takes_null(),
    Function::new("keyed_address", keyed_address).takes_null(),
    Function::new("address_key", address_key).takes_null(),
];

fn row_address(args: &Arguments) -> Result<ArrayRef, Error> {
    let columns = (0..args.count()).map(|at| args.array(at)).collect::<Result<Vec<_>, _>>()?;
    let fields = columns.iter().map(|column| SortField::new(column.data_type().clone()));
    let rows = RowConverter::new(fields.collect())?.convert_columns(&columns)?;
    let addresses = rows.iter().map(|row| {
        let hash = Sha256::digest(row.as_ref());
        let ([first, second, ..], _) = hash.as_chunks() else { unreachable!("it has 32 bytes") };
        format!("({},{})", u64::from_be_bytes(*first), u64::from_be_bytes(*second))
    });
    Ok(Arc::new(StringArray::from_iter_values(addresses)))
}

fn keyed_address(args: &Arguments) -> Result<ArrayRef, Error> {
    let hashes = args.array(0)?;
    let hashes = hashes.as_string::<i32>().iter().map(Option::unwrap_or_default);
    let mut addresses: Vec<String> =
        hashes.map(|own| own.trim_end_matches(')').to_owned()).collect();
    for at in 1..args.count() {
        for (address, key) in addresses.iter_mut().zip(key_texts(&args.array(at)?)?) {
            address.extend([",", &key]);
        }
    }
    Ok(Arc::new(StringArray::from_iter_values(addresses.into_iter().map(|own| own + ")"))))
}

fn key_texts(keys: &ArrayRef) -> Result<Vec<String>, Error> {
    if is_number(keys.data_type()) {
        let numbers = cast(keys, &DataType::Int64)?;
        return Ok(numbers
            .as_primitive::<Int64Type>()
            .values()
            .iter()
            .map(i64::to_string)
            .collect());
    }
    let bytes = cast(keys, &DataType::Binary)?;
    Ok(bytes.as_binary::<i32>().iter().map(|own| hex::encode(own.unwrap_or_default())).collect())
}

fn address_key(args: &Arguments) -> Result<ArrayRef, Error> {
    let (addresses, positions) = (args.array(0)?, args.reader::<i32>(1)?);
    let fields = addresses.as_string::<i32>().iter().enumerate().map(|(row, address)| {
        let position = usize::try_from(positions.value(row)).ok()?;
        address?.strip_suffix(')')?.split(',').nth(HASH_FIELDS + position)
    });
    let keys: ArrayRef = match is_number(args.result_type()) {
        true => Arc::new(fields.map(|own| own?.parse::<i64>().ok()).collect::<Int64Array>()),
        false => Arc::new(fields.map(|own| hex::decode(own?).ok()).collect::<BinaryArray>()),
    };
    Ok(cast(&keys, args.result_type())?)
}

fn is_number(data_type: &DataType) -> bool {
    data_type.is_primitive() || *data_type == DataType::Boolean
}
