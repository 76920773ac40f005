//! `crypt` and `gen_salt` of `pgcrypto`, for bcrypt and MD5-crypt.

use std::ops::RangeInclusive;

use base64::{
    Engine as _, alphabet,
    engine::{GeneralPurpose, general_purpose::NO_PAD},
};
use md5::{Digest as _, Md5};

use crate::{Error, functions::Function};

const BCRYPT_BASE64: GeneralPurpose =
    GeneralPurpose::new(&alphabet::BCRYPT, NO_PAD.with_decode_allow_trailing_bits(true));
const CRYPT_BASE64: GeneralPurpose = GeneralPurpose::new(&alphabet::CRYPT, NO_PAD);
const BCRYPT_COSTS: RangeInclusive<i32> = 4..=31;
const BCRYPT_COST_DEFAULT: i32 = 6;
/// Greatest cost that `crypt` computes. Each step doubles the time, and nothing cancels a kernel.
const BCRYPT_COST_MAX: i32 = 15;
const MD5_ROUNDS: i32 = 1000;
/// Longest password for MD5-crypt, which reads it in each round.
const MD5_PASSWORD_BYTES_MAX: usize = 4096;
/// Order of the bytes of an MD5 hash whose base64, read backwards, is the text of MD5-crypt.
const MD5_BYTE_ORDER: [usize; 16] = [11, 4, 10, 5, 3, 9, 15, 2, 8, 14, 1, 7, 13, 0, 6, 12];

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("crypt", |args| args.binary(hash_password)),
    Function::new("gen_salt", |args| args.unary(|algorithm: &str| generate_salt(algorithm, 0)))
        .volatile(),
    Function::new("gen_salt_rounds", |args| args.binary(generate_salt)).volatile(),
];

/// Returns a random salt. Zero rounds stand for the default.
fn generate_salt(algorithm: &str, rounds: i32) -> Result<String, Error> {
    match (algorithm.to_ascii_lowercase().as_str(), rounds) {
        ("bf", 0) => generate_salt(algorithm, BCRYPT_COST_DEFAULT),
        ("bf", cost) if BCRYPT_COSTS.contains(&cost) => {
            Ok(format!("$2a${cost:02}${}", BCRYPT_BASE64.encode(rand::random::<[u8; 16]>())))
        }
        ("md5", 0 | MD5_ROUNDS) => {
            Ok(format!("$1${}", CRYPT_BASE64.encode(rand::random::<[u8; 6]>())))
        }
        ("bf" | "md5", _) => Err(Error::of(
            "22023",
            format_args!("invalid number of rounds for {algorithm}: {rounds}"),
        )),
        ("des" | "xdes", _) => Err(other_algorithm()),
        _ => Err(Error::of("22023", format_args!("unknown salt algorithm \"{algorithm}\""))),
    }
}

/// Hashes a password by the algorithm that the salt names. An earlier result serves as its own salt.
fn hash_password(password: &str, salt: &str) -> Result<String, Error> {
    match salt.splitn(4, '$').collect::<Vec<_>>().as_slice() {
        ["", "2a", cost, salt] if cost.len() == 2 => hash_by_bcrypt(password, cost, salt),
        ["", "2a", ..] => Err(invalid_salt()),
        ["", "1", salt, ..] => {
            hash_by_md5(password.as_bytes(), salt.split_at(salt.floor_char_boundary(8)).0)
        }
        _ if salt.len() < 2 => Err(invalid_salt()),
        _ => Err(other_algorithm()),
    }
}

fn hash_by_bcrypt(password: &str, cost: &str, salt: &str) -> Result<String, Error> {
    let cost = cost
        .parse::<i32>()
        .ok()
        .filter(|cost| BCRYPT_COSTS.contains(cost))
        .ok_or_else(invalid_salt)?;
    if cost > BCRYPT_COST_MAX {
        return Err(Error::of(
            "54000",
            format_args!("bcrypt cost {cost} exceeds the limit of {BCRYPT_COST_MAX}"),
        ));
    }
    let salt = salt
        .get(..22)
        .and_then(|text| <[u8; 16]>::try_from(BCRYPT_BASE64.decode(text).ok()?).ok())
        .ok_or_else(invalid_salt)?;
    let hash = bcrypt::hash_with_salt(password, cost.unsigned_abs(), salt)
        .map_err(|error| Error::of("22023", error))?;
    Ok(hash.format_for_version(bcrypt::Version::TwoA))
}

fn hash_by_md5(password: &[u8], salt: &str) -> Result<String, Error> {
    if password.len() > MD5_PASSWORD_BYTES_MAX {
        return Err(Error::of(
            "54000",
            format_args!("password is longer than {MD5_PASSWORD_BYTES_MAX} bytes"),
        ));
    }
    let filler = Md5::digest([password, salt.as_bytes(), password].concat());
    let mut input = [password, b"$1$", salt.as_bytes()].concat();
    input.extend(filler.iter().cycle().take(password.len()));
    if let Some(first) = password.first() {
        input.extend(
            (0..=password.len().ilog2())
                .map(|bit| if (password.len() >> bit) & 1 == 1 { 0 } else { *first }),
        );
    }
    let mut hash = Md5::digest(input).to_vec();
    for round in 0..MD5_ROUNDS {
        let [head, tail] =
            if round % 2 == 0 { [hash.as_slice(), password] } else { [password, hash.as_slice()] };
        let salted = if round % 3 == 0 { "" } else { salt };
        let repeated: &[u8] = if round % 7 == 0 { &[] } else { password };
        hash = Md5::digest([head, salted.as_bytes(), repeated, tail].concat()).to_vec();
    }
    let mut bytes = vec![0_u8; 2];
    bytes.extend(MD5_BYTE_ORDER.map(|at| *hash.get(at).expect("MD5 has 16 bytes")));
    let text: String = CRYPT_BASE64.encode(bytes).chars().rev().take(22).collect();
    Ok(format!("$1${salt}${text}"))
}

fn invalid_salt() -> Error {
    Error::of("22023", "invalid salt")
}

fn other_algorithm() -> Error {
    Error::unsupported("a password hash other than bf and md5")
}
