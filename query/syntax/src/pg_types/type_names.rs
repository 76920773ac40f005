//! Maps SQL type names to PostgreSQL types with modifiers, and to column types.

use hypertide_proto::schema::ColumnType;
use sqlparser::ast::{
    ArrayElemTypeDef, CharacterLength, DataType as SqlType, ExactNumberInfo, IntervalFields,
    ObjectName, TimezoneInfo, TypeModifier,
};

use super::{
    catalog::{
        INTERVAL_FULL_PRECISION, INTERVAL_FULL_RANGE, INTERVAL_PRECISION_BITS, catalog,
        interval_range,
    },
    pg_type::{MODIFIER_HEADER, PgType},
};
use crate::Error;

/// Maximum declared length of a text, as in PostgreSQL.
const LENGTH_MAX: i64 = 10_485_760;
/// Maximum declared length of a bit string.
const BITS_MAX: i64 = 83_886_080;
/// Fractional digits of a second in timestamps.
const TIME_PRECISION: i32 = 6;

/// Returns the type that a cast or column definition names, with its modifier. Fails with 42704 for an unknown type,
/// and with 22023 for a modifier out of range.
pub fn named_type(sql_type: &SqlType) -> Result<PgType, Error> {
    let mut element = sql_type;
    while let Some(inner) = element_type(element) {
        element = inner;
    }
    if element == sql_type {
        return scalar_type(element);
    }
    let scalar = scalar_type(element).map_err(|error| match error.state.0 {
        "42704" => unknown(&format!("{}[]", lower(element))),
        _ => error,
    })?;
    catalog().array_of(scalar).ok_or_else(|| unknown(&format!("{}[]", lower(element))))
}

/// Like [`named_type`], with `find` for the schema and the name of a type that PostgreSQL does not have.
pub fn named_type_or(
    sql_type: &SqlType,
    find: &dyn Fn(Option<&str>, &str) -> Option<PgType>,
) -> Result<PgType, Error> {
    let error = match named_type(sql_type) {
        Err(error) if error.state.0 == "42704" => error,
        other => return other,
    };
    let element = innermost_type(sql_type);
    let found = match written_name(sql_type).as_slice() {
        [name] => find(None, name),
        [schema, name] => find(Some(schema), name),
        _ => None,
    };
    let found = found.ok_or(error)?;
    if let SqlType::Custom(name, modifiers) = element
        && !modifiers.is_empty()
    {
        return Err(Error::of(
            "42601",
            format_args!("type modifier is not allowed for type \"{name}\""),
        ));
    }
    Ok(catalog().array_of(found).filter(|_| element != sql_type).unwrap_or(found))
}

/// Returns the type without the brackets of arrays.
#[must_use]
pub fn innermost_type(sql_type: &SqlType) -> &SqlType {
    element_type(sql_type).map_or(sql_type, innermost_type)
}

/// Returns the parts of the name of a type or of its elements.
#[must_use]
pub fn written_name(sql_type: &SqlType) -> Vec<String> {
    let element = innermost_type(sql_type);
    let SqlType::Custom(name, _) = element else { return vec![lower(element)] };
    let parts = name.0.iter().filter_map(|part| part.as_ident());
    parts
        .map(|part| {
            part.quote_style.map_or_else(|| part.value.to_ascii_lowercase(), |_| part.value.clone())
        })
        .collect()
}

/// Returns the type of the elements if this is an array type.
fn element_type(sql_type: &SqlType) -> Option<&SqlType> {
    match sql_type {
        SqlType::Array(
            ArrayElemTypeDef::SquareBracket(element, _) | ArrayElemTypeDef::Qualified(element, _),
        ) => Some(element.as_ref()),
        _ => None,
    }
}

/// Returns a type other than an array type.
fn scalar_type(sql_type: &SqlType) -> Result<PgType, Error> {
    let modified = |pg_type, modifier: Option<u64>| match modifier {
        Some(modifier) => with_modifiers(pg_type, &[i64::try_from(modifier).unwrap_or(i64::MAX)]),
        None => Ok(pg_type),
    };
    match sql_type {
        SqlType::SmallInt(width) | SqlType::Int2(width) => modified(PgType::INT2, *width),
        SqlType::Int(width) | SqlType::Integer(width) | SqlType::Int4(width) => {
            modified(PgType::INT4, *width)
        }
        SqlType::BigInt(width) | SqlType::Int8(width) => modified(PgType::INT8, *width),
        SqlType::Real | SqlType::Float4 => Ok(PgType::FLOAT4),
        SqlType::DoublePrecision | SqlType::Float8 => Ok(PgType::FLOAT8),
        SqlType::Float(info) => float_type(*info),
        SqlType::Numeric(info) | SqlType::Decimal(info) | SqlType::Dec(info) => match *info {
            ExactNumberInfo::None => Ok(PgType::NUMERIC),
            ExactNumberInfo::Precision(precision) => modified(PgType::NUMERIC, Some(precision)),
            ExactNumberInfo::PrecisionAndScale(precision, scale) => {
                let precision = i64::try_from(precision).unwrap_or(i64::MAX);
                with_modifiers(PgType::NUMERIC, &[precision, scale])
            }
        },
        SqlType::Boolean | SqlType::Bool => Ok(PgType::BOOL),
        SqlType::Text => Ok(PgType::TEXT),
        SqlType::Varchar(length)
        | SqlType::CharacterVarying(length)
        | SqlType::CharVarying(length) => modified(PgType::VARCHAR, declared_length(*length)?),
        SqlType::Char(length) | SqlType::Character(length) => {
            modified(PgType::BPCHAR, declared_length(*length)?.or(Some(1)))
        }
        SqlType::Bit(length) => modified(PgType::BIT, length.or(Some(1))),
        SqlType::BitVarying(length) | SqlType::VarBit(length) => modified(PgType::VARBIT, *length),
        SqlType::Time(precision, zone) => {
            modified(if has_zone(*zone) { PgType::TIMETZ } else { PgType::TIME }, *precision)
        }
        SqlType::Timestamp(precision, zone) => {
            let zoned = has_zone(*zone);
            modified(if zoned { PgType::TIMESTAMPTZ } else { PgType::TIMESTAMP }, *precision)
        }
        SqlType::Interval { fields, precision } => Ok(interval_type(*fields, *precision)),
        SqlType::Custom(name, modifiers) => custom_type(name, modifiers),
        // The other types of sqlparser have one word: their name in PostgreSQL, or a name of other databases.
        other => catalog_type(&lower(other), &lower(other)),
    }
}

/// Finds a type by its name in the catalog; `shown` is its name in messages.
fn catalog_type(name: &str, shown: &str) -> Result<PgType, Error> {
    let entry = catalog().type_named(name);
    let base = shown.split_once('(').map_or(shown, |(base, _)| base);
    entry.map(|entry| PgType::of(entry.oid)).ok_or_else(|| unknown(base))
}

/// Returns a type whose name the parser does not know, such as `oid`, `"char"` or `pg_catalog.int4`.
fn custom_type(name: &ObjectName, modifiers: &[TypeModifier]) -> Result<PgType, Error> {
    let parts = name.0.iter().filter_map(|part| part.as_ident());
    let parts: Vec<String> = parts
        .map(|part| match part.quote_style {
            Some(_) => part.value.clone(),
            None => part.value.to_lowercase(),
        })
        .collect();
    let shown = parts.join(".");
    let pg_type = match parts.as_slice() {
        [name] if name == "nchar" => PgType::BPCHAR,
        [name] => catalog_type(name, &shown)?,
        [schema, name] if catalog().type_named(name).is_some_and(|own| own.schema() == schema) => {
            catalog_type(name, &shown)?
        }
        _ => return Err(unknown(&shown)),
    };
    if modifiers.is_empty() {
        return Ok(pg_type);
    }
    let number = |modifier: &TypeModifier| {
        let text = match modifier {
            TypeModifier::Identifier(name) => &name.value,
            TypeModifier::Number(text, _) | TypeModifier::String(text) => text,
        };
        let message = format_args!("invalid input syntax for type integer: \"{text}\"");
        text.parse().map_err(|_| Error::of("22P02", message))
    };
    let modifiers: Vec<i64> = modifiers.iter().map(number).collect::<Result<_, _>>()?;
    with_modifiers(pg_type, &modifiers)
}

/// Adds modifiers to a type, as the function `typmodin` of the type does.
fn with_modifiers(pg_type: PgType, modifiers: &[i64]) -> Result<PgType, Error> {
    let only = || match modifiers {
        [modifier] => Ok(*modifier),
        _ => Err(Error::of("22023", "invalid type modifier")),
    };
    let modifier = match pg_type {
        PgType::VARCHAR => length(only()?, "varchar", LENGTH_MAX)? + MODIFIER_HEADER,
        PgType::BPCHAR => length(only()?, "char", LENGTH_MAX)? + MODIFIER_HEADER,
        PgType::BIT => length(only()?, "bit", BITS_MAX)?,
        PgType::VARBIT => length(only()?, "varbit", BITS_MAX)?,
        PgType::NUMERIC => {
            let (precision, scale) = match modifiers {
                [precision] => (*precision, 0),
                [precision, scale] => (*precision, *scale),
                _ => return Err(Error::of("22023", "invalid NUMERIC type modifier")),
            };
            return numeric_type(precision, scale);
        }
        // PostgreSQL warns that it reduces a greater precision.
        PgType::TIME | PgType::TIMETZ | PgType::TIMESTAMP | PgType::TIMESTAMPTZ => {
            only()?.clamp(0, TIME_PRECISION.into()) as i32
        }
        PgType::INTERVAL => return Err(Error::of("22023", "invalid INTERVAL type modifier")),
        other => {
            let name = catalog().type_entry(other.oid).map_or("???", |entry| entry.name);
            let message = format_args!("type modifier is not allowed for type \"{name}\"");
            return Err(Error::of("42601", message));
        }
    };
    Ok(pg_type.with_modifier(modifier))
}

/// Checks the declared length of a text or bit string.
fn length(length: i64, name: &str, max: i64) -> Result<i32, Error> {
    let bound = match length {
        ..1 => "must be at least 1".to_owned(),
        _ if length > max => format!("cannot exceed {max}"),
        _ => return Ok(length as i32),
    };
    Err(Error::of("22023", format_args!("length for type {name} {bound}")))
}

fn numeric_type(precision: i64, scale: i64) -> Result<PgType, Error> {
    if !(1..=1000).contains(&precision) {
        let message = format_args!("NUMERIC precision {precision} must be between 1 and 1000");
        return Err(Error::of("22023", message));
    }
    if !(-1000..=1000).contains(&scale) {
        let message = format_args!("NUMERIC scale {scale} must be between -1000 and 1000");
        return Err(Error::of("22023", message));
    }
    Ok(PgType::numeric(precision as i32, scale as i32))
}

/// Returns the type for `float(bits)`.
fn float_type(info: ExactNumberInfo) -> Result<PgType, Error> {
    let message = match info {
        ExactNumberInfo::None | ExactNumberInfo::Precision(25..=53) => return Ok(PgType::FLOAT8),
        ExactNumberInfo::Precision(1..=24) => return Ok(PgType::FLOAT4),
        ExactNumberInfo::Precision(0) => "precision for type float must be at least 1 bit",
        ExactNumberInfo::Precision(_) => "precision for type float must be less than 54 bits",
        ExactNumberInfo::PrecisionAndScale(..) => {
            return Err(Error::of("42601", "syntax error at or near \",\""));
        }
    };
    Err(Error::of("22023", message))
}

/// Returns the length of `varchar(n)`. Units of length are not PostgreSQL's.
fn declared_length(length: Option<CharacterLength>) -> Result<Option<u64>, Error> {
    match length {
        None => Ok(None),
        Some(CharacterLength::IntegerLength { length, unit: None }) => Ok(Some(length)),
        Some(CharacterLength::IntegerLength { unit: Some(unit), .. }) => {
            Err(Error::of("42601", format_args!("syntax error at or near \"{unit}\"")))
        }
        Some(CharacterLength::Max) => Err(Error::of("42601", "syntax error at or near \"max\"")),
    }
}

const fn has_zone(zone: TimezoneInfo) -> bool {
    matches!(zone, TimezoneInfo::WithTimeZone | TimezoneInfo::Tz)
}

/// Returns the type for `interval day to second(3)`.
fn interval_type(fields: Option<IntervalFields>, precision: Option<u64>) -> PgType {
    if fields.is_none() && precision.is_none() {
        return PgType::INTERVAL;
    }
    let range = fields.map_or(INTERVAL_FULL_RANGE, |fields| interval_range(&fields.to_string()));
    let precision = precision.map(|precision| precision.min(TIME_PRECISION as u64) as i32);
    let precision = precision.unwrap_or(INTERVAL_FULL_PRECISION);
    PgType::INTERVAL.with_modifier((range << INTERVAL_PRECISION_BITS) | precision)
}

/// Returns the column type for a SQL type. Fails with 42704 for an unknown type, and with 0A000 for a type that
/// PostgreSQL has but tables of this database cannot have.
pub fn column_type(sql_type: &SqlType) -> Result<ColumnType, Error> {
    named_type(sql_type)?
        .to_column()
        .ok_or_else(|| Error::unsupported(format_args!("a column of type {}", lower(sql_type))))
}

/// Returns the integer type that `serial` and its like stand for; `None` for other types.
#[must_use]
pub fn serial_type(sql_type: &SqlType) -> Option<ColumnType> {
    match lower(sql_type).as_str() {
        "smallserial" | "serial2" => Some(ColumnType::SmallInt),
        "serial" | "serial4" => Some(ColumnType::Integer),
        "bigserial" | "serial8" => Some(ColumnType::BigInt),
        _ => None,
    }
}

fn lower(sql_type: &SqlType) -> String {
    sql_type.to_string().to_ascii_lowercase()
}

fn unknown(name: &str) -> Error {
    if matches!(
        name.trim_start_matches("public."),
        "geometry" | "geography" | "raster" | "box2d" | "box3d"
    ) {
        return Error::unsupported(format_args!("PostGIS type {name}"));
    }
    Error::of("42704", format_args!("type \"{name}\" does not exist"))
}

#[cfg(test)]
mod tests {
    use sqlparser::{dialect::PostgreSqlDialect, parser::Parser};

    use super::*;
    use crate::pg_types::catalog::format_type;

    fn parsed(text: &str) -> Result<PgType, Error> {
        let mut parser =
            Parser::new(&PostgreSqlDialect {}).try_with_sql(text).expect("it has tokens");
        named_type(&parser.parse_data_type().expect("it is a type"))
    }

    #[test]
    fn names_of_types() {
        for (text, name) in [
            ("int4", "integer"),
            ("bigint", "bigint"),
            ("float", "double precision"),
            ("float(24)", "real"),
            ("decimal(10)", "numeric(10,0)"),
            ("numeric(5, -2)", "numeric(5,-2)"),
            ("varchar", "character varying"),
            ("character varying(20)", "character varying(20)"),
            ("char", "character(1)"),
            ("\"char\"", "\"char\""),
            ("bpchar", "character"),
            ("NAME", "name"),
            ("pg_catalog.int4", "integer"),
            ("pg_catalog.varchar(3)", "character varying(3)"),
            ("timestamp(3) with time zone", "timestamp(3) with time zone"),
            ("timestamptz", "timestamp with time zone"),
            ("timetz(9)", "time(6) with time zone"),
            ("interval day to second(3)", "interval day to second(3)"),
            ("interval hour to minute", "interval hour to minute"),
            ("interval(2)", "interval(2)"),
            ("interval", "interval"),
            ("text[]", "text[]"),
            ("int[][]", "integer[]"),
            ("int array[4]", "integer[]"),
            ("varchar(5)[]", "character varying(5)[]"),
            ("_int8", "bigint[]"),
            ("regclass", "regclass"),
            ("point", "point"),
            ("tsvector", "tsvector"),
            ("bit", "bit(1)"),
            ("uuid", "uuid"),
        ] {
            assert_eq!(parsed(text).map(format_type), Ok(name.to_owned()), "{text}");
        }
    }

    #[test]
    fn types_of_columns() {
        let column = |text: &str| {
            let mut parser =
                Parser::new(&PostgreSqlDialect {}).try_with_sql(text).expect("it has tokens");
            let column = column_type(&parser.parse_data_type().expect("it is a type"));
            column.map_or_else(|error| error.message, |column| column.to_string())
        };
        for (text, expected) in [
            ("int", "integer"),
            ("numeric", "numeric"),
            ("numeric(10,2)", "numeric(10,2)"),
            ("numeric(39)", "numeric(39,0)"),
            ("numeric(3,4)", "numeric(3,4)"),
            ("varchar(5)", "character varying(5)"),
            ("varchar", "text"),
            ("timestamptz", "timestamp with time zone"),
            ("timestamp(3)", "timestamp(3) without time zone"),
            ("json", "json"),
            ("int[]", "integer[]"),
            ("char(3)", "character(3)"),
            ("interval", "interval"),
            ("interval day to hour", "interval day to hour"),
            ("point", "a column of type point is not supported"),
        ] {
            assert_eq!(column(text), expected, "{text}");
        }
    }

    #[test]
    fn faults_of_type_names() {
        for (text, state, message) in [
            ("foo", "42704", "type \"foo\" does not exist"),
            ("foo[][]", "42704", "type \"foo[]\" does not exist"),
            ("public.int4", "42704", "type \"public.int4\" does not exist"),
            ("\"Foo\"", "42704", "type \"Foo\" does not exist"),
            ("tinyint(3)", "42704", "type \"tinyint\" does not exist"),
            ("double", "42704", "type \"double\" does not exist"),
            ("varchar(0)", "22023", "length for type varchar must be at least 1"),
            ("char(10485761)", "22023", "length for type char cannot exceed 10485760"),
            ("numeric(1001)", "22023", "NUMERIC precision 1001 must be between 1 and 1000"),
            ("numeric(5,1001)", "22023", "NUMERIC scale 1001 must be between -1000 and 1000"),
            ("float(54)", "22023", "precision for type float must be less than 54 bits"),
            ("int4(5)", "42601", "type modifier is not allowed for type \"int4\""),
            ("text(5)", "42601", "type modifier is not allowed for type \"text\""),
        ] {
            let error = parsed(text).expect_err(text);
            assert_eq!((error.state.0, error.message.as_str()), (state, message));
        }
    }
}
