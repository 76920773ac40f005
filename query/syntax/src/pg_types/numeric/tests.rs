//! Texts, binary forms, keys and laws of numerics. `functions/number/tests` has their arithmetic.

use proptest::prelude::*;

use super::*;

fn number(text: &str) -> Numeric {
    Numeric::parse(text).unwrap()
}

#[test]
fn texts_are_read_and_written() {
    for (text, written) in [
        (" 12 ", "12"),
        ("+5", "5"),
        ("-.5", "-0.5"),
        ("5.", "5"),
        ("-0.00", "0.00"),
        ("1.50e3", "1500"),
        ("1.50e1", "15.0"),
        ("15e-3", "0.015"),
        ("1e 5", "100000"),
        ("0e1000000", "0"),
        ("007.10", "7.10"),
        ("nAn", "NaN"),
        (" +inf ", "Infinity"),
        ("-INFINITY", "-Infinity"),
        (
            "123456789012345678901234567890123456789012345.60",
            "123456789012345678901234567890123456789012345.60",
        ),
    ] {
        assert_eq!(number(text).to_string(), written, "{text}");
    }
}

#[test]
fn malformed_texts_and_numbers_out_of_range_are_refused() {
    for text in
        ["", " ", ".", "1e", "1e+", "1e+-5", "1.5.2", "1_000", "1 2", "-nan", "infinityx", "é"]
    {
        assert_eq!(Numeric::parse(text).unwrap_err().state.0, "22P02", "{text}");
    }
    for text in ["1e131072", "1e-16384", "1e10000000000", "1e-99999999999999999999", "0.0e-16383"] {
        assert_eq!(Numeric::parse(text).unwrap_err().state.0, "22003", "{text}");
    }
    assert_eq!(number("1e131071").to_string().len(), 131_072);
    assert_eq!(number("1e-16383").scale(), Some(16_383));
    let greatest = number("9e131071");
    assert_eq!(greatest.add(&greatest).unwrap_err().message, "value overflows numeric format");
}

#[test]
fn binary_form_is_that_of_postgresql() {
    for (text, hex) in [
        ("0", "0000000000000000"),
        ("0.00", "0000000000000002"),
        ("1", "00010000000000000001"),
        ("-1", "00010000400000000001"),
        ("10000", "00010001000000000001"),
        ("12.34", "0002000000000002000c0d48"),
        ("-0.001", "0001ffff40000003000a"),
        ("123456789.123456789", "000600020000000900010929 1a8504d2162e2328"),
        ("1e40", "0001000a000000000001"),
        ("100000000.00000001", "000500020000000800010000000000000001"),
        ("NaN", "00000000c0000000"),
        ("Infinity", "00000000d0000000"),
        ("-Infinity", "00000000f0000000"),
    ] {
        let bytes = hex::decode(hex.replace(' ', "")).unwrap();
        assert_eq!(hex::encode(number(text).to_wire()), hex::encode(&bytes), "{text}");
        assert_eq!(Numeric::from_wire(&bytes).unwrap().to_string(), number(text).to_string());
    }
    for malformed in [
        "",
        "0001",
        "00010000000000002710",
        "0001000000000000",
        "0000000000010000",
        "000000000000ffff",
    ] {
        let error = Numeric::from_wire(&hex::decode(malformed).unwrap()).unwrap_err();
        assert_eq!(error.state.0, "22P03", "{malformed}");
    }
}

#[test]
fn keys_sort_like_values() {
    let ascending = [
        "-Infinity",
        "-1e100",
        "-10000.5",
        "-10000",
        "-1.0001",
        "-1.00000001",
        "-1",
        "-0.5",
        "-0.0001",
        "0",
        "1e-100",
        "0.0001",
        "0.00011",
        "0.5",
        "1",
        "1.00000001",
        "1.0001",
        "9999",
        "10000",
        "1e50",
        "Infinity",
        "NaN",
    ];
    for pair in ascending.windows(2) {
        let (low, high) = (number(pair[0]), number(pair[1]));
        assert!(low < high && low.key() < high.key(), "{low} < {high}");
    }
    assert_eq!(number("1.0").key(), number("1.000000").key());
    assert_eq!(number("1.0"), number("1.000000"));
}

#[test]
fn values_are_fitted_to_a_precision() {
    let fit = |text, precision, scale| match number(text).with_precision(precision, scale) {
        Ok(value) => value.to_string(),
        Err(error) => error.detail.unwrap(),
    };
    assert_eq!(fit("1.005", 5, 2), "1.01");
    assert_eq!(fit("12345", 5, -2), "12300");
    assert_eq!(fit("0.00123", 3, 5), "0.00123");
    assert_eq!(fit("NaN", 3, 5), "NaN");
    assert_eq!(
        fit("999.995", 5, 2),
        "A field with precision 5, scale 2 must round to an absolute value less than 10^3."
    );
    assert_eq!(
        fit("1", 3, 3),
        "A field with precision 3, scale 3 must round to an absolute value less than 1."
    );
    assert_eq!(
        fit("inf", 5, 2),
        "A field with precision 5, scale 2 cannot hold an infinite value."
    );
    assert_eq!(number("1.005").to_decimal(5, 2).unwrap(), 101);
    assert_eq!(number("12345").to_decimal(5, -2).unwrap(), 123);
    assert_eq!(Numeric::from_decimal(123, -2).to_string(), "12300");
    assert_eq!(number("NaN").to_decimal(5, 2).unwrap_err().state.0, "0A000");
}

/// Numbers around the limits of the fast representation.
fn any_number() -> impl Strategy<Value = String> {
    "-?[0-9]{1,45}([.][0-9]{1,20})?"
}

proptest! {
    #[test]
    fn binary_form_keeps_value_and_scale(text in any_number()) {
        let value = number(&text);
        prop_assert_eq!(Numeric::from_wire(&value.to_wire()).unwrap().to_string(), value.to_string());
    }

    #[test]
    fn keys_agree_with_comparison(a in any_number(), b in any_number()) {
        let (a, b) = (number(&a), number(&b));
        prop_assert_eq!(a.key().cmp(&b.key()), a.cmp(&b));
        prop_assert_eq!(Numeric::from_key(&a.key()).unwrap(), a.clone());
    }

    #[test]
    fn subtraction_and_division_undo(a in any_number(), b in any_number()) {
        let (a, b) = (number(&a), number(&b));
        prop_assert_eq!(a.add(&b).unwrap().sub(&b).unwrap(), a.clone());
        if !b.is_zero() {
            let whole = a.div_trunc(&b).unwrap().mul(&b).unwrap();
            prop_assert_eq!(whole.add(&a.rem(&b).unwrap()).unwrap(), a.clone());
            prop_assert_eq!(a.mul(&b).unwrap().div_trunc(&b).unwrap(), a.trunc(0).unwrap());
        }
    }
}
