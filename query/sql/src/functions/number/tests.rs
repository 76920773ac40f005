//! Compares the kernels' answers with those of a PostgreSQL 15 server.
//!
//! A line has the kernel, the type of its result, type and text of each argument, and the answer.

use crate::{
    Error,
    functions::{Arguments, find_function, io::read_constant},
    pg_types::{
        catalog::catalog,
        pg_type::PgType,
        text_output::{TextColumn, TextStyle},
    },
    recorded::assert_answers,
};

fn type_named(name: &str) -> PgType {
    PgType::of(catalog().type_named(name).unwrap_or_else(|| panic!("no type {name}")).oid)
}

/// Calls a kernel with constants, and returns its result as text.
fn call(question: &[String]) -> Result<Option<String>, Error> {
    let [kernel, result, arguments @ ..] = question else { panic!("{question:?} is no call") };
    let function = find_function(kernel).unwrap_or_else(|| panic!("{kernel} has no kernel"));
    let argument = |argument: &[String]| {
        let value = read_constant(type_named(&argument[0]), &argument[1], TextStyle::default(), 0)?;
        Ok((value.to_array()?, true))
    };
    let arrays = arguments.chunks(2).map(argument).collect::<Result<_, Error>>()?;
    let result = type_named(result);
    let arguments = Arguments::new(arrays, 1, function.takes_null, catalog().arrow_type(result))?;
    let values = (function.kernel)(&arguments)?;
    assert_eq!(&function.compute(&arguments)?, &values, "{question:?}");
    let mut text = Vec::new();
    let written = TextColumn::of_type(&values, result, TextStyle::default()).write(0, &mut text);
    Ok(written.then(|| String::from_utf8(text).expect("texts are UTF-8")))
}

#[test]
fn arithmetic_is_that_of_postgresql() {
    assert_answers(include_str!("tests/arithmetic.tsv"), call);
}

#[test]
fn comparisons_are_those_of_postgresql() {
    assert_answers(include_str!("tests/comparisons.tsv"), call);
}

#[test]
fn numerics_are_those_of_postgresql() {
    assert_answers(include_str!("tests/numerics.tsv"), call);
}

#[test]
fn pictures_are_those_of_postgresql() {
    assert_answers(include_str!("tests/pictures.tsv"), call);
}
