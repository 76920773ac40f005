//! PostgreSQL's system catalog of types, casts, operators and functions, and the resolution of calls by its rules.
//!
//! The tables come from a PostgreSQL 15 server (`pg_type`, `pg_cast`, `pg_operator`, `pg_proc`, `pg_aggregate`); see
//! `data/COPYRIGHT`. TimescaleDB's functions are added with OIDs of their own.

mod cast;
pub mod enums;
mod format;
mod object_names;
pub mod overload;
mod polymorphic;
mod resolve;
mod selection;
mod tables;
#[cfg(test)]
mod tests;

use std::{collections::HashMap, sync::LazyLock};

use arrow::datatypes::DataType;
pub use cast::{cast_method, common_type, length_cast};
pub use format::format_type;
use hypertide_proto::schema::EnumOid;
pub use hypertide_proto::schema::interval_modifier::{
    INTERVAL_FULL_PRECISION, INTERVAL_FULL_RANGE, INTERVAL_PRECISION_BITS, interval_range,
};
pub(super) use object_names::object_namer;
pub use polymorphic::{ANY_ELEMENT, determines_type, is_polymorphic, variadic_element};
pub use resolve::{resolve_function, resolve_operator};

use super::pg_type::{Oid, PgType};
use crate::Error;

/// First OID of functions and types that are not PostgreSQL's.
const FIRST_OWN_OID: Oid = 16_384;

/// Entry of `pg_type`.
#[derive(Debug)]
pub struct TypeEntry {
    /// OID.
    pub oid: Oid,
    /// Name in `pg_type`, such as `int4`.
    pub name: &'static str,
    /// Name in messages, such as `integer`.
    pub title: &'static str,
    /// Category, such as `N` for numbers.
    pub category: char,
    /// True if the type is preferred within its category.
    pub preferred: bool,
    /// Element type if this is an array type, else 0.
    pub element: Oid,
    /// Type of arrays of this type, or 0.
    pub array: Oid,
    /// Subtype of a range type, or range type of a multirange type, else 0.
    pub range_of: Oid,
    /// `b` for base types, `c` composite, `p` pseudo, `e` enum, `r` range, `m` multirange, `d` domain.
    pub kind: char,
    /// Length in bytes, or -1 if values vary in length.
    pub length: i16,
    /// Name of the kernel that reads values from text, such as `int4in`.
    pub input: &'static str,
}

impl TypeEntry {
    /// Returns the name of the type's schema. Those of the Toolkit belong to `public`.
    #[must_use]
    pub const fn schema(&self) -> &'static str {
        if self.oid < FIRST_OWN_OID { "pg_catalog" } else { "public" }
    }
}

/// Kind of an entry in `pg_proc`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProcedureKind {
    /// Computes a value from its arguments.
    Function,
    /// Computes a value from the rows of a group.
    Aggregate,
    /// Can only be called with OVER.
    Window,
}

/// Entry of `pg_proc`.
#[derive(Clone, Debug)]
pub struct Procedure {
    /// OID.
    pub oid: Oid,
    /// SQL name.
    pub name: &'static str,
    /// Name of the kernel in `hypertide_sql::functions`: `prosrc`, or for functions whose `prosrc` is SQL text, the name and
    /// the argument types joined by `_` (`round_numeric`). PostgreSQL's aggregates have their SQL name. Empty if only the
    /// server itself can call the function.
    pub kernel: &'static str,
    /// Kind.
    pub kind: ProcedureKind,
    /// Types of the input arguments.
    pub arguments: Vec<Oid>,
    /// Names of the input arguments, if they have any.
    pub argument_names: Vec<&'static str>,
    /// Values of the last arguments for calls without them: texts for their input functions, or `None` for NULL.
    pub defaults: Vec<Option<&'static str>>,
    /// Element type of the VARIADIC argument, or 0.
    pub variadic: Oid,
    /// Result type.
    pub result: Oid,
    /// True if the function returns a set of rows.
    pub returns_set: bool,
    /// Names and types of the result's columns, for functions with OUT arguments or `RETURNS TABLE`.
    pub columns: Vec<(&'static str, Oid)>,
    /// True if the result is NULL whenever an argument is.
    pub strict: bool,
    /// `i` immutable, `s` stable, `v` volatile.
    pub volatility: char,
    /// For aggregates: number of direct arguments before WITHIN GROUP, if it is an ordered-set or hypothetical-set one.
    pub direct_arguments: Option<usize>,
}

impl Procedure {
    /// Returns the name of the function's schema. Those of TimescaleDB belong to `public`.
    #[must_use]
    pub const fn schema(&self) -> &'static str {
        if self.oid < FIRST_OWN_OID { "pg_catalog" } else { "public" }
    }
}

/// A function of an extension that PostgreSQL ships. It has no entry in `pg_proc` and takes only the calls that no function of a
/// user takes, since users have defined their own under such names.
#[derive(Debug)]
pub struct ExtensionFunction {
    /// Name of the extension.
    pub extension: &'static str,
    /// The overloads.
    pub forms: Vec<Procedure>,
}

/// Entry of `pg_operator`.
#[derive(Debug)]
pub struct OperatorEntry {
    /// OID.
    pub oid: Oid,
    /// Name, such as `+`.
    pub name: &'static str,
    /// Type of the left operand, or 0 for a prefix operator.
    pub left: Oid,
    /// Type of the right operand.
    pub right: Oid,
    /// Result type.
    pub result: Oid,
    /// Function that computes the operator. Its arguments have the types of the operands.
    pub procedure: &'static Procedure,
}

/// Entry of `pg_cast`.
#[derive(Clone, Copy, Debug)]
pub struct CastEntry {
    /// Least explicit place where the cast applies.
    pub context: CastContext,
    /// Way to convert the values.
    pub method: CastMethod,
}

/// A call after overload resolution. The caller converts each argument to the type that is named here.
#[derive(Clone, Debug)]
pub struct ResolvedCall {
    /// The function.
    pub procedure: &'static Procedure,
    /// Type that each argument must have, polymorphic types replaced.
    pub arguments: Vec<PgType>,
    /// Origin of each argument.
    pub sources: Vec<ArgumentSource>,
    /// True if the last arguments are elements of the VARIADIC array.
    pub expanded: bool,
    /// Result type, polymorphic types replaced.
    pub result: PgType,
}

/// Origin of a function's argument.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ArgumentSource {
    /// Position among the arguments as written.
    Given(usize),
    /// Default value: text for the input function of the argument's type, or `None` for NULL.
    Default(Option<&'static str>),
}

/// Meaning of `name(arguments)`.
#[derive(Clone, Debug)]
pub enum ResolvedFunction {
    /// Call of a function.
    Call(ResolvedCall),
    /// Explicit cast of the only argument, written as a call: `text(1)`.
    Cast(PgType),
}

/// Place of a cast, which decides whether it is allowed. Each place allows what the ones before it allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CastContext {
    /// Argument of a function or operator.
    Implicit,
    /// Value of INSERT and UPDATE.
    Assignment,
    /// `CAST` and `::`.
    Explicit,
}

/// Way to convert a value from one type to another.
#[derive(Clone, Copy, Debug)]
pub enum CastMethod {
    /// The values are the same.
    Relabel,
    /// Function of one value.
    Function(&'static Procedure),
    /// Output function of the source, then input function of the target.
    Text,
    /// Element by element.
    Elements,
}

/// Result of a resolution.
pub type Resolution<T> = Result<T, Error>;

/// The tables, with indexes by OID and by name.
#[derive(Debug)]
pub struct Catalog {
    /// Sorted by OID.
    types: &'static [TypeEntry],
    type_names: HashMap<&'static str, &'static TypeEntry>,
    /// Sorted by name.
    procedures: &'static [Procedure],
    procedure_oids: HashMap<Oid, &'static Procedure>,
    /// Sorted by name.
    operators: &'static [OperatorEntry],
    /// By source and target type.
    casts: HashMap<(Oid, Oid), CastEntry>,
    extension_functions: HashMap<&'static str, ExtensionFunction>,
}

static CATALOG: LazyLock<Catalog> = LazyLock::new(tables::load);

/// Returns the catalog. The first call reads its tables.
#[must_use]
pub fn catalog() -> &'static Catalog {
    &CATALOG
}

/// Returns true for a type that no column can have, such as `anyelement`, `record` and `unknown`.
#[must_use]
pub fn is_pseudo(pg_type: PgType) -> bool {
    catalog().type_entry(pg_type.oid).is_some_and(|entry| entry.kind == 'p')
}

impl Catalog {
    /// Returns all types, sorted by OID.
    #[must_use]
    pub const fn types(&self) -> &'static [TypeEntry] {
        self.types
    }

    /// Finds a type by its OID. All enums share one entry, and so do their arrays.
    #[must_use]
    pub fn type_entry(&self, oid: Oid) -> Option<&'static TypeEntry> {
        if let Some(parts) = EnumOid::of_oid(oid) {
            return Some(if parts.is_array {
                &enums::ENUM_ARRAY
            } else if parts.is_composite {
                &enums::COMPOSITE
            } else {
                &enums::ENUM
            });
        }
        let at = self.types.binary_search_by_key(&oid, |entry| entry.oid).ok()?;
        self.types.get(at)
    }

    /// Finds a type by its name in `pg_type`, such as `int4` or `_int4`.
    #[must_use]
    pub fn type_named(&self, name: &str) -> Option<&'static TypeEntry> {
        self.type_names.get(name).copied()
    }

    /// Returns the element type of an array type, with the same modifier.
    #[must_use]
    pub fn element_of(&self, pg_type: PgType) -> Option<PgType> {
        if let Some(parts) = EnumOid::of_oid(pg_type.oid) {
            return parts.is_array.then(|| PgType::of(pg_type.oid - 1));
        }
        let element = self.type_entry(pg_type.oid)?.element;
        (element != 0).then_some(PgType { oid: element, ..pg_type })
    }

    /// Returns the type of arrays with elements of this type, with the same modifier.
    #[must_use]
    pub fn array_of(&self, pg_type: PgType) -> Option<PgType> {
        if let Some(parts) = EnumOid::of_oid(pg_type.oid) {
            return (!parts.is_array).then(|| PgType::of(pg_type.oid + 1));
        }
        let array = self.type_entry(pg_type.oid)?.array;
        (array != 0).then_some(PgType { oid: array, ..pg_type })
    }

    /// Returns the Arrow type of the values that functions and casts give for this type.
    #[must_use]
    pub fn arrow_type(&self, pg_type: PgType) -> DataType {
        pg_type.arrow_type(self.element_of(pg_type))
    }

    /// Returns all functions, sorted by name.
    #[must_use]
    pub const fn all_procedures(&self) -> &'static [Procedure] {
        self.procedures
    }

    /// Returns the functions with this name.
    #[must_use]
    pub fn procedures(&self, name: &str) -> &'static [Procedure] {
        named(self.procedures, name, |procedure| procedure.name)
    }

    /// Finds the function of an extension by its name.
    #[must_use]
    pub fn extension_function(&self, name: &str) -> Option<&ExtensionFunction> {
        self.extension_functions.get(name)
    }

    /// Returns the functions with this name, also those of extensions.
    #[must_use]
    pub fn callable_procedures(&self, name: &str) -> &[Procedure] {
        self.extension_function(name)
            .map_or_else(|| self.procedures(name), |own| own.forms.as_slice())
    }

    /// Finds a function by its OID.
    #[must_use]
    pub fn procedure(&self, oid: Oid) -> Option<&'static Procedure> {
        self.procedure_oids.get(&oid).copied()
    }

    /// Returns all operators, sorted by name.
    #[must_use]
    pub const fn all_operators(&self) -> &'static [OperatorEntry] {
        self.operators
    }

    /// Returns the operators with this name.
    #[must_use]
    pub fn operators(&self, name: &str) -> &'static [OperatorEntry] {
        named(self.operators, name, |operator| operator.name)
    }

    /// Returns the entry of `pg_cast` from one type to another.
    #[must_use]
    pub fn cast(&self, from: Oid, to: Oid) -> Option<CastEntry> {
        self.casts.get(&(from, to)).copied()
    }

    /// Returns all entries of `pg_cast` with their source and target types, in no particular order.
    pub fn casts(&self) -> impl Iterator<Item = ((Oid, Oid), CastEntry)> {
        self.casts.iter().map(|(types, cast)| (*types, *cast))
    }
}

/// Returns the entries with this name from a sorted table.
fn named<T>(entries: &'static [T], name: &str, name_of: fn(&T) -> &'static str) -> &'static [T] {
    let start = entries.partition_point(|entry| name_of(entry) < name);
    let (_, rest) = entries.split_at(start);
    let (found, _) = rest.split_at(rest.partition_point(|entry| name_of(entry) == name));
    found
}
