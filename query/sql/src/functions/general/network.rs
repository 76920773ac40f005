//! Network addresses: `inet` and `cidr`.
//!
//! Values are held as text in the form in which they are written.

mod address_functions;
mod comparison;

use std::{
    fmt,
    net::{Ipv4Addr, Ipv6Addr},
};

pub(super) use self::{
    address_functions::FUNCTIONS as ADDRESS_FUNCTIONS,
    comparison::FUNCTIONS as COMPARISON_FUNCTIONS,
};
use crate::{Error, pg_types::text_input::invalid_syntax};

/// An address with the length of its network part.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::functions) struct Network {
    version: Version,
    /// The address as a number.
    address: u128,
    /// Number of bits that belong to the network.
    bits: u32,
}

/// Version of the Internet protocol.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Version {
    Four,
    Six,
}

impl Version {
    /// Returns the number of bits of an address.
    const fn bits(self) -> u32 {
        match self {
            Self::Four => 32,
            Self::Six => 128,
        }
    }
}

impl Network {
    /// Reads a value of type `inet`, or of type `cidr`, whose host part must be zero.
    pub(in crate::functions) fn parse(text: &str, is_cidr: bool) -> Result<Self, Error> {
        let (address, bits) = match text.split_once('/') {
            Some((address, bits)) => (address, Some(bits)),
            None => (text, None),
        };
        let network = match (address.contains(':'), is_cidr) {
            (true, _) => parse_version_six(address, bits),
            (false, false) => parse_version_four(address, bits, 4),
            (false, true) => parse_version_four(address, bits, 1),
        };
        let type_name = if is_cidr { "cidr" } else { "inet" };
        let network = network.ok_or_else(|| invalid_syntax(type_name, text))?;
        if is_cidr && network.address != network.first_address() {
            let message = format_args!("invalid cidr value: \"{text}\"");
            return Err(
                Error::of("22P02", message).with_detail("Value has bits set to right of mask.")
            );
        }
        Ok(network)
    }

    /// Returns the bits of the host part, all set.
    const fn host_mask(self) -> u128 {
        let all = u128::MAX >> (128 - self.version.bits());
        match self.bits {
            0 => all,
            bits => all & !(u128::MAX << (self.version.bits() - bits)),
        }
    }

    /// Returns the address with the host part zero.
    const fn first_address(self) -> u128 {
        self.address & !self.host_mask()
    }

    /// Returns the same address in a network of another size.
    const fn with_bits(self, bits: u32) -> Self {
        Self { bits, ..self }
    }

    /// Returns the address as text, without the network.
    fn host(self) -> String {
        let four = |address: u128| Ipv4Addr::from_bits((address & 0xffff_ffff) as u32);
        match self.version {
            Version::Four => four(self.address).to_string(),
            // An address of version 4 within version 6.
            Version::Six if self.address >> 32 == 0 && self.address >> 16 != 0 => {
                format!("::{}", four(self.address))
            }
            Version::Six => Ipv6Addr::from_bits(self.address).to_string(),
        }
    }

    /// Writes the address with the length of the network part, as a value of type `cidr`.
    fn to_cidr_text(self) -> String {
        format!("{}/{}", self.host(), self.bits)
    }
}

impl fmt::Display for Network {
    /// Writes a value of type `inet`.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.bits == self.version.bits() {
            true => f.write_str(&self.host()),
            false => f.write_str(&self.to_cidr_text()),
        }
    }
}

/// Reads the length of the network part.
fn parse_bits(text: &str, version: Version) -> Option<u32> {
    let digits = text.bytes().all(|byte| byte.is_ascii_digit());
    text.parse().ok().filter(|bits| digits && *bits <= version.bits())
}

fn parse_version_six(address: &str, bits: Option<&str>) -> Option<Network> {
    let address = address.parse::<Ipv6Addr>().ok()?.to_bits();
    let bits = match bits {
        Some(bits) if bits.len() > 1 && bits.starts_with('0') => return None,
        Some(bits) => parse_bits(bits, Version::Six)?,
        None => Version::Six.bits(),
    };
    Some(Network { version: Version::Six, address, bits })
}

/// Reads an address of at least `min` bytes. The others are zero.
fn parse_version_four(address: &str, bits: Option<&str>, min: usize) -> Option<Network> {
    let byte = |text: &str| {
        let digits = text.bytes().all(|byte| byte.is_ascii_digit());
        text.parse::<u8>().ok().filter(|_| digits)
    };
    let bytes = address.split('.').map(byte).collect::<Option<Vec<_>>>()?;
    if !(min..=4).contains(&bytes.len()) {
        return None;
    }
    let address =
        (0..4).fold(0, |all, at| all << 8 | u128::from(bytes.get(at).copied().unwrap_or(0)));
    let bits = match bits {
        Some(bits) => parse_bits(bits, Version::Four)?,
        None => class_bits(&bytes),
    };
    Some(Network { version: Version::Four, address, bits })
}

/// Returns the length of the network part that the given bytes of an address suggest.
fn class_bits(bytes: &[u8]) -> u32 {
    let by_class = match bytes {
        [240..=255, ..] => 32,
        [224] => return 4,
        [192..=223, ..] => 24,
        [128..=191, ..] => 16,
        _ => 8,
    };
    (8 * bytes.len() as u32).max(by_class)
}
