//! Constructors, functions and operators of [ranges](crate::pg_types::range).

use std::ops::Range;

use arrow::array::ArrayRef;

use super::bit_strings::reduce_texts;
use crate::{
    Error,
    functions::{Arguments, Function, Output},
    pg_types::{
        catalog::catalog,
        numeric::Numeric,
        pg_type::PgType,
        range::{RangeCut, RangeElement, RangeType, RangeValue},
    },
};

/// A range that is not empty.
type CutPair = Range<RangeCut>;

pub(super) const FUNCTIONS: &[Function] = &[
    Function::new("range_constructor2", |args| construct_ranges(args, &|_| Some("[)")))
        .takes_null()
        .typed(),
    Function::new("range_constructor3", |args| {
        let flags = args.reader::<Option<&str>>(2)?;
        construct_ranges(args, &|row| flags.value(row))
    })
    .takes_null()
    .typed(),
    Function::new("range_lower", |args| read_bounds(args, |own| &own.start)).typed(),
    Function::new("range_upper", |args| read_bounds(args, |own| &own.end)).typed(),
    Function::new("range_empty", |args| each_range(args, &|own| own.is_none())).typed(),
    Function::new("range_lower_inc", |args| {
        each_range(args, &|own| matches!(own, Some(Range { start: RangeCut::At(_, false), .. })))
    })
    .typed(),
    Function::new("range_upper_inc", |args| {
        each_range(args, &|own| matches!(own, Some(Range { end: RangeCut::At(_, true), .. })))
    })
    .typed(),
    Function::new("range_lower_inf", |args| {
        each_range(args, &|own| matches!(own, Some(Range { start: RangeCut::Least, .. })))
    })
    .typed(),
    Function::new("range_upper_inf", |args| {
        each_range(args, &|own| matches!(own, Some(Range { end: RangeCut::Greatest, .. })))
    })
    .typed(),
    Function::new("range_key", |args| each_range(args, &range_key)).typed(),
    Function::new("range_eq", |args| each_pair(args, &|a, b| Ok(cuts_of(a) == cuts_of(b)))).typed(),
    Function::new("range_ne", |args| each_pair(args, &|a, b| Ok(cuts_of(a) != cuts_of(b)))).typed(),
    Function::new("range_lt", |args| each_pair(args, &|a, b| Ok(cuts_of(a) < cuts_of(b)))).typed(),
    Function::new("range_le", |args| each_pair(args, &|a, b| Ok(cuts_of(a) <= cuts_of(b)))).typed(),
    Function::new("range_gt", |args| each_pair(args, &|a, b| Ok(cuts_of(a) > cuts_of(b)))).typed(),
    Function::new("range_ge", |args| each_pair(args, &|a, b| Ok(cuts_of(a) >= cuts_of(b)))).typed(),
    Function::new("range_cmp", |args| {
        each_pair(args, &|a, b| Ok(cuts_of(a).cmp(&cuts_of(b)) as i32))
    })
    .typed(),
    Function::new("range_contains", |args| each_pair(args, &|a, b| Ok(intersect(a, b) == *b)))
        .typed(),
    Function::new("range_contained_by", |args| each_pair(args, &|a, b| Ok(intersect(a, b) == *a)))
        .typed(),
    Function::new("range_contains_elem", |args| test_elements(args, 0, 1)).typed(),
    Function::new("elem_contained_by_range", |args| test_elements(args, 1, 0)).typed(),
    Function::new("range_overlaps", |args| {
        test_pairs(args, |a, b| a.start < b.end && b.start < a.end)
    })
    .typed(),
    Function::new("range_before", |args| test_pairs(args, |a, b| a.end <= b.start)).typed(),
    Function::new("range_after", |args| test_pairs(args, |a, b| a.start >= b.end)).typed(),
    Function::new("range_overleft", |args| test_pairs(args, |a, b| a.end <= b.end)).typed(),
    Function::new("range_overright", |args| test_pairs(args, |a, b| a.start >= b.start)).typed(),
    Function::new("range_adjacent", |args| {
        test_pairs(args, |a, b| a.end == b.start || b.end == a.start)
    })
    .typed(),
    Function::new("range_intersect", |args| combine_pairs(args, |a, b| Ok(intersect(a, b))))
        .typed(),
    Function::new("range_merge", |args| combine_pairs(args, |a, b| Ok(enclose(a, b)))).typed(),
    Function::new("range_union", |args| combine_pairs(args, unite)).typed(),
    Function::new("range_minus", |args| combine_pairs(args, subtract)).typed(),
    Function::new("range_intersect_agg_elements", |args| {
        let own = range_type(args)?;
        reduce_texts(args, &|a, b| Ok(own.encode(&intersect(&own.decode(a)?, &own.decode(b)?))))
    })
    .typed(),
];

/// The ranges of an argument. A constant is parsed once.
struct RangeColumn(Vec<RangeValue>);

impl RangeColumn {
    fn read(args: &Arguments, at: usize) -> Result<Self, Error> {
        let own = range_type(args)?;
        let texts = args.reader::<Option<&str>>(at)?;
        let rows = 0..if args.is_constant(at) { 1 } else { args.rows() };
        rows.map(|row| texts.value(row).map_or(Ok(None), |text| own.decode(text)))
            .collect::<Result<_, _>>()
            .map(Self)
    }

    fn get(&self, row: usize) -> &RangeValue {
        self.0.get(row % self.0.len()).expect("it is a position")
    }
}

/// Returns the type of a call's ranges. Its first argument is a range, an element, or an array of ranges.
fn range_type(args: &Arguments) -> Result<RangeType, Error> {
    let first = *args.pg_types()?.first().expect("each function of ranges has an argument");
    Ok(RangeType::of(catalog().element_of(first).unwrap_or(first)).unwrap_or(RangeType(first)))
}

fn read_elements(args: &Arguments, at: usize) -> Result<Vec<Option<RangeElement>>, Error> {
    let rows = 0..args.rows();
    Ok(match range_type(args)?.0 {
        PgType::NUMERIC => {
            let values = args.reader::<Option<Numeric>>(at)?;
            rows.map(|row| values.value(row).map(RangeElement::Decimal)).collect()
        }
        PgType::INT4 | PgType::DATE => {
            let values = args.reader::<Option<i32>>(at)?;
            rows.map(|row| values.value(row).map(|own| RangeElement::Whole(own.into()))).collect()
        }
        _ => {
            let values = args.reader::<Option<i64>>(at)?;
            rows.map(|row| values.value(row).map(RangeElement::Whole)).collect()
        }
    })
}

fn construct_ranges<'a>(
    args: &Arguments,
    flags: &dyn Fn(usize) -> Option<&'a str>,
) -> Result<ArrayRef, Error> {
    let own = range_type(args)?;
    let mut bounds = read_elements(args, 0)?.into_iter().zip(read_elements(args, 1)?);
    args.each_row(&mut |row| {
        let included = match flags(row).map(str::as_bytes) {
            Some([lower @ (b'[' | b'('), upper @ (b']' | b')')]) => {
                [*lower == b'[', *upper == b']']
            }
            Some(_) => return Err(Error::of("42601", "invalid range bound flags")),
            None => {
                return Err(Error::of(
                    "22000",
                    "range constructor flags argument must not be null",
                ));
            }
        };
        Ok(own.encode(&own.between(bounds.next().expect("each row has bounds").into(), included)?))
    })
}

fn read_bounds(args: &Arguments, choose: fn(&CutPair) -> &RangeCut) -> Result<ArrayRef, Error> {
    let whole = |own: &RangeValue| match choose(own.as_ref()?) {
        RangeCut::At(RangeElement::Whole(value), _) => Some(*value),
        _ => None,
    };
    match range_type(args)?.0 {
        PgType::NUMERIC => each_range(args, &|own| match choose(own.as_ref()?) {
            RangeCut::At(RangeElement::Decimal(value), _) => Some(value.clone()),
            _ => None,
        }),
        PgType::INT4 | PgType::DATE => {
            each_range(args, &|own| whole(own).map(|value| value as i32))
        }
        _ => each_range(args, &whole),
    }
}

fn each_range<R: Output>(
    args: &Arguments,
    compute: &dyn Fn(&RangeValue) -> R,
) -> Result<ArrayRef, Error> {
    let ranges = RangeColumn::read(args, 0)?;
    args.each_row(&mut |row| Ok(compute(ranges.get(row))))
}

fn each_pair<R: Output>(
    args: &Arguments,
    compute: &dyn Fn(&RangeValue, &RangeValue) -> Result<R, Error>,
) -> Result<ArrayRef, Error> {
    let left = RangeColumn::read(args, 0)?;
    let right = RangeColumn::read(args, 1)?;
    args.each_row(&mut |row| compute(left.get(row), right.get(row)))
}

/// Applies a test that empty ranges fail.
fn test_pairs(args: &Arguments, test: fn(&CutPair, &CutPair) -> bool) -> Result<ArrayRef, Error> {
    each_pair(args, &|a, b| Ok(matches!((a, b), (Some(a), Some(b)) if test(a, b))))
}

fn combine_pairs(
    args: &Arguments,
    combine: fn(&RangeValue, &RangeValue) -> Result<RangeValue, Error>,
) -> Result<ArrayRef, Error> {
    let own = range_type(args)?;
    each_pair(args, &|a, b| Ok(own.encode(&combine(a, b)?)))
}

fn test_elements(args: &Arguments, range: usize, element: usize) -> Result<ArrayRef, Error> {
    let ranges = RangeColumn::read(args, range)?;
    let mut elements = read_elements(args, element)?;
    args.each_row(&mut |row| {
        let element = elements.get_mut(row).and_then(Option::take).expect("NULLs are skipped");
        Ok(ranges.get(row).as_ref().is_some_and(|own| own.contains(&RangeCut::At(element, false))))
    })
}

/// Returns a value with the order of ranges, in which the empty one is the least.
fn cuts_of(range: &RangeValue) -> Option<[&RangeCut; 2]> {
    range.as_ref().map(|own| [&own.start, &own.end])
}

/// Returns bytes with the order of [`cuts_of`].
fn range_key(range: &RangeValue) -> Vec<u8> {
    let mut key = Vec::new();
    for cut in cuts_of(range).into_iter().flatten() {
        match cut {
            RangeCut::Least => key.push(0),
            RangeCut::Greatest => key.push(2),
            RangeCut::At(RangeElement::Whole(value), is_above) => {
                key.push(1);
                key.extend((value ^ i64::MIN).to_be_bytes());
                key.push((*is_above).into());
            }
            RangeCut::At(RangeElement::Decimal(value), is_above) => {
                // The keys of numerics differ in length, so a mark precedes each byte.
                key.extend(value.key().into_iter().flat_map(|byte| [1, byte]));
                key.extend([0, (*is_above).into()]);
            }
        }
    }
    key
}

fn intersect(a: &RangeValue, b: &RangeValue) -> RangeValue {
    let (a, b) = a.clone().zip(b.clone())?;
    Some(b.start.max(a.start)..a.end.min(b.end)).filter(|own| !own.is_empty())
}

fn enclose(a: &RangeValue, b: &RangeValue) -> RangeValue {
    a.iter().chain(b).cloned().reduce(|a, b| b.start.min(a.start)..a.end.max(b.end))
}

fn unite(a: &RangeValue, b: &RangeValue) -> Result<RangeValue, Error> {
    match (a, b) {
        (Some(a), Some(b)) if a.end < b.start || b.end < a.start => Err(not_contiguous("union")),
        _ => Ok(enclose(a, b)),
    }
}

fn subtract(a: &RangeValue, b: &RangeValue) -> Result<RangeValue, Error> {
    let Some(Range { start, end }) = b.clone() else { return Ok(a.clone()) };
    match [RangeCut::Least..start, end..RangeCut::Greatest].map(|side| intersect(a, &Some(side))) {
        [Some(_), Some(_)] => Err(not_contiguous("difference")),
        [below, above] => Ok(below.or(above)),
    }
}

fn not_contiguous(operation: &str) -> Error {
    Error::of("22000", format_args!("result of range {operation} would not be contiguous"))
}
