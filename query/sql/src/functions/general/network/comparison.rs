//! Comparisons of network addresses.

use std::cmp::Ordering;

use arrow::array::ArrayRef;

use super::{
    super::super::{Arguments, Function},
    Network,
};
use crate::Error;

pub(in crate::functions::general) const FUNCTIONS: &[Function] = &[
    Function::new("network_eq", |args| compare(args, Ordering::is_eq)),
    Function::new("network_ne", |args| compare(args, Ordering::is_ne)),
    Function::new("network_lt", |args| compare(args, Ordering::is_lt)),
    Function::new("network_le", |args| compare(args, Ordering::is_le)),
    Function::new("network_gt", |args| compare(args, Ordering::is_gt)),
    Function::new("network_ge", |args| compare(args, Ordering::is_ge)),
    Function::new("network_cmp", |args| args.binary(|a, b| Ok(order(a, b)? as i32))),
    Function::new("network_larger", |args| {
        args.binary(|a, b| Ok(if order(a, b)?.is_gt() { a } else { b }))
    }),
    Function::new("network_smaller", |args| {
        args.binary(|a, b| Ok(if order(a, b)?.is_lt() { a } else { b }))
    }),
    Function::new("network_key", |args| {
        args.unary(|text: &str| Ok(Network::parse(text, false)?.key()))
    }),
    Function::new("network_sub", |args| contains(args, |a, b| b.bits < a.bits && b.contains(a))),
    Function::new("network_subeq", |args| contains(args, |a, b| b.contains(a))),
    Function::new("network_sup", |args| contains(args, |a, b| a.bits < b.bits && a.contains(b))),
    Function::new("network_supeq", |args| contains(args, |a, b| a.contains(b))),
    Function::new("network_overlap", |args| contains(args, |a, b| a.contains(b) || b.contains(a))),
    Function::new("inet_same_family", |args| contains(args, |a, b| a.version == b.version)),
];

impl Network {
    /// Returns bytes that sort as the values do: by version, network, length of the network part and address.
    fn key(self) -> Vec<u8> {
        let mut key = vec![self.version as u8];
        key.extend(self.first_address().to_be_bytes());
        key.push(self.bits as u8);
        key.extend(self.address.to_be_bytes());
        key
    }

    /// Returns true if another network is part of this one, or the same.
    fn contains(self, other: Self) -> bool {
        self.version == other.version
            && self.bits <= other.bits
            && other.with_bits(self.bits).first_address() == self.first_address()
    }
}

/// Returns the order of two values.
fn order(a: &str, b: &str) -> Result<Ordering, Error> {
    Ok(Network::parse(a, false)?.key().cmp(&Network::parse(b, false)?.key()))
}

fn compare(args: &Arguments, accept: fn(Ordering) -> bool) -> Result<ArrayRef, Error> {
    args.binary(|a, b| Ok(accept(order(a, b)?)))
}

fn contains(args: &Arguments, test: fn(Network, Network) -> bool) -> Result<ArrayRef, Error> {
    args.binary(|a, b| Ok(test(Network::parse(a, false)?, Network::parse(b, false)?)))
}
