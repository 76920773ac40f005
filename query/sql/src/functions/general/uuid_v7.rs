//! Functions between times and UUIDs of version 7.

use std::sync::atomic::{AtomicI64, Ordering};

use uuid::Uuid;

use crate::{
    Error,
    functions::Function,
    pg_types::{
        interval::Interval,
        time_zone::OffsetCursor,
        uuid_v7::{UuidTime, uuid_at, version_of},
    },
};

/// Number of bits that follow the time and the variant in a UUID.
const RANDOM_BITS: u32 = 62;
/// Number of random bits that `uuidv7` replaces with a counter within the microsecond.
const COUNTER_BITS: u32 = 6;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("uuidv7", |args| args.each_row(&mut |_| ascending_uuid(Ok))).volatile(),
    Function::new("uuidv7_interval", |args| {
        let mut zone = OffsetCursor::new(args.text_style(1)?.zone);
        let shifts = args.reader::<Interval>(0)?;
        args.each_row(&mut |row| {
            ascending_uuid(|now| shifts.value(row).added_to_instant(now, &mut zone))
        })
    })
    .zoned()
    .volatile(),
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

/// Returns a UUID of the shifted present. With equal shifts, it is greater than all earlier ones of this process.
fn ascending_uuid(shift: impl FnOnce(i64) -> Result<i64, Error>) -> Result<String, Error> {
    static NEXT_TICK: AtomicI64 = AtomicI64::new(0);
    NEXT_TICK.fetch_max(chrono::Utc::now().timestamp_micros() << COUNTER_BITS, Ordering::Relaxed);
    let tick = NEXT_TICK.fetch_add(1, Ordering::Relaxed);
    let counter = tick.cast_unsigned() % (1_u64 << COUNTER_BITS);
    let counter_unit = 1_u64 << (RANDOM_BITS - COUNTER_BITS);
    let (_, random) = Uuid::new_v4().as_u64_pair();
    let tail = counter * counter_unit + random % counter_unit;
    Ok(uuid_at(shift(tick >> COUNTER_BITS)?, tail)?.to_string())
}
