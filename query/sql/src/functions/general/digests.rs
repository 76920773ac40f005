//! The hashes and random bytes of `pgcrypto`.

use hmac::{EagerHash, Hmac, KeyInit as _, Mac as _};
use md5::Md5;
use sha1::Sha1;
use sha2::{Digest, Sha224, Sha256, Sha384, Sha512};

use crate::{Error, functions::Function};

/// Greatest result of `gen_random_bytes`, as in PostgreSQL.
const RANDOM_BYTES_MAX: i32 = 1024;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("digest", |args| {
        args.binary(|text: &str, name: &str| hash_by_name(text.as_bytes(), None, name))
    }),
    Function::new("digest_bytea", |args| {
        args.binary(|bytes: &[u8], name: &str| hash_by_name(bytes, None, name))
    }),
    Function::new("hmac", |args| {
        args.ternary(|text: &str, key: &str, name: &str| {
            hash_by_name(text.as_bytes(), Some(key.as_bytes()), name)
        })
    }),
    Function::new("hmac_bytea", |args| {
        args.ternary(|bytes: &[u8], key: &[u8], name: &str| hash_by_name(bytes, Some(key), name))
    }),
    Function::new("gen_random_bytes", |args| args.unary(random_bytes)).volatile(),
];

/// Returns the hash of bytes, or with a key their HMAC.
fn hash_by_name(bytes: &[u8], key: Option<&[u8]>, algorithm: &str) -> Result<Vec<u8>, Error> {
    Ok(match algorithm.to_ascii_lowercase().as_str() {
        "md5" => hash::<Md5>(bytes, key),
        "sha1" | "sha-1" => hash::<Sha1>(bytes, key),
        "sha224" | "sha-224" => hash::<Sha224>(bytes, key),
        "sha256" | "sha-256" => hash::<Sha256>(bytes, key),
        "sha384" | "sha-384" => hash::<Sha384>(bytes, key),
        "sha512" | "sha-512" => hash::<Sha512>(bytes, key),
        _ => {
            return Err(Error::of("22023", format_args!("unknown hash algorithm \"{algorithm}\""))
                .with_hint("Use md5, sha1, sha224, sha256, sha384 or sha512."));
        }
    })
}

fn hash<D: Digest + EagerHash>(bytes: &[u8], key: Option<&[u8]>) -> Vec<u8> {
    let Some(key) = key else { return D::digest(bytes).to_vec() };
    let hmac = Hmac::<D>::new_from_slice(key).expect("HMAC takes keys of every length");
    hmac.chain_update(bytes).finalize().into_bytes().to_vec()
}

fn random_bytes(count: i32) -> Result<Vec<u8>, Error> {
    if !(1..=RANDOM_BYTES_MAX).contains(&count) {
        return Err(Error::of(
            "39000",
            format_args!("length {count} is not between 1 and {RANDOM_BYTES_MAX}"),
        ));
    }
    Ok((0..count).map(|_| rand::random()).collect())
}
