//! The names and values that PostgreSQL allows for the storage parameters of tables, columns and indexes.

use hypertide_meta::catalog::StorageParameters;
use hypertide_runtime::Error;
use hypertide_sql::{
    parser::table_options::{NamedOption, TABLESPACE_OPTION},
    pg_types::boolean::parse_bool,
};

use self::ValueRange::{Boolean, BooleanOrAuto, Integer, Real};
use crate::Session;

const INVALID_PARAMETER_VALUE: &str = "22023";
/// Value of a parameter that is given without one.
const IMPLIED_VALUE: &str = "true";
const FILL_FACTOR: (&str, ValueRange) = ("fillfactor", Integer(10, 100));
/// Parameters of tables that also exist with the prefix `toast.`.
const VACUUM_PARAMETERS: &[(&str, ValueRange)] = &[
    ("autovacuum_enabled", Boolean),
    ("autovacuum_freeze_max_age", Integer(100_000, 2_000_000_000)),
    ("autovacuum_freeze_min_age", Integer(0, 1_000_000_000)),
    ("autovacuum_freeze_table_age", Integer(0, 2_000_000_000)),
    ("autovacuum_multixact_freeze_max_age", Integer(10_000, 2_000_000_000)),
    ("autovacuum_multixact_freeze_min_age", Integer(0, 1_000_000_000)),
    ("autovacuum_multixact_freeze_table_age", Integer(0, 2_000_000_000)),
    ("autovacuum_vacuum_cost_delay", Real(0.0, 100.0)),
    ("autovacuum_vacuum_cost_limit", Integer(1, 10_000)),
    ("autovacuum_vacuum_insert_scale_factor", Real(0.0, 100.0)),
    ("autovacuum_vacuum_insert_threshold", Integer(-1, i32::MAX)),
    ("autovacuum_vacuum_scale_factor", Real(0.0, 100.0)),
    ("autovacuum_vacuum_threshold", Integer(0, i32::MAX)),
    ("log_autovacuum_min_duration", Integer(-1, i32::MAX)),
    ("vacuum_index_cleanup", BooleanOrAuto),
    ("vacuum_truncate", Boolean),
];
/// The other parameters of tables.
const HEAP_PARAMETERS: &[(&str, ValueRange)] = &[
    FILL_FACTOR,
    ("autovacuum_analyze_scale_factor", Real(0.0, 100.0)),
    ("autovacuum_analyze_threshold", Integer(0, i32::MAX)),
    ("parallel_workers", Integer(0, 1024)),
    ("toast_tuple_target", Integer(128, 8160)),
    ("user_catalog_table", Boolean),
];

/// The kind of object that has parameters.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ParameterOwner<'a> {
    Table,
    Column,
    /// An index with this access method.
    Index(&'a str),
}

/// The values of a parameter; bounds are inclusive.
#[derive(Clone, Copy, Debug)]
enum ValueRange {
    Boolean,
    BooleanOrAuto,
    Integer(i32, i32),
    Real(f64, f64),
}

impl ParameterOwner<'_> {
    /// Refuses options that PostgreSQL would refuse.
    pub(crate) fn check_all(self, options: &[NamedOption]) -> Result<(), Error> {
        options
            .iter()
            .enumerate()
            .try_for_each(|(at, option)| self.check(option, options.split_at(at).0))
    }

    /// Returns the valid options, and warns of the others. Existing scripts rely on the success of their statements.
    pub(crate) fn keep_valid(
        self,
        session: &mut Session,
        options: &[NamedOption],
    ) -> Vec<NamedOption> {
        let mut valid = Vec::new();
        for option in options {
            match self.check(option, &valid) {
                Ok(()) => valid.push(option.clone()),
                Err(error) => session.notice(
                    "WARNING",
                    error.state.0,
                    format_args!("{}, skipping", error.message),
                ),
            }
        }
        valid
    }

    fn check(self, (name, value): &NamedOption, earlier: &[NamedOption]) -> Result<(), Error> {
        let problem = match self.find_range(name) {
            _ if name == TABLESPACE_OPTION => return Ok(()),
            None => format!("unrecognized parameter \"{name}\""),
            Some(_) if earlier.iter().any(|(other, _)| other == name) => {
                format!("parameter \"{name}\" specified more than once")
            }
            Some(range) => return range.check(name, value.as_deref().unwrap_or(IMPLIED_VALUE)),
        };
        Err(Error::of(INVALID_PARAMETER_VALUE, problem))
    }

    fn find_range(self, name: &str) -> Option<ValueRange> {
        let find = |known: &[(&str, ValueRange)], name: &str| {
            known.iter().find(|(known, _)| *known == name).map(|(_, range)| *range)
        };
        let known: &[_] = match self {
            Self::Table => {
                let bare = name.strip_prefix("toast.").unwrap_or(name);
                return find(HEAP_PARAMETERS, name).or_else(|| find(VACUUM_PARAMETERS, bare));
            }
            Self::Column => &[
                ("n_distinct", Real(-1.0, f64::MAX)),
                ("n_distinct_inherited", Real(-1.0, f64::MAX)),
            ],
            Self::Index("btree") => &[
                FILL_FACTOR,
                ("deduplicate_items", Boolean),
                ("vacuum_cleanup_index_scale_factor", Real(0.0, 1e10)),
            ],
            Self::Index("brin") => {
                &[("pages_per_range", Integer(1, 131_072)), ("autosummarize", Boolean)]
            }
            Self::Index("gin") => {
                &[("fastupdate", Boolean), ("gin_pending_list_limit", Integer(64, i32::MAX))]
            }
            Self::Index("gist") => &[FILL_FACTOR, ("buffering", BooleanOrAuto)],
            Self::Index(_) => &[FILL_FACTOR],
        };
        find(known, name)
    }
}

impl ValueRange {
    fn check(self, name: &str, text: &str) -> Result<(), Error> {
        let invalid = |kind| {
            Error::of(
                INVALID_PARAMETER_VALUE,
                format_args!("invalid value for {kind} option \"{name}\": {text}"),
            )
        };
        let number = |kind| text.trim().parse::<f64>().map_err(|_| invalid(kind));
        let is_within = match self {
            BooleanOrAuto if text.eq_ignore_ascii_case("auto") => true,
            Boolean | BooleanOrAuto => {
                return parse_bool(text).map(drop).ok_or_else(|| invalid("boolean"));
            }
            Integer(min, max) => {
                (f64::from(min)..=f64::from(max)).contains(&number("integer")?.round_ties_even())
            }
            Real(min, max) => (min..=max).contains(&number("floating point")?),
        };
        is_within.then_some(()).ok_or_else(|| {
            Error::of(
                INVALID_PARAMETER_VALUE,
                format_args!("value {text} out of bounds for option \"{name}\""),
            )
        })
    }
}

/// Sets or resets parameters. A tablespace is none.
pub(crate) fn merge_parameters(
    parameters: &mut StorageParameters,
    options: &[NamedOption],
    reset: bool,
) {
    parameters.retain(|(name, _)| options.iter().all(|(given, _)| given != name));
    let set = options.iter().filter(|(name, _)| !reset && name != TABLESPACE_OPTION);
    parameters.extend(
        set.map(|(name, value)| {
            (name.clone(), value.as_deref().unwrap_or(IMPLIED_VALUE).to_owned())
        }),
    );
}
