//! TimescaleDB's functions between times and UUIDs of version 7.

use uuid::Uuid;

use crate::{
    Error,
    functions::Function,
    pg_types::uuid_v7::{UuidTime, uuid_at, version_of},
};

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("generate_uuidv7", |args| {
        args.each_row(&mut |_| random_uuid_at(chrono::Utc::now().timestamp_micros()))
    })
    .volatile(),
    Function::new("to_uuidv7", |args| args.unary(random_uuid_at)).volatile(),
    Function::new("to_uuidv7_boundary", |args| {
        args.unary(|time: i64| Ok(uuid_at(time, 0)?.to_string()))
    }),
    Function::new("uuid_timestamp", |args| {
        args.unary(|id: &str| Ok(UuidTime::of_text(id).map(|time| time.start)))
    }),
    Function::new("uuid_timestamp_micros", |args| {
        args.unary(|id: &str| Ok(UuidTime::of_text(id).map(|time| time.start + time.micros)))
    }),
    Function::new("uuid_version", |args| {
        args.unary(|id: &str| {
            Ok(Uuid::try_parse(id).ok().and_then(version_of).map(|version| version as i32))
        })
    }),
];

fn random_uuid_at(time: i64) -> Result<String, Error> {
    let (_, random) = Uuid::new_v4().as_u64_pair();
    Ok(uuid_at(time, random)?.to_string())
}
