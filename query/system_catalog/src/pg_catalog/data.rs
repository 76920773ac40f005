//! Facts about built-in objects that only `pg_catalog` shows, from the generated files in `data`.
//!
//! A broken file is a mistake in the program, which the tests find: reading then panics.

use std::{
    collections::BTreeMap,
    sync::{Arc, LazyLock},
};

use arrow::{
    array::{RecordBatch, StringArray},
    compute::cast,
    datatypes::{Field, Schema},
};
use hypertide_meta::Image;
use hypertide_proto::wire::meta::StatusReply;
use hypertide_runtime::Error;
use hypertide_sql::pg_types::{
    catalog::{CastContext, CastMethod, catalog},
    pg_type::{Oid, PgType},
    range::RangeType,
};

use super::PG_CATALOG;
use crate::{
    row_source::{RowSource, SystemTableContext},
    system_tables::layout::TableLayout,
    typed_row::{TypedColumn, typed_row},
};

pub(crate) const COLLATIONS: FromFile =
    FromFile("pg_collation", include_str!("data/pg_collation.tsv"));
pub(crate) const OPERATOR_CLASSES: FromFile =
    FromFile("pg_opclass", include_str!("data/pg_opclass.tsv"));
pub(crate) const OPERATOR_FAMILIES: FromFile =
    FromFile("pg_opfamily", include_str!("data/pg_opfamily.tsv"));
pub(crate) const RANGES: FromFile = FromFile("pg_range", include_str!("data/pg_range.tsv"));

const ANY_ARRAY: Oid = 2277;
const ANY_ENUM: Oid = 3500;
const ANY_RANGE: Oid = 3831;

/// The name of a table that never changes, and its rows in COPY's text format.
pub(crate) struct FromFile(&'static str, &'static str);

impl RowSource for FromFile {
    fn columns(&self) -> &'static [TypedColumn] {
        &TableLayout::find(PG_CATALOG, self.0).expect("PostgreSQL has the table").columns
    }

    fn compute_batch(
        &self,
        _: &SystemTableContext<'_>,
        _: Option<&StatusReply>,
    ) -> Result<RecordBatch, Error> {
        let fields: Vec<Field> = self.columns().iter().map(TypedColumn::field).collect();
        let columns = fields.iter().enumerate().map(|(at, field)| {
            let cells =
                self.1.lines().map(|line| line.split('\t').nth(at).filter(|cell| *cell != "\\N"));
            cast(&cells.collect::<StringArray>(), field.data_type())
        });
        let columns = columns.collect::<Result<_, _>>()?;
        Ok(RecordBatch::try_new(Arc::new(Schema::new(fields)), columns)?)
    }
}

/// The columns of `pg_type` that the binder does not need.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TypeDetails {
    pub(super) alignment: char,
    pub(super) storage: char,
    pub(super) delimiter: char,
    /// Type of `value[0]`, which also `name` has.
    pub(super) element: i64,
    pub(super) collation: i64,
    /// `typsubscript`, `typinput`, `typoutput`, `typreceive`, `typsend`, `typmodin`, `typmodout` and `typanalyze`.
    pub(super) functions: [i64; 8],
}

impl TypeDetails {
    /// Returns the details of a type. The summaries of the Toolkit travel as texts.
    pub(super) fn of(pg_type: PgType) -> Self {
        static BUILT_IN: LazyLock<BTreeMap<i64, TypeDetails>> = LazyLock::new(|| {
            read_lines(include_str!("data/type_details.tsv")).map(TypeDetails::parse).collect()
        });
        match (BUILT_IN.get(&pg_type.oid.into()), catalog().element_of(pg_type)) {
            (Some(details), _) => *details,
            (None, Some(element)) => {
                Self { element: element.oid.into(), ..Self::of(PgType::INT4_ARRAY) }
            }
            (None, None) if pg_type.is_composite() => Self::of(PgType::RECORD),
            (None, None) if pg_type.enum_id().is_some() => {
                Self { functions: [0, 3506, 3507, 3532, 3533, 0, 0, 0], ..Self::of(PgType::INT4) }
            }
            (None, None) => Self { collation: 0, ..Self::of(PgType::TEXT) },
        }
    }

    fn parse(
        [oid, alignment, storage, delimiter, element, collation, functions @ ..]: [&str; 14],
    ) -> (i64, Self) {
        let details = Self {
            alignment: letter(alignment),
            storage: letter(storage),
            delimiter: letter(delimiter),
            element: number(element),
            collation: number(collation),
            functions: functions.map(number),
        };
        (number(oid), details)
    }
}

/// The columns of `pg_operator` that the binder does not need.
pub(super) struct OperatorDetails {
    pub(super) can_merge: bool,
    pub(super) can_hash: bool,
    pub(super) commutator: i64,
    pub(super) negator: i64,
}

impl OperatorDetails {
    pub(super) fn of(operator: Oid) -> &'static Self {
        static ALL: LazyLock<BTreeMap<i64, OperatorDetails>> = LazyLock::new(|| {
            read_lines(include_str!("data/operator_details.tsv"))
                .map(OperatorDetails::parse)
                .collect()
        });
        ALL.get(&operator.into()).expect("all operators are PostgreSQL's")
    }

    fn parse([oid, merges, hashes, commutator, negator]: [&str; 5]) -> (i64, Self) {
        (
            number(oid),
            Self {
                can_merge: merges == "t",
                can_hash: hashes == "t",
                commutator: number(commutator),
                negator: number(negator),
            },
        )
    }
}

/// Returns the OID of the operator class with this name, or else of the default one for a type; 0 if there is none.
pub(super) fn operator_class(method: i64, name: Option<&str>, pg_type: PgType) -> i64 {
    static CLASSES: LazyLock<Vec<[&str; 9]>> =
        LazyLock::new(|| read_lines(OPERATOR_CLASSES.1).collect());
    let mut classes = CLASSES.iter().filter(|[_, own_method, ..]| number(own_method) == method);
    let found = match name {
        Some(name) => {
            classes.find(|[_, _, own_name, ..]| Some(*own_name) == name.rsplit('.').next())
        }
        None => {
            let wanted = i64::from(compared_as(pg_type));
            classes.find(|[.., input, is_default, _]| *is_default == "t" && number(input) == wanted)
        }
    };
    found.map_or(0, |[oid, ..]| number(oid))
}

/// Returns the OID of the operator `=` for two types; 0 if there is none.
pub(super) fn equality_operator(left: PgType, right: PgType) -> i64 {
    let find = |right: PgType| {
        let operands = (compared_as(left), compared_as(right));
        catalog().operators("=").iter().find(|operator| (operator.left, operator.right) == operands)
    };
    find(right).or_else(|| find(left)).map_or(0, |operator| operator.oid.into())
}

/// Returns the type whose operators compare the values of a type, such as `text` for `varchar`.
fn compared_as(pg_type: PgType) -> Oid {
    if catalog().element_of(pg_type).is_some() {
        return ANY_ARRAY;
    }
    if pg_type.is_composite() {
        return PgType::RECORD.oid;
    }
    if RangeType::of(pg_type).is_some() {
        return ANY_RANGE;
    }
    if pg_type.enum_id().is_some() {
        return ANY_ENUM;
    }
    let mut compared = catalog().operators("=").iter().map(|operator| operator.left);
    let has_same_values = |other: &Oid| {
        let cast = catalog().cast(pg_type.oid, *other);
        cast.is_some_and(|cast| {
            matches!((cast.context, cast.method), (CastContext::Implicit, CastMethod::Relabel))
        })
    };
    match compared.clone().any(|other| other == pg_type.oid) {
        true => pg_type.oid,
        false => compared.find(has_same_values).unwrap_or(pg_type.oid),
    }
}

/// Returns the OID of a column's collation, given that of its type, which is 0 if it has none.
pub(super) fn column_collation(declared: Option<&str>, of_type: i64) -> i64 {
    let Some(declared) = declared.filter(|_| of_type != 0) else { return of_type };
    let found = read_lines::<11>(COLLATIONS.1).find(|[_, name, ..]| *name == declared);
    number(found.expect("only known collations are recorded")[0])
}

/// Returns the names of the collations, all of which compare bytes.
pub(crate) fn collation_names() -> impl Iterator<Item = &'static str> {
    read_lines::<11>(COLLATIONS.1).map(|[_, name, ..]| name)
}

typed_row! {
    /// Row of `pg_get_keywords()`.
    pub(crate) struct KeywordRow {
        word: Text,
        catcode: Char,
        barelabel: Bool,
        catdesc: Text,
        baredesc: Text,
    }
}

pub(crate) fn keywords(_: &Image) -> Vec<KeywordRow> {
    let rows = read_lines(include_str!("data/keywords.tsv")).map(|[word, category, is_label]| {
        let description = match category {
            "R" => "reserved",
            "T" => "reserved (can be function or type name)",
            "C" => "unreserved (cannot be function or type name)",
            _ => "unreserved",
        };
        KeywordRow {
            word: word.into(),
            catcode: letter(category),
            barelabel: is_label == "t",
            catdesc: description.into(),
            baredesc: if is_label == "t" { "can be bare label" } else { "requires AS" }.into(),
        }
    });
    rows.collect()
}

/// Splits a file into lines of `N` fields.
pub(crate) fn read_lines<const N: usize>(file: &str) -> impl Iterator<Item = [&str; N]> {
    file.lines().map(|line| {
        line.split('\t').collect::<Vec<_>>().try_into().expect("each line has all fields")
    })
}

pub(crate) fn number(field: &str) -> i64 {
    field.parse().expect("the file has a number here")
}

fn letter(field: &str) -> char {
    field.parse().expect("the file has a letter here")
}
