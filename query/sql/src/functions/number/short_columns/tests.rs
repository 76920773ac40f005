//! Compares each short kernel with the kernel that it stands in for.

use arrow::array::{Float64Array, Int32Array, Int64Array, LargeBinaryArray, StringArray};
use proptest::{collection::vec, option, prelude::*};

use super::*;
use crate::{
    functions::{all, find_function, io::relabeled},
    pg_types::{
        numeric::Numeric,
        stored_form::{from_stored, to_stored},
    },
};

const WIRE: DataType = DataType::LargeBinary;
const ROWS: usize = 3;

/// Kernels with the number of their numeric arguments, and the type of their result.
const OF_NUMERICS: [(&str, usize, DataType); 6] = [
    ("numeric_add numeric_sub numeric_mul numeric_div numeric_div_floor numeric_mod", 2, WIRE),
    ("numeric_eq numeric_ne numeric_lt numeric_le numeric_gt numeric_ge", 2, DataType::Boolean),
    ("numeric_uminus numeric_abs numeric_ceil numeric_floor round_numeric trunc_numeric", 1, WIRE),
    ("numeric_key", 1, DataType::Binary),
    ("numeric_int4", 1, DataType::Int32),
    ("numeric_float8", 1, DataType::Float64),
];

/// Numbers of all lengths, many of them next to a power of ten or of two, or with zeros at their end.
fn numbers() -> impl Strategy<Value = Numeric> {
    let unscaled = prop_oneof![
        (any::<i128>(), 20..128_u32).prop_map(|(bits, shift)| bits >> shift),
        (-9..9_i128, 0..30_u32, -2..3_i128)
            .prop_map(|(n, zeros, off)| n * 10_i128.pow(zeros) + off),
        (-1..2_i128, 50..98_u32, -2..3_i128).prop_map(|(sign, bits, off)| (sign << bits) + off),
    ];
    let scale = prop_oneof![4 => 0..7_i8, 1 => 0..41_i8];
    let finite =
        (unscaled, scale).prop_map(|(unscaled, scale)| Numeric::from_decimal(unscaled, scale));
    prop_oneof![60 => finite, 1 => Just(Numeric::NAN), 1 => Just(Numeric::NEGATIVE_INFINITY)]
}

fn columns() -> impl Strategy<Value = ArrayRef> {
    vec(option::weighted(0.7, numbers()), ROWS).prop_map(|values| {
        let wires = values.iter().map(|value| value.as_ref().map(Numeric::to_wire));
        Arc::new(wires.collect::<LargeBinaryArray>()) as ArrayRef
    })
}

/// Many of the values lie next to a half, a whole number or a power of two.
fn scaled_columns() -> impl Strategy<Value = ArrayRef> {
    let unscaled = prop_oneof![
        (any::<i64>(), 0..64_u32).prop_map(|(bits, shift)| i128::from(bits >> shift)),
        (-20..20_i128, 0..17_u32, -1..2_i128)
            .prop_map(|(n, zeros, off)| n * 5 * 10_i128.pow(zeros) + off),
        (-1..2_i128, 50..65_u32, -2..3_i128).prop_map(|(sign, bits, off)| (sign << bits) + off),
    ];
    (vec(option::weighted(0.8, unscaled), ROWS), prop_oneof![0..4_i8, 0..20_i8]).prop_map(
        |(values, scale)| {
            Arc::new(Decimal128Array::from(values).with_precision_and_scale(30, scale).unwrap())
                as ArrayRef
        },
    )
}

fn arguments(arrays: &[ArrayRef], result: &DataType) -> Arguments {
    let rows = arrays.iter().map(|array| array.len()).max().unwrap();
    let arrays = arrays.iter().map(|array| (Arc::clone(array), array.len() == 1));
    Arguments::new(arrays.collect(), rows, false, result.clone()).unwrap()
}

/// Returns true if the short kernel has computed the result.
fn compare(name: &str, arrays: &[ArrayRef], result: &DataType) -> bool {
    let (function, args) = (find_function(name).unwrap(), arguments(arrays, result));
    let Some(short) = function.short.unwrap()(&args) else { return false };
    let exact =
        (function.kernel)(&args).unwrap_or_else(|error| panic!("{name} {arrays:?}: {error}"));
    assert_eq!(&short, &exact, "{name} {arrays:?}");
    true
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(3000))]

    #[test]
    fn functions_of_numerics_agree(a in columns(), b in columns(), is_constant: bool) {
        let b = if is_constant { b.slice(1, 1) } else { b };
        // Both kinds of kernels read the short form.
        let passed = arguments(&[Arc::clone(&a)], &SHORT_FORM).short_unary(Some);
        for a in [Some(a), passed].into_iter().flatten() {
            let arrays = [a, Arc::clone(&b)];
            for (names, count, result) in &OF_NUMERICS {
                names.split(' ').for_each(|name| _ = compare(name, &arrays[..*count], result));
            }
        }
    }

    #[test]
    fn columns_of_one_scale_agree(a in scaled_columns(), b in scaled_columns(), is_constant: bool, scale in 0..20_i32) {
        let arrays = [Arc::clone(&a), if is_constant { b.slice(1, 1) } else { b }];
        for (names, count, _) in OF_NUMERICS.iter().filter(|(.., result)| *result == WIRE) {
            for name in names.split(' ').filter(|name| compare(name, &arrays[..*count], &WIRE)) {
                let function = find_function(name).unwrap();
                let passed = function.compute(&arguments(&arrays[..*count], &SHORT_FORM)).unwrap();
                let written = find_function("numeric_uplus").unwrap().compute(&arguments(&[passed], &WIRE)).unwrap();
                prop_assert_eq!(&written, &(function.kernel)(&arguments(&arrays[..*count], &WIRE)).unwrap());
            }
        }
        compare("numeric_le", &arrays, &DataType::Boolean);
        compare("stored_numeric", &[to_stored(&relabeled(&a, &WIRE).unwrap()).unwrap()], &WIRE);
        compare("numeric_round", &[a, Arc::new(Int32Array::from(vec![scale]))], &WIRE);
    }

    #[test]
    fn scales_and_precisions_agree(a in columns(), scale in -2..30_i8, precision in 1..39_u8) {
        let with = |number: i32| [Arc::clone(&a), Arc::new(Int32Array::from(vec![number])) as _];
        compare("numeric_round", &with(scale.into()), &WIRE);
        compare("numeric_trunc", &with(scale.into()), &WIRE);
        let scale = scale.clamp(0, precision.cast_signed());
        let modifier = (i32::from(precision) << 16 | i32::from(scale)) + 4;
        let decimal = DataType::Decimal128(precision, scale);
        compare("numeric", &with(modifier), &WIRE);
        compare("numeric", &with(modifier), &decimal);
        if let Ok(decimals) = relabeled(&a, &decimal) {
            compare("numeric_mul", &[decimals, Arc::clone(&a)], &WIRE);
        }
        prop_assert_eq!(&from_stored(&to_stored(&a).unwrap(), &WIRE).unwrap(), &a);
    }

    #[test]
    fn quotients_next_to_a_whole_number_have_the_same_floor(
        (bits, shift) in (any::<i64>(), 1..63_u32), divisor in 1..5000_i64, off in -1..2_i64, scale in 0..8_i8,
    ) {
        let wire = |number: i64, scale| {
            let wire = Numeric::from_decimal(number.into(), scale).to_wire();
            Arc::new(LargeBinaryArray::from_iter_values([wire])) as ArrayRef
        };
        let unit = divisor * 10_i64.pow(scale.unsigned_abs().into());
        let arrays = [wire((bits >> shift) / unit * unit + off, scale), wire(divisor, 0)];
        prop_assert!(compare("numeric_div_floor", &arrays, &WIRE));
    }

    #[test]
    fn floats_get_the_same_digits(bits: i64, shift in 0..63_u32, exponent in -24..4_i32, twos in 0..14_i32) {
        let number = (bits >> shift) as f64;
        let power = 10_f64.powi(exponent + 18);
        for value in [number * 10_f64.powi(exponent), number / 2_f64.powi(twos), power, power.next_down()] {
            let is_short = compare("float8_numeric", &[Arc::new(Float64Array::from(vec![value]))], &WIRE);
            prop_assert!(is_short || !(1e-4..1e15).contains(&value.abs()), "{value}");
        }
    }

    #[test]
    fn parts_of_intervals_agree(days: i32, micros in -(1_i64 << 50)..1 << 50, unit in "epoch|day|hour|second") {
        let interval = arrow::datatypes::IntervalMonthDayNano::new(0, days, micros * 1000);
        let intervals = Arc::new(arrow::array::IntervalMonthDayNanoArray::from(vec![Some(interval), None]));
        prop_assert!(compare("extract_interval", &[Arc::new(StringArray::from(vec![unit])), intervals], &WIRE));
    }

    #[test]
    fn parts_of_times_agree(start in -(1_i64 << 55)..1 << 55, step in 0..1_i64 << 37, zone in "UTC|Europe/Berlin") {
        let text = |text: &str| Arc::new(StringArray::from(vec![text])) as ArrayRef;
        let times: ArrayRef = Arc::new(Int64Array::from(vec![Some(start), None, Some(start + step)]));
        for unit in ["epoch", "second", "milliseconds", "Hour", "dow", "doy", "week", "month", "year"] {
            let arrays = [text(unit), Arc::clone(&times), text(&zone)];
            prop_assert!(compare("extract_timestamptz", &arrays, &WIRE));
            prop_assert!(compare("timestamptz_part", &arrays, &DataType::Float64));
            prop_assert!(compare("extract_timestamp", &arrays[..2], &WIRE));
            prop_assert!(compare("timestamp_part", &arrays[..2], &DataType::Float64));
        }
    }
}

#[test]
fn usual_numbers_are_short() {
    let prices = Decimal128Array::from(vec![Some(199_900), None, Some(-5)]);
    let prices: ArrayRef = Arc::new(prices.with_precision_and_scale(12, 4).unwrap());
    let factors = [Some("1.19"), Some("0"), Some("-3600")];
    let factors = factors.map(|text| text.map(|text| Numeric::parse(text).unwrap().to_wire()));
    let arrays = [prices, Arc::new(factors.into_iter().collect::<LargeBinaryArray>())];
    for (names, count, result) in &OF_NUMERICS {
        for name in names.split(' ') {
            assert!(compare(name, &arrays[..*count], result), "{name}");
        }
    }
    assert!(all().all(|function| function.short.is_none() || !function.takes_null));
}
