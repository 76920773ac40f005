//! Tests of the parsed encodings.

use std::sync::Arc;

use arrow::{
    array::{Array as _, ArrayRef, AsArray as _, BinaryArray, BooleanArray, StringArray},
    buffer::BooleanBuffer,
    compute::filter,
};
use proptest::{collection::vec, option, prelude::*};

use super::PARSED_LEVELS;
use crate::codec::{Effort, Shape, decode, decode_members, decode_selected, encode};

const ROWS: i64 = 100;

fn texts(text: impl Fn(i64) -> String) -> Vec<Option<String>> {
    (0..ROWS).map(|row| (row != 7).then(|| text(row))).collect()
}

fn decimal(row: i64) -> String {
    format!("{:.*}", row as usize % 3, (row * 37 - 990) as f64 / 8.0)
}

fn uuid(row: i64) -> String {
    uuid::Uuid::from_u128(xxhash_rust::xxh3::xxh3_128(&row.to_le_bytes())).to_string()
}

fn object(row: i64) -> String {
    let rare = if row % 9 == 4 { r#""b": [1, "x\", ä}"], "# } else { "" };
    format!(r#"{{"a": {}, {rare}"aa": {{"b": {{"c": {{"d": {row}}}}}}}}}"#, decimal(row))
}

fn numerics() -> Vec<Option<Vec<u8>>> {
    (0..ROWS).map(|row| (row != 7).then(|| vec![2, 200, row as u8])).collect()
}

fn round_trip(array: &ArrayRef) -> (Shape, Vec<u8>) {
    let (shape, stored) = encode(array, Effort::Fast, PARSED_LEVELS).unwrap();
    assert_eq!(&decode(array.data_type(), &shape, &stored).unwrap(), array);
    (shape, stored)
}

fn column(texts: Vec<Option<String>>) -> ArrayRef {
    Arc::new(StringArray::from(texts))
}

fn samples() -> [ArrayRef; 4] {
    [
        Arc::new(BinaryArray::from_iter(numerics())),
        column(texts(decimal)),
        column(texts(uuid)),
        column(texts(object)),
    ]
}

#[test]
fn each_kind_gets_its_encoding_only_if_that_is_allowed() {
    assert_eq!(samples().map(|own| round_trip(&own).0.encoding), [9, 9, 10, 11]);
    assert_eq!(samples().map(|own| encode(&own, Effort::Fast, 0).unwrap().0.encoding), [4; 4]);
}

#[test]
fn many_keys_and_wide_numbers_stay_strings() {
    let many_keys = |row| format!(r#"{{"a{row}": 1, "b{row}": 2, "c{row}": 3}}"#);
    for texts in [
        texts(many_keys),
        texts(|row| format!(r#"{{"{row}": 1}}"#)),
        texts(|row| format!("9{row:020}")),
    ] {
        assert_eq!(round_trip(&column(texts)).0.encoding, 4);
    }
}

#[test]
fn a_reader_gets_only_the_members_that_it_wants() {
    let (shape, stored) = round_trip(&column(texts(object)));
    let members = |key: &str| {
        decode_members(&shape, &stored, &BooleanBuffer::new_set(ROWS as usize), &[key])
            .unwrap()
            .unwrap()
    };
    assert_eq!(&members("a"), &column(texts(|row| format!(r#"{{"a": {}}}"#, decimal(row)))));
    assert_eq!(members("b").as_string::<i32>().value(4), r#"{"b": [1, "x\", ä}"]}"#);
    assert_eq!(&members("c"), &column(texts(|_| "{}".into())));
}

#[test]
fn damaged_blocks_give_errors_or_their_number_of_rows() {
    for array in samples() {
        let (shape, stored) = round_trip(&array);
        for (at, bits) in (0..stored.len()).flat_map(|at| [(at, 1), (at, 0xf0)]) {
            let mut damaged = stored.clone();
            damaged[at] ^= bits;
            assert!(
                !decode(array.data_type(), &shape, &damaged)
                    .is_ok_and(|own| own.len() != array.len())
            );
        }
        for value_bytes in [shape.value_bytes - 1, shape.value_bytes + 1] {
            assert!(decode(array.data_type(), &Shape { value_bytes, ..shape }, &stored).is_err());
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(100))]

    #[test]
    fn selected_rows_are_those_of_the_whole_block(bits in vec(0..40, ROWS as usize), share in 0..=40) {
        let selected = BooleanArray::from_iter(bits.iter().map(|own| *own < share));
        for array in samples() {
            let (shape, stored) = round_trip(&array);
            prop_assert_eq!(decode_selected(array.data_type(), &shape, &stored, selected.values()).unwrap(), filter(&array, &selected).ok());
        }
    }

    #[test]
    fn texts_that_nearly_fit_come_back(
        number in "-?[01.]{0,4}|-?[0-9]{0,20}(\\.[0-9]{0,20})?",
        id in "[0-9a-fA]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{11,12}",
        document in r#"\{"[ab]{0,2}": [1ä"\\\[\], ]{0,3}(, ?"[ab\\]{1,2}": 1){0,2}\}|\{\}"#,
    ) {
        for (mut all, odd) in [(texts(decimal), number), (texts(uuid), id), (texts(object), document)] {
            all.insert(3, Some(odd));
            round_trip(&column(all).slice(1, ROWS as usize));
        }
    }

    #[test]
    fn bytes_that_nearly_fit_come_back(odd in option::of(vec(prop::sample::select(&[0, 1, 2, 2, 127, 128, 255]), 0..11))) {
        round_trip(&(Arc::new(BinaryArray::from_iter(numerics().into_iter().chain([odd]))) as _));
    }
}
