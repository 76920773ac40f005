//! Binary form of `inet` and `cidr`.
//!
//! ```text
//! u8 family | u8 bits of the network | u8 1 for cidr | u8 length of the address | address
//! ```

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};

use super::{malformed, take_bytes};
use crate::Error;

/// Numbers of the address families, as PostgreSQL counts them.
const FAMILY_IPV4: u8 = 2;
const FAMILY_IPV6: u8 = 3;

/// Takes an address and returns its text. The length of the network is left out for a single address of type `inet`.
pub(super) fn take_network(data: &mut &[u8], is_cidr: bool) -> Result<String, Error> {
    let type_name = if is_cidr { "cidr" } else { "inet" };
    let invalid =
        |part: &str| malformed(format_args!("invalid {part} in external \"{type_name}\" value"));
    let [family, bits, _, length] = take_bytes(data)?;
    let (bits_max, length_wanted) = match family {
        FAMILY_IPV4 => (32, 4),
        FAMILY_IPV6 => (128, 16),
        _ => return Err(invalid("address family")),
    };
    if bits > bits_max {
        return Err(invalid("bits"));
    }
    if length != length_wanted {
        return Err(invalid("length"));
    }
    let address: IpAddr = match length {
        4 => Ipv4Addr::from(take_bytes::<4>(data)?).into(),
        _ => Ipv6Addr::from(take_bytes::<16>(data)?).into(),
    };
    if is_cidr && has_host_bits(address, bits) {
        return Err(malformed("invalid external \"cidr\" value")
            .with_detail("Value has bits set to right of mask."));
    }
    Ok(match bits == bits_max && !is_cidr {
        true => address.to_string(),
        false => format!("{address}/{bits}"),
    })
}

/// Returns true if a bit after the first `bits` is set.
fn has_host_bits(address: IpAddr, bits: u8) -> bool {
    let (number, size) = match address {
        IpAddr::V4(address) => (u128::from(address.to_bits()), 32),
        IpAddr::V6(address) => (address.to_bits(), 128),
    };
    number.trailing_zeros() < size - u32::from(bits)
}

/// Appends the binary form of an address that is given as text; appends nothing and returns false if it is none.
pub fn write_network(text: &str, is_cidr: bool, out: &mut Vec<u8>) -> bool {
    let (address, bits) = match text.split_once('/') {
        Some((address, bits)) => (address, bits.parse().ok()),
        None => (text, None),
    };
    let Ok(address) = address.parse() else { return false };
    let header =
        |family, bits_max| [family, bits.unwrap_or(bits_max), u8::from(is_cidr), bits_max / 8];
    match address {
        IpAddr::V4(address) => {
            out.extend_from_slice(&header(FAMILY_IPV4, 32));
            out.extend_from_slice(&address.octets());
        }
        IpAddr::V6(address) => {
            out.extend_from_slice(&header(FAMILY_IPV6, 128));
            out.extend_from_slice(&address.octets());
        }
    }
    true
}
