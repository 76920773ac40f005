//! The functions of `uuid-ossp`.

use md5::{Digest, Md5};
use sha1::Sha1;
use uuid::{Builder, Uuid, Variant, Version};

use crate::{Error, functions::Function};

/// Units of 100 ns from 1582-10-15 to 1970.
const UNIX_EPOCH_TICKS: i64 = 122_192_928_000_000_000;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("uuid_nil", |args| args.each_row(&mut |_| Ok(Uuid::nil().to_string()))),
    Function::new("uuid_ns_dns", |args| {
        args.each_row(&mut |_| Ok(Uuid::NAMESPACE_DNS.to_string()))
    }),
    Function::new("uuid_ns_url", |args| {
        args.each_row(&mut |_| Ok(Uuid::NAMESPACE_URL.to_string()))
    }),
    Function::new("uuid_ns_oid", |args| {
        args.each_row(&mut |_| Ok(Uuid::NAMESPACE_OID.to_string()))
    }),
    Function::new("uuid_ns_x500", |args| {
        args.each_row(&mut |_| Ok(Uuid::NAMESPACE_X500.to_string()))
    }),
    Function::new("uuid_generate_v1", |args| {
        args.each_row(&mut |_| Ok(uuid_of_present().to_string()))
    })
    .volatile(),
    Function::new("uuid_generate_v3", |args| {
        args.binary(|namespace: &str, name: &str| {
            uuid_of_name::<Md5>(namespace, name, Version::Md5)
        })
    }),
    Function::new("uuid_generate_v5", |args| {
        args.binary(|namespace: &str, name: &str| {
            uuid_of_name::<Sha1>(namespace, name, Version::Sha1)
        })
    }),
    Function::new("uuid_send", |args| args.unary(uuid_bytes)),
];

/// Returns a UUID of version 1. A random multicast address stands for that of the machine.
fn uuid_of_present() -> Uuid {
    let ticks = chrono::Utc::now().timestamp_micros() * 10 + UNIX_EPOCH_TICKS;
    let mut node: [u8; 6] = rand::random();
    node[0] |= 0b11;
    Builder::from_gregorian_timestamp(ticks.cast_unsigned(), rand::random(), &node).into_uuid()
}

fn uuid_of_name<D: Digest>(namespace: &str, name: &str, version: Version) -> Result<String, Error> {
    let hash = D::new().chain_update(uuid_bytes(namespace)?).chain_update(name).finalize();
    let bytes = *hash.first_chunk().expect("the hash has at least 16 bytes");
    Ok(Builder::from_bytes(bytes)
        .with_variant(Variant::RFC4122)
        .with_version(version)
        .into_uuid()
        .to_string())
}

fn uuid_bytes(text: &str) -> Result<Vec<u8>, Error> {
    Ok(Uuid::try_parse(text).map_err(|error| Error::of("22P02", error))?.as_bytes().to_vec())
}
