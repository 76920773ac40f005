//! Compares the resolution of calls with the answers of a PostgreSQL 15 server.

use super::*;

/// Each combination of the types in the heads of its two parts, with the result type or the SQLSTATE.
const CALLS: &str = include_str!("tests/calls.tsv");

fn type_of(name: &str) -> PgType {
    let named = |name| PgType::of(catalog().type_named(name).expect("the type exists").oid);
    match (name, name.strip_suffix("[]")) {
        ("?", _) => PgType::UNKNOWN,
        (_, Some(element)) => catalog().array_of(named(element)).expect("it has an array type"),
        _ => named(name),
    }
}

fn types_of(names: &str) -> Vec<PgType> {
    names.split([',', ' ']).filter(|name| !name.is_empty()).map(type_of).collect()
}

fn call(name: &str, types: &str, names: &[&str]) -> Result<ResolvedCall, Error> {
    match resolve_function(name, &types_of(types), names, false)? {
        ResolvedFunction::Call(call) => Ok(call),
        ResolvedFunction::Cast(target) => panic!("{name} is a cast to {}", format_type(target)),
    }
}

/// Returns the result type of a call, or its SQLSTATE.
fn result(operator: bool, name: &str, types: &[PgType]) -> &'static str {
    let result = match (operator, types) {
        (true, [left, right]) => {
            resolve_operator(name, Some(*left), *right).map(|(_, call)| call.result)
        }
        _ => resolve_function(name, types, &[], false).map(|found| match found {
            ResolvedFunction::Call(call) => call.result,
            ResolvedFunction::Cast(target) => target,
        }),
    };
    match result {
        Ok(result) => catalog().type_entry(result.oid).expect("the type exists").name,
        Err(error) => error.state.0,
    }
}

#[test]
fn calls_resolve_as_in_postgres() {
    let mut answers = HashMap::new();
    let mut heads = Vec::new();
    for line in CALLS.lines().skip(1) {
        let fields: Vec<&str> = line.split('\t').collect();
        if matches!(fields[0], "operators" | "functions") {
            heads.push((fields[0] == "operators", fields[1], fields[2]));
            continue;
        }
        let operator = heads.len() == 1;
        answers.extend(fields[2].split(' ').map(|types| ((operator, fields[0], types), fields[1])));
    }
    let mut wrong = Vec::new();
    let mut compared = 0;
    for (operator, types, names) in heads {
        let types: Vec<&str> = types.split(' ').collect();
        let pairs =
            types.iter().flat_map(|one| types.iter().map(move |two| format!("{one},{two}")));
        let single = types.iter().filter(|_| !operator).map(|one| (*one).to_owned());
        for arguments in pairs.chain(single) {
            let given = types_of(&arguments);
            for name in names.split(' ') {
                let answer = answers.get(&(operator, name, arguments.as_str())).copied();
                let found = result(operator, name, &given);
                compared += 1;
                let same = match answer.unwrap_or("42883") {
                    // The call has a function, which then returned no row or failed.
                    "norow" | "22004" => !found.starts_with("42"),
                    // The accessor of the Toolkit, which takes a summary and a method.
                    "42883"
                        if name == "stddev"
                            && ["?,?", "?,text", "?,varchar", "?,bpchar"]
                                .contains(&arguments.as_str()) =>
                    {
                        found == "float8"
                    }
                    answer => found == answer,
                };
                if !same {
                    wrong.push(format!("{name} ({arguments}): {found} instead of {answer:?}"));
                }
            }
        }
    }
    assert!(wrong.is_empty(), "{} of {compared}: {wrong:#?}", wrong.len());
    assert_eq!(compared, 61_258);
}

#[test]
fn arguments_are_put_in_order() {
    use ArgumentSource::{Default, Given};
    let interval = call("make_interval", "int4 int4", &["hours"]).expect("it has defaults");
    let zero = Default(Some("0"));
    let expected = [Given(0), zero, zero, zero, Given(1), zero, Default(Some("0.0"))];
    assert_eq!(interval.sources, expected);
    assert_eq!(interval.arguments.last(), Some(&PgType::FLOAT8));
    let bucket = call("time_bucket", "interval timestamptz ?", &["timezone"]).expect("it exists");
    assert_eq!(bucket.arguments[2], PgType::TEXT);
    assert_eq!(bucket.sources[3..], [Default(None), Default(None)]);
    let set = call("jsonb_set", "? ? bool jsonb", &["create_if_missing", "replacement"]);
    assert_eq!(
        set.expect("names may have any order").sources,
        [Given(0), Given(1), Given(3), Given(2)]
    );
}

#[test]
fn variadic_and_polymorphic_arguments() {
    let path = call("json_extract_path", "? ? varchar", &[]).expect("it exists");
    assert!(path.expanded);
    assert_eq!(path.arguments, [PgType::JSON, PgType::TEXT, PgType::TEXT]);
    let text = call("concat", "int4 ? numeric", &[]).expect("it exists");
    assert_eq!(text.arguments, [PgType::INT4, PgType::TEXT, PgType::NUMERIC]);
    let marked = |types: &str| resolve_function("concat", &types_of(types), &[], true);
    assert!(matches!(marked("text[]"), Ok(ResolvedFunction::Call(call)) if !call.expanded));
    assert_eq!(marked("text").unwrap_err().message, "VARIADIC argument must be an array");
    let append = call("array_append", "int4[] numeric", &[]).expect("it exists");
    assert_eq!(append.result, type_of("numeric[]"));
    assert_eq!(append.arguments, [type_of("numeric[]"), PgType::NUMERIC]);
    let last = call("last", "float8 timestamptz", &[]).expect("it exists");
    assert_eq!(last.result, PgType::FLOAT8);
    let lag = call("lag", "int4 int4 numeric", &[]).expect("it exists");
    assert_eq!((lag.result, lag.procedure.kind), (PgType::NUMERIC, ProcedureKind::Window));
    for argument in ["int4range", "int4multirange"] {
        assert_eq!(call("lower", argument, &[]).expect("it exists").result, PgType::INT4);
    }
    let delete = call("jsonb_delete", "jsonb ?", &[]).expect("it exists");
    assert!(!delete.expanded, "a function with this number of arguments comes first");
}

#[test]
fn modifiers_remain_where_the_type_does() {
    let money = PgType::numeric(10, 2);
    let (_, product) = resolve_operator("*", Some(money), PgType::INT4).expect("it exists");
    assert_eq!(product.arguments, [money, PgType::NUMERIC]);
    assert_eq!(product.result, PgType::NUMERIC);
    let name = PgType::VARCHAR.with_modifier(24);
    assert_eq!(common_type(&[name, name], "CASE"), Ok(name));
    assert_eq!(common_type(&[name, PgType::VARCHAR], "CASE"), Ok(PgType::VARCHAR));
    assert_eq!(common_type(&[PgType::UNKNOWN, name], "CASE"), Ok(PgType::VARCHAR));
}

/// Compares the error of a call with SQLSTATE and message.
fn assert_error<T: std::fmt::Debug>(result: Result<T, Error>, state: &str, message: &str) {
    let error = result.expect_err(message);
    assert_eq!((error.state.0, error.message.as_str()), (state, message));
}

#[test]
fn calls_without_a_function() {
    for (name, types, names, state, message) in [
        (
            "foo",
            "int4 ? text[]",
            "",
            "42883",
            "function foo(integer, unknown, text[]) does not exist",
        ),
        ("abs", "int4", "foo", "42883", "function abs(foo => integer) does not exist"),
        (
            "make_interval",
            "int4 int4",
            "years years",
            "42601",
            "argument name \"years\" used more than once",
        ),
        ("date_trunc", "? ?", "", "42725", "function date_trunc(unknown, unknown) is not unique"),
        (
            "to_json",
            "?",
            "",
            "42804",
            "could not determine polymorphic type because input has type unknown",
        ),
        (
            "array_append",
            "? int4[]",
            "",
            "42704",
            "could not find array type for data type integer[]",
        ),
    ] {
        let names: Vec<&str> = names.split_whitespace().collect();
        assert_error(call(name, types, &names), state, message);
    }
    let hint = call("abs", "text", &[]).unwrap_err().hint.expect("it has a hint");
    assert!(hint.starts_with("No function matches the given name and argument types. You might"));
}

#[test]
fn operands_without_an_operator() {
    let (unknown, text) = (PgType::UNKNOWN, PgType::TEXT);
    for (left, name, right, state, message) in [
        (Some(PgType::INT4), "+", text, "42883", "operator does not exist: integer + text"),
        (None, "-", text, "42883", "operator does not exist: - text"),
        (Some(unknown), "+", unknown, "42725", "operator is not unique: unknown + unknown"),
    ] {
        assert_error(resolve_operator(name, left, right), state, message);
    }
    let hint = resolve_operator("-", None, text).unwrap_err().hint.expect("it has a hint");
    let expected = "No operator matches the given name and argument type. You might need to add an explicit type cast.";
    assert_eq!(hint, expected);
}

#[test]
fn types_without_a_common_one() {
    for (types, context, state, message) in [
        ("text int4", "CASE", "42804", "CASE types text and integer cannot be matched"),
        (
            "time date",
            "CASE",
            "42846",
            "CASE/WHEN could not convert type date to time without time zone",
        ),
        (
            "date time",
            "UNION",
            "42846",
            "UNION could not convert type time without time zone to date",
        ),
    ] {
        assert_error(common_type(&types_of(types), context), state, message);
    }
}

#[test]
fn common_types() {
    for (types, common) in [
        ("int2 int8 int4", "int8"),
        ("int4 numeric float4", "float4"),
        ("? ?", "text"),
        ("? date", "date"),
        ("varchar text", "varchar"),
        ("bpchar varchar", "bpchar"),
        ("date timestamp timestamptz", "timestamptz"),
        ("int4[] int8[]", "int8[]"),
    ] {
        let found = common_type(&types_of(types), "UNION").map(format_type);
        assert_eq!(found, Ok(format_type(type_of(common))), "{types}");
    }
}

#[test]
fn casts() {
    use CastContext::{Assignment, Explicit, Implicit};
    let method = |from, to, context| match cast_method(type_of(from), type_of(to), context) {
        None => "none",
        Some(CastMethod::Relabel) => "relabel",
        Some(CastMethod::Function(procedure)) => procedure.kernel,
        Some(CastMethod::Text) => "text",
        Some(CastMethod::Elements) => "elements",
    };
    assert_eq!(method("int4", "int8", Implicit), "int48");
    assert_eq!(method("int8", "int4", Implicit), "none");
    assert_eq!(method("int8", "int4", Assignment), "int84");
    assert_eq!(method("varchar", "text", Implicit), "relabel");
    assert_eq!(method("int4", "text", Implicit), "none");
    assert_eq!(method("int4", "text", Assignment), "text");
    assert_eq!(method("text", "int4", Explicit), "text");
    assert_eq!(method("text", "int4", Assignment), "none");
    assert_eq!(method("jsonb", "json", Assignment), "text");
    assert_eq!(method("int4[]", "int8[]", Implicit), "elements");
    assert_eq!(method("?", "date", Implicit), "text");
    assert_eq!(method("bool", "date", Explicit), "none");
    assert_eq!(length_cast(PgType::VARCHAR).map(|procedure| procedure.kernel), Some("varchar"));
    assert!(length_cast(PgType::INT4).is_none());
}

#[test]
fn types_have_the_names_of_postgres() {
    for (oid, modifier, name) in [
        (1186, 470_286_339, "interval day to second(3)"),
        (1186, 327_679, "interval year"),
        (1186, 2_147_418_114, "interval(2)"),
        (1186, 458_751, "interval year to month"),
        (1186, 268_435_457, "interval second(1)"),
        (1186, 201_392_127, "interval hour to minute"),
        (1560, 4, "bit(4)"),
        (1562, 4, "bit varying(4)"),
        (1015, 9, "character varying(5)[]"),
        (1700, 329_730, "numeric(5,-2)"),
        (1266, 2, "time(2) with time zone"),
        (1115, 0, "timestamp(0) without time zone[]"),
        (1042, 5, "character(1)"),
        (1002, -1, "\"char\"[]"),
        (22, -1, "int2vector"),
        (1, -1, "???"),
    ] {
        assert_eq!(format_type(PgType { oid, modifier }), name);
    }
}
