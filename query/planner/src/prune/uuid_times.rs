//! Chunk exclusion by comparisons with a time column of type `uuid`; pure logic.

use datafusion::logical_expr::Operator;
use hypertide_proto::time::TimeRange;
use hypertide_sql::pg_types::uuid_v7::{UuidTime, uuid_at};
use uuid::Uuid;

/// Returns the points of the UUIDs of version 7 that may pass a comparison with a constant of any version; `None` if all may.
pub(super) fn matching_times(op: Operator, text: &str) -> Option<TimeRange> {
    // A text in another form sorts differently.
    let id = Uuid::try_parse(text).ok().filter(|id| id.to_string() == text)?;
    let start = UuidTime::of_bits(id).start;
    match op {
        Operator::Lt if id <= uuid_at(start, 0).ok()? => TimeRange::new(i64::MIN, start),
        Operator::Lt | Operator::LtEq => TimeRange::new(i64::MIN, start + 1),
        Operator::Gt | Operator::GtEq => TimeRange::new(start, i64::MAX),
        Operator::Eq => TimeRange::new(start, start + 1),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_matching_uuid_is_excluded() {
        let times = [0, 1, 999, 1000, 1001, 2000].into_iter();
        let stored: Vec<Uuid> = times
            .flat_map(|time| [0, u64::MAX].map(|random| uuid_at(time, random).unwrap()))
            .collect();
        let others = [
            Uuid::nil(),
            Uuid::max(),
            Uuid::from_u64_pair(0x1_0000, 0),
            Uuid::from_u64_pair(0x1_ffff, 0),
        ];
        for bound in stored.iter().chain(&others) {
            for id in &stored {
                for (op, passes) in [
                    (Operator::Lt, id < bound),
                    (Operator::LtEq, id <= bound),
                    (Operator::Eq, id == bound),
                    (Operator::GtEq, id >= bound),
                    (Operator::Gt, id > bound),
                ] {
                    let range = matching_times(op, &bound.to_string()).unwrap();
                    assert!(
                        !passes || range.contains(UuidTime::of_bits(*id).start),
                        "{id} {op} {bound}"
                    );
                }
            }
        }
    }
}
