//! Flight's actions `SetSessionOptions`, `GetSessionOptions` and `CloseSession`.
//!
//! An option is a setting, or `catalog` or `schema`. The cookie holds the options themselves, and each call applies them with
//! the checks of SET. So they hold at every access node, never expire, and do not make the calls of a client take turns.
//!
//! The crate `arrow-flight` lacks the messages of these actions.

use std::collections::BTreeMap;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use hypertide_engine::{
    Session,
    session::{change_setting::set_one, database::find_database, write_id::WRITE_ID},
};
use hypertide_runtime::{Error, settings::is_of_transaction};
use hypertide_sql::{parser::set::SettingScope, quoting::quoted};
use prost::{Message, Oneof};
use tonic::metadata::MetadataMap;

/// Name of the cookie.
const COOKIE: &str = "arrow_flight_session_id";
/// Header that names the database. It takes precedence over the option [`CATALOG`].
pub(super) const DATABASE_HEADER: &str = "x-database";
/// Greatest size of the encoded options, with which the cookie stays within the 4096 bytes that clients keep.
const OPTIONS_BYTES_MAX: usize = 3000;
const CATALOG: &str = "catalog";
const SCHEMA: &str = "schema";
/// Values of [`ActionStatus`]: for a refused option, and for a closed session.
const INVALID_NAME: i32 = 1;
const INVALID_VALUE: i32 = 2;
const CLOSED: i32 = 1;

/// Options by name: the request of `SetSessionOptions`, the result of `GetSessionOptions`, and the content of the cookie.
#[derive(Clone, PartialEq, Message)]
pub(super) struct SessionOptions {
    #[prost(btree_map = "string, message", tag = "1")]
    options: BTreeMap<String, OptionValue>,
}

#[derive(Clone, PartialEq, Message)]
struct OptionValue {
    /// `None` removes the option.
    #[prost(oneof = "TypedValue", tags = "1, 2, 3, 4, 5")]
    value: Option<TypedValue>,
}

#[derive(Clone, PartialEq, Oneof)]
enum TypedValue {
    #[prost(string, tag = "1")]
    Text(String),
    #[prost(bool, tag = "2")]
    Boolean(bool),
    #[prost(sfixed64, tag = "3")]
    Integer(i64),
    #[prost(double, tag = "4")]
    Float(f64),
    #[prost(message, tag = "5")]
    List(TextList),
}

#[derive(Clone, PartialEq, Message)]
struct TextList {
    #[prost(string, repeated, tag = "1")]
    values: Vec<String>,
}

/// Result of `SetSessionOptions`.
#[derive(Clone, PartialEq, Message)]
struct RefusedOptions {
    #[prost(btree_map = "string, message", tag = "1")]
    errors: BTreeMap<String, ActionStatus>,
}

#[derive(Clone, PartialEq, Message)]
struct ActionStatus {
    #[prost(int32, tag = "1")]
    value: i32,
}

impl SessionOptions {
    /// Returns the options in the cookie of a call; none if it has no cookie.
    pub(super) fn of_call(headers: &MetadataMap) -> Result<Self, Error> {
        let lines = headers.get_all("cookie").into_iter().filter_map(|line| line.to_str().ok());
        let mut cookies = lines.flat_map(|line| line.split(';'));
        let own = cookies.find_map(|cookie| cookie.trim().strip_prefix(COOKIE)?.strip_prefix('='));
        let Some(own) = own else { return Ok(Self::default()) };
        let bytes = BASE64_URL_SAFE_NO_PAD.decode(own.trim_matches('"')).ok();
        let options = bytes.and_then(|bytes| Self::decode(bytes.as_slice()).ok());
        options.ok_or_else(|| Error::of("08P01", format_args!("malformed cookie {COOKIE}")))
    }

    /// Returns the value of the header `set-cookie`.
    pub(super) fn to_cookie(&self) -> String {
        match self.options.is_empty() {
            true => format!("{COOKIE}=; Max-Age=0"),
            false => format!("{COOKIE}={}", BASE64_URL_SAFE_NO_PAD.encode(self.encode_to_vec())),
        }
    }

    /// Returns the database that a call names.
    pub(super) fn database_of_call(headers: &MetadataMap) -> Result<Option<String>, Error> {
        Ok(match headers.get(DATABASE_HEADER) {
            Some(name) => Some(String::from_utf8_lossy(name.as_bytes()).into_owned()),
            None => Self::of_call(headers)?.options.get(CATALOG).and_then(OptionValue::to_text),
        })
    }

    /// Returns the schema that the client chose.
    pub(super) fn schema(&self) -> Option<String> {
        self.options.get(SCHEMA)?.to_text()
    }

    /// Gives these options to a session that has the `earlier` ones.
    pub(super) fn apply(&self, earlier: &Self, session: &mut Session) -> Result<(), Error> {
        for name in earlier.options.keys().filter(|name| !self.options.contains_key(*name)) {
            set_option(session, name, None)?;
        }
        for (name, value) in &self.options {
            if earlier.options.get(name) != Some(value) {
                set_option(session, name, value.to_text())?;
            }
        }
        Ok(())
    }

    /// Performs `SetSessionOptions` and returns its result. Tries each option on `scratch`.
    pub(super) fn change(
        &mut self,
        request: &[u8],
        scratch: &mut Session,
    ) -> Result<Vec<u8>, Error> {
        let check_size = |bytes: usize| match bytes <= OPTIONS_BYTES_MAX {
            true => Ok(()),
            false => Err(Error::of(
                "54000",
                format_args!("session options of {bytes} bytes exceed {OPTIONS_BYTES_MAX}"),
            )),
        };
        check_size(request.len())?;
        let request = Self::decode(request).map_err(|error| {
            Error::of("08P01", format_args!("malformed session options: {error}"))
        })?;
        let mut errors = BTreeMap::new();
        for (name, value) in request.options {
            if let Err(error) = set_option(scratch, &name, value.to_text()) {
                let value = if error.state.0 == "42704" { INVALID_NAME } else { INVALID_VALUE };
                errors.insert(name, ActionStatus { value });
                continue;
            }
            self.options
                .retain(|old, _| !setting_name(old).eq_ignore_ascii_case(setting_name(&name)));
            if value.value.is_some() {
                self.options.insert(name, value);
            }
        }
        check_size(self.encoded_len())?;
        Ok(RefusedOptions { errors }.encode_to_vec())
    }

    /// Returns the result of `GetSessionOptions`. Drivers read the current catalog and schema from it.
    pub(super) fn describe(mut self, scratch: &mut Session) -> Result<Vec<u8>, Error> {
        self.apply(&Self::default(), scratch)?;
        let path = scratch.search_path();
        let image = scratch.engine().catalog.image();
        let schema = path.creation_schema(&image);
        for (name, text) in [(CATALOG, Some(image.catalog.database_name())), (SCHEMA, schema)] {
            let value = text.map(|text| TypedValue::Text(text.to_owned()));
            self.options.entry(name.to_owned()).or_insert(OptionValue { value });
        }
        Ok(self.encode_to_vec())
    }
}

impl OptionValue {
    fn to_text(&self) -> Option<String> {
        Some(match self.value.as_ref()? {
            TypedValue::Text(text) => text.clone(),
            TypedValue::Boolean(value) => value.to_string(),
            TypedValue::Integer(value) => value.to_string(),
            TypedValue::Float(value) => value.to_string(),
            TypedValue::List(list) => list.values.join(", "),
        })
    }
}

/// Returns the result of `CloseSession`.
pub(super) fn closed_result() -> Vec<u8> {
    ActionStatus { value: CLOSED }.encode_to_vec()
}

fn setting_name(option: &str) -> &str {
    if option == SCHEMA { "search_path" } else { option }
}

fn set_option(session: &mut Session, name: &str, value: Option<String>) -> Result<(), Error> {
    if name.eq_ignore_ascii_case(WRITE_ID) || is_of_transaction(name) {
        let message =
            format_args!("\"{name}\" belongs to one transaction and is no session option");
        return Err(Error::of("42704", message));
    }
    let value = match (name, value) {
        // A session gets its database when it begins.
        (CATALOG, Some(name)) => {
            return find_database(&session.engine().catalog.image(), &name).map(drop);
        }
        (CATALOG, _) => return Ok(()),
        (SCHEMA, schema) => schema.as_deref().map(quoted),
        (_, value) => value,
    };
    set_one(session, (setting_name(name), value.as_deref()), SettingScope::Session)?;
    session.note_superuser();
    Ok(())
}
