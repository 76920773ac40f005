//! Parts of network addresses, and calculations with them.

use arrow::array::ArrayRef;

use super::{
    super::super::{Arguments, Function, Output},
    Network, Version,
};
use crate::Error;

pub(in crate::functions::general) const FUNCTIONS: &[Function] = &[
    Function::new("inet_in", |args| {
        args.unary(|text: &str| Ok(Network::parse(text, false)?.to_string()))
    }),
    Function::new("cidr_in", |args| {
        args.unary(|text: &str| Ok(Network::parse(text, true)?.to_cidr_text()))
    }),
    Function::new("network_host", |args| unary(args, |network| Ok(network.host()))),
    Function::new("network_show", |args| unary(args, |network| Ok(network.to_cidr_text()))),
    Function::new("inet_abbrev", |args| unary(args, |network| Ok(network.to_string()))),
    Function::new("cidr_abbrev", |args| unary(args, abbreviate)),
    Function::new("network_family", |args| {
        unary(args, |network| Ok(if network.version == Version::Four { 4 } else { 6 }))
    }),
    Function::new("network_masklen", |args| unary(args, |network| Ok(network.bits as i32))),
    Function::new("network_network", |args| unary(args, |network| Ok(to_cidr(network)))),
    Function::new("inet_to_cidr", |args| unary(args, |network| Ok(to_cidr(network)))),
    Function::new("network_broadcast", |args| {
        unary(args, |network| {
            let address = network.address | network.host_mask();
            Ok(Network { address, ..network }.to_string())
        })
    }),
    Function::new("network_netmask", |args| {
        unary(args, |network| {
            let all = network.with_bits(0).host_mask();
            Ok(host(network, all & !network.host_mask()))
        })
    }),
    Function::new("network_hostmask", |args| {
        unary(args, |network| Ok(host(network, network.host_mask())))
    }),
    Function::new("inet_set_masklen", |args| {
        args.binary(|text: &str, bits| Ok(resize(text, bits)?.to_string()))
    }),
    Function::new("cidr_set_masklen", |args| {
        args.binary(|text: &str, bits| Ok(to_cidr(resize(text, bits)?)))
    }),
    Function::new("inet_merge", |args| args.binary(merge)),
    Function::new("inetnot", |args| {
        unary(args, |network| {
            let address = !network.address & network.with_bits(0).host_mask();
            Ok(Network { address, ..network }.to_string())
        })
    }),
    Function::new("inetand", |args| combine(args, "AND", |a, b| a & b)),
    Function::new("inetor", |args| combine(args, "OR", |a, b| a | b)),
    Function::new("inetpl", |args| args.binary(|text: &str, count: i64| add(text, count.into()))),
    Function::new("int8pl_inet_int8_inet", |args| {
        args.binary(|count: i64, text: &str| add(text, count.into()))
    }),
    Function::new("inetmi_int8", |args| {
        // The opposite of the least number is out of range.
        args.binary(|text: &str, count: i64| add(text, count.wrapping_neg().into()))
    }),
    Function::new("inetmi", |args| args.binary(subtract)),
];

/// Computes a function of one address.
fn unary<R: Output>(
    args: &Arguments,
    function: fn(Network) -> Result<R, Error>,
) -> Result<ArrayRef, Error> {
    args.unary(|text: &str| function(Network::parse(text, false)?))
}

/// Returns the network of an address as a value of type `cidr`.
fn to_cidr(network: Network) -> String {
    Network { address: network.first_address(), ..network }.to_cidr_text()
}

/// Returns a single address of the same version.
fn host(network: Network, address: u128) -> String {
    Network { address, ..network }.host()
}

/// Returns a value of type `cidr` without the bytes that are not part of the network.
fn abbreviate(network: Network) -> Result<String, Error> {
    if network.version == Version::Six {
        return Err(Error::unsupported("abbrev of an IPv6 network"));
    }
    let host = network.host();
    let bytes = (network.bits as usize).div_ceil(8).max(1);
    let shown = host.split('.').take(bytes).collect::<Vec<_>>().join(".");
    Ok(format!("{shown}/{}", network.bits))
}

/// Changes the length of the network part; -1 means the whole address.
fn resize(text: &str, bits: i32) -> Result<Network, Error> {
    let network = Network::parse(text, false)?;
    let all = network.version.bits();
    match u32::try_from(bits) {
        Ok(bits) if bits <= all => Ok(network.with_bits(bits)),
        Err(_) if bits == -1 => Ok(network.with_bits(all)),
        _ => Err(Error::of("22023", format_args!("invalid mask length: {bits}"))),
    }
}

/// Returns the smallest network that contains two others.
fn merge(a: &str, b: &str) -> Result<String, Error> {
    let a = Network::parse(a, false)?;
    let b = Network::parse(b, false)?;
    if a.version != b.version {
        return Err(Error::of("22023", "cannot merge addresses from different families"));
    }
    let same = (a.address ^ b.address).leading_zeros() + a.version.bits() - 128;
    Ok(to_cidr(a.with_bits(same.min(a.bits).min(b.bits))))
}

/// Combines the bits of two addresses.
fn combine(
    args: &Arguments,
    name: &str,
    operation: fn(u128, u128) -> u128,
) -> Result<ArrayRef, Error> {
    args.binary(|a: &str, b: &str| {
        let a = Network::parse(a, false)?;
        let b = Network::parse(b, false)?;
        if a.version != b.version {
            let message = format_args!("cannot {name} inet values of different sizes");
            return Err(Error::of("22023", message));
        }
        let address = operation(a.address, b.address);
        Ok(Network { address, bits: a.bits.max(b.bits), ..a }.to_string())
    })
}

fn out_of_range() -> Error {
    Error::of("22003", "result is out of range")
}

/// Returns the address that is `count` behind another.
fn add(text: &str, count: i128) -> Result<String, Error> {
    let network = Network::parse(text, false)?;
    let address = network.address.checked_add_signed(count);
    let address = address.filter(|address| *address <= network.with_bits(0).host_mask());
    Ok(Network { address: address.ok_or_else(out_of_range)?, ..network }.to_string())
}

/// Returns the distance between two addresses.
fn subtract(a: &str, b: &str) -> Result<i64, Error> {
    let a = Network::parse(a, false)?;
    let b = Network::parse(b, false)?;
    if a.version != b.version {
        return Err(Error::of("22023", "cannot subtract inet values of different sizes"));
    }
    let distance = i128::try_from(a.address.abs_diff(b.address)).map_err(|_| out_of_range())?;
    let distance = if a.address < b.address { -distance } else { distance };
    i64::try_from(distance).map_err(|_| out_of_range())
}
