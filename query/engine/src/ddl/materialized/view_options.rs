//! The options of CREATE MATERIALIZED VIEW.

use hypertide_meta::catalog::{CaggHistory, StoreHistory};
use hypertide_proto::time::TimeRange;
use hypertide_runtime::Error;
use hypertide_sql::parser::{
    definition::materialized_view::CreateMaterialized,
    table_options::{NamedOption, TABLESPACE_OPTION},
};
use serde::de::DeserializeOwned;

use crate::{
    Session,
    ddl::table_options::{
        given_options::{GivenOptions, OwnOption, read_flag},
        own_name,
    },
};

const INVALID_PARAMETER_VALUE: &str = "22023";

/// The options of a new materialized view.
#[derive(Debug)]
pub(crate) struct ViewOptions {
    /// `None` for a plain materialized view.
    pub(super) cagg: Option<CaggOptions>,
    pub(super) is_prebuilt: bool,
    wants_group_indexes: bool,
    /// The options that tables have, too.
    shared: GivenOptions,
}

/// The options of a new continuous aggregate.
#[derive(Debug)]
pub(super) struct CaggOptions {
    pub(super) materialized_only: bool,
    pub(super) chunk_interval: Option<String>,
    /// The history of a prebuilt store; `None` for a new store.
    pub(super) history: Option<StoreHistory>,
    /// Name of the prebuilt store in the schema of the view, if it is not that of the view.
    pub(super) partials: Option<String>,
}

/// The options of a statement that have not been read yet.
pub(super) struct UnreadOptions(pub(super) Vec<NamedOption>);

impl ViewOptions {
    /// Reads the options, and refuses unknown ones.
    pub(crate) fn read(create: &CreateMaterialized) -> Result<Self, Error> {
        let mut unread = UnreadOptions(create.options.clone());
        unread.0.extend(create.tablespace.iter().map(|_| (TABLESPACE_OPTION.to_owned(), None)));
        let is_prebuilt = unread.take_flag("hypertide.prebuilt")? == Some(true);
        if unread.take_flag("timescaledb.continuous")? != Some(true) {
            return Ok(Self {
                cagg: None,
                is_prebuilt,
                wants_group_indexes: false,
                shared: storage_options(&unread.0)?,
            });
        }
        if unread.take_flag("timescaledb.finalized")? == Some(false) {
            return Err(Error::unsupported("timescaledb.finalized = false"));
        }
        let wants_group_indexes =
            unread.take_flag("timescaledb.create_group_indexes")? == Some(true);
        let materialized_only = unread.take_flag("timescaledb.materialized_only")? == Some(true);
        let history = is_prebuilt.then(|| unread.take_history()).transpose()?;
        let partials = if is_prebuilt { unread.take("hypertide.partials")? } else { None };
        let partials = partials.map(|(_, name)| name.unwrap_or_default());
        let shared = GivenOptions::of_create(&unread.0)?;
        for option in shared.own.keys() {
            let is_allowed = (*option == OwnOption::ChunkInterval && !is_prebuilt)
                || (*option == OwnOption::Compress && shared.flag(*option)? == Some(false));
            if !is_allowed {
                return Err(Error::of(
                    "0A000",
                    format_args!("cannot set {option} while creating a continuous aggregate"),
                )
                .with_hint("Set the options of compression with ALTER MATERIALIZED VIEW."));
            }
        }
        let chunk_interval = shared.text(OwnOption::ChunkInterval).map(str::to_owned);
        let cagg = Some(CaggOptions { materialized_only, chunk_interval, history, partials });
        Ok(Self { cagg, is_prebuilt, wants_group_indexes, shared })
    }

    /// Tells the client about the options that have no effect.
    pub(super) fn note_ignored(&self, session: &mut Session) {
        self.shared.note_ignored(session);
        if self.wants_group_indexes {
            let message = "timescaledb.create_group_indexes has no effect: segments are sorted and have min/max statistics";
            session.notice("NOTICE", "00000", message);
        }
    }
}

impl UnreadOptions {
    /// Removes a boolean option, and returns its value.
    pub(super) fn take_flag(&mut self, name: &str) -> Result<Option<bool>, Error> {
        self.take(name)?.map(|(name, value)| read_flag(name, value.as_deref())).transpose()
    }

    /// Removes an option, under either prefix of TimescaleDB.
    pub(super) fn take(&mut self, wanted: &str) -> Result<Option<NamedOption>, Error> {
        let is_wanted = |name: &str| {
            name == wanted || own_name(name).is_some_and(|own| Some(own) == own_name(wanted))
        };
        let mut found = self.0.extract_if(.., |(name, _)| is_wanted(name));
        let first = found.next();
        match found.next() {
            Some((name, _)) => Err(Error::of(
                INVALID_PARAMETER_VALUE,
                format_args!("parameter \"{name}\" specified more than once"),
            )),
            None => Ok(first),
        }
    }

    /// Removes `hypertide.floor`, a number, `hypertide.history`, an object, and `hypertide.dropped`, a list such as `[[0, 20], [40, 60]]`.
    fn take_history(&mut self) -> Result<StoreHistory, Error> {
        let pairs: Option<Vec<(i64, i64)>> = self.take_json("hypertide.dropped")?;
        let ranges = pairs.into_iter().flatten().map(|(start, end)| TimeRange::new(start, end));
        let dropped = ranges
            .collect::<Option<Vec<_>>>()
            .filter(|ranges| ranges.is_sorted_by(|one, next| one.end() < next.start()));
        let dropped = dropped.ok_or_else(|| {
            Error::of(INVALID_PARAMETER_VALUE, "the bounds in hypertide.dropped must ascend")
        })?;
        let details: CaggHistory = self.take_json("hypertide.history")?.unwrap_or_default();
        if !details.is_valid() {
            return Err(Error::of(
                INVALID_PARAMETER_VALUE,
                "the bounds in hypertide.history must ascend",
            ));
        }
        Ok(StoreHistory {
            floor: self.take_json("hypertide.floor")?,
            dropped,
            partials: None,
            details,
        })
    }

    fn take_json<T: DeserializeOwned>(&mut self, name: &str) -> Result<Option<T>, Error> {
        let value =
            self.take(name)?.map(|(_, value)| serde_json::from_str(&value.unwrap_or_default()));
        value.transpose().map_err(|error| {
            Error::of(INVALID_PARAMETER_VALUE, format_args!("invalid value for {name}"))
                .with_detail(error)
        })
    }
}

/// Reads the options of a plain materialized view, which are PostgreSQL's storage parameters.
pub(super) fn storage_options(options: &[NamedOption]) -> Result<GivenOptions, Error> {
    match options.iter().find(|(name, _)| own_name(name).is_some()) {
        Some((name, _)) => Err(Error::of(
            INVALID_PARAMETER_VALUE,
            format_args!("unrecognized parameter \"{name}\""),
        )
        .with_hint(
            "Only a view that is created with timescaledb.continuous has options of TimescaleDB.",
        )),
        None => GivenOptions::of_create(options),
    }
}
