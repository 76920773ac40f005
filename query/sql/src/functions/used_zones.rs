//! Time zones on whose rules a call of a kernel depends.
//!
//! Each node has its own time zone database. A fragment carries hashes of the rules that it uses, and a data node with other
//! rules refuses it. So a new release of the database affects only queries in the zones that it changes.

use arrow::datatypes::DataType;
use datafusion::logical_expr::Expr;
use serde::{Deserialize, Serialize};

use super::{Function, find_function};
use crate::pg_types::{
    text_output::TextStyle,
    time_zone::{NamedZone, Zone, ZoneDatabase},
};

/// The rules of a zone, as the node that planned a call knows them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct UsedZone {
    /// `None` if the rows may name any zone.
    name: Option<String>,
    digest: String,
    version: String,
}

impl UsedZone {
    /// Finds the zones of a call.
    pub(super) fn of_call(
        function: &Function,
        arguments: &[Expr],
        result: &DataType,
    ) -> Option<Self> {
        // Input functions accept the name of a zone within the text of a timestamp.
        if function.zoned && function.takes_now && holds_instants(result) {
            return Some(Self::new(None));
        }
        let zone = match function.zone_argument.and_then(|at| arguments.get(at)).map(constant_text)
        {
            // Without an optional zone, the settings of the session are in its place.
            Some(Some(name)) => Zone::find(TextStyle::zone_name_in(name)).ok()?,
            Some(None) => return Some(Self::new(None)),
            None => session_zone(function, arguments)?,
        };
        match zone {
            Zone::Fixed(_) => None,
            Zone::Named(zone) | Zone::Abbreviated(zone, _) => Some(Self::new(Some(zone))),
        }
    }

    fn new(zone: Option<&NamedZone>) -> Self {
        let database = ZoneDatabase::get();
        Self {
            name: zone.map(|zone| zone.name().to_owned()),
            digest: zone.map_or_else(|| database.digest(), NamedZone::digest).to_owned(),
            version: database.version().to_owned(),
        }
    }

    /// Fails with a description if this node has other rules.
    pub(super) fn check(&self) -> Result<(), String> {
        let database = ZoneDatabase::get();
        let own = match &self.name {
            Some(name) => database.find(name).map(NamedZone::digest),
            None => Some(database.digest()),
        };
        if own == Some(self.digest.as_str()) {
            return Ok(());
        }
        Err(format!(
            "time zone data {} of this node differs from {} of the access node for {}; \
             install the same data and restart, or set hypertide.enable_pushdown to off",
            database.version(),
            self.version,
            self.name.as_deref().unwrap_or("zones that the rows may name")
        ))
    }
}

/// Returns the session's zone if a call takes it.
fn session_zone(function: &Function, arguments: &[Expr]) -> Option<Zone> {
    let function = match function.kernel_argument {
        Some(at) => find_function(constant_text(arguments.get(at)?)?)?,
        None => function,
    };
    let following = usize::from(function.takes_now) + usize::from(function.typed);
    let style = arguments.iter().nth_back(following).filter(|_| function.zoned)?;
    Zone::parse(TextStyle::zone_name_in(constant_text(style)?))
}

fn constant_text(argument: &Expr) -> Option<&str> {
    argument.as_literal()?.try_as_str()?
}

fn holds_instants(data_type: &DataType) -> bool {
    match data_type {
        DataType::List(element) => holds_instants(element.data_type()),
        DataType::Struct(fields) => fields.iter().any(|field| holds_instants(field.data_type())),
        other => matches!(other, DataType::Timestamp(_, Some(_))),
    }
}
