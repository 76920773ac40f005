//! Errors as SQL clients see them: a SQLSTATE, a message and optional fields such as detail and hint.
//!
//! This file maps the errors of DataFusion, the parser, arrow and other nodes to SQLSTATEs and PostgreSQL's wording.
//! `query/runtime/src/error.rs` maps those of the catalog.

use std::fmt;

use arrow::error::ArrowError;
use datafusion::error::DataFusionError;
use hypertide_proto::error::{Code, RpcError};
use sqlparser::parser::ParserError;

/// A five-letter SQLSTATE as in PostgreSQL's appendix A.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SqlState(pub &'static str);

/// An error for a SQL client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error {
    /// SQLSTATE.
    pub state: SqlState,
    /// Primary message; names the object concerned.
    pub message: String,
    /// Optional second sentence with more facts.
    pub detail: Option<String>,
    /// Advice for the user.
    pub hint: Option<String>,
    /// Byte position in the statement, from 1.
    pub position: Option<usize>,
    /// Place of the error in the data, such as `COPY conditions, line 3, column temperature: "x"`.
    pub context: Option<String>,
    /// The object whose constraint is violated.
    pub object: Option<Box<ErrorObject>>,
    /// The reason, if other code acts on it and the SQLSTATE does not tell it.
    pub cause: Option<ErrorCause>,
}

/// A reason for an error that shares its SQLSTATE with others. It does not travel between nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ErrorCause {
    /// Hypertide lacks a feature that PostgreSQL has.
    MissingFeature,
    /// A command needs a table without rows.
    TableNotEmpty,
    /// A node failed during a scan that was too long for another replica to continue. It may succeed from its start.
    ScanTooLong,
}

/// Names by which an application tells which constraint is violated, without parsing the message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ErrorObject {
    /// Schema of the table or the domain.
    pub schema: Option<String>,
    /// Table; empty for a domain.
    pub table: String,
    /// Domain.
    pub domain: Option<String>,
    /// Column that allows no NULL.
    pub column: Option<String>,
    /// Key or check.
    pub constraint: Option<String>,
}

impl Error {
    /// Creates an error with this SQLSTATE.
    pub fn new(state: SqlState, message: impl fmt::Display) -> Self {
        let message = message.to_string();
        Self {
            state,
            message,
            detail: None,
            hint: None,
            position: None,
            context: None,
            object: None,
            cause: None,
        }
    }

    /// Creates an error from a literal SQLSTATE code.
    pub fn of(code: &'static str, message: impl fmt::Display) -> Self {
        Self::new(SqlState(code), message)
    }

    /// Error for a valid SQL feature that Hypertide does not support.
    pub fn unsupported(what: impl fmt::Display) -> Self {
        let error = Self::of("0A000", format_args!("{what} is not supported"));
        Self { cause: Some(ErrorCause::MissingFeature), ..error }
    }

    /// Error for a table that does not exist.
    pub fn no_relation(name: &str) -> Self {
        Self::of("42P01", format_args!("relation \"{name}\" does not exist"))
    }

    /// Error for a column that the table does not have.
    pub fn no_column(column: &str, table: &str) -> Self {
        let message = format_args!("column \"{column}\" of relation \"{table}\" does not exist");
        Self::of("42703", message)
    }

    /// Adds a detail.
    pub fn with_detail(mut self, detail: impl fmt::Display) -> Self {
        self.detail = Some(detail.to_string());
        self
    }

    /// Adds a hint.
    pub fn with_hint(mut self, hint: impl fmt::Display) -> Self {
        self.hint = Some(hint.to_string());
        self
    }

    /// Converts an error of the SQL parser over `sql`.
    pub fn syntax(error: &ParserError, sql: &str) -> Self {
        let text = match error {
            ParserError::TokenizerError(text) | ParserError::ParserError(text) => text.as_str(),
            ParserError::RecursionLimitExceeded => {
                return Self::of("54001", "statement is nested too deeply");
            }
        };
        syntax_error(text, sql)
    }

    /// Fills in the position of an undefined column by searching `sql` for its name, if the error has no position
    /// yet.
    pub fn at(mut self, sql: &str) -> Self {
        if self.position.is_none()
            && self.state.0 == "42703"
            && let Some(name) = self.message.split('"').nth(1)
        {
            self.position = sql.find(name).map(|at| at + 1);
        }
        self
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.message)
    }
}

impl std::error::Error for Error {}

impl From<Error> for DataFusionError {
    fn from(error: Error) -> Self {
        Self::External(Box::new(error))
    }
}

/// Returns the name that is nearest to an unknown one, if it is near enough to be a typing error; for hints.
pub fn nearest_name<'a>(unknown: &str, names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let allowed = 1..=unknown.len() / 4;
    let distances = names.map(|name| (strsim::osa_distance(name, unknown), name));
    distances.filter(|(distance, _)| allowed.contains(distance)).min().map(|(_, name)| name)
}

/// Turns `Expected: an expression, found: FROM at Line: 1, Column: 8` into PostgreSQL's form.
fn syntax_error(text: &str, sql: &str) -> Error {
    let (what, place) = text.split_once(" at Line: ").unwrap_or((text, ""));
    let found = what.split_once("found: ").map(|(_, found)| found.trim());
    let message = match found {
        Some("EOF") => "syntax error at end of input".to_owned(),
        Some(found) => format!("syntax error at or near \"{found}\""),
        None => format!("syntax error: {what}"),
    };
    let mut error = Error::of("42601", message);
    error.position = position(place, sql);
    if let Some((expected, _)) = what.split_once(", found: ") {
        error.detail = Some(format!("{}.", expected.trim_start_matches("sql parser error: ")));
    }
    error
}

/// Byte position, from 1, of `1, Column: 8`.
fn position(place: &str, sql: &str) -> Option<usize> {
    let (line, column) = place.split_once(", Column: ")?;
    let line: usize = line.trim().parse().ok()?;
    let digits = column.find(|c: char| !c.is_ascii_digit()).unwrap_or(column.len());
    let column: usize = column.split_at(digits).0.parse().ok()?;
    let before: usize = sql.split_inclusive('\n').take(line.checked_sub(1)?).map(str::len).sum();
    let rest = sql.get(before..)?;
    let within = rest.char_indices().nth(column.checked_sub(1)?).map_or(rest.len(), |(at, _)| at);
    Some(before + within + 1)
}

impl From<DataFusionError> for Error {
    fn from(error: DataFusionError) -> Self {
        datafusion_error(&error)
    }
}

/// Converts an error of DataFusion. The binder has checked names and types, so errors about them are internal ones.
fn datafusion_error(error: &DataFusionError) -> Error {
    match error {
        DataFusionError::ArrowError(error, _) => arrow_error(error),
        DataFusionError::NotImplemented(message) => Error::of("0A000", message),
        DataFusionError::ResourcesExhausted(message) => out_of_memory(message),
        DataFusionError::Execution(message) => execution_error(message),
        DataFusionError::External(error) => external_error(error.as_ref()),
        DataFusionError::Shared(error) => datafusion_error(error),
        DataFusionError::Diagnostic(_, inner) | DataFusionError::Context(_, inner) => {
            datafusion_error(inner)
        }
        DataFusionError::IoError(error) => match error.kind() {
            std::io::ErrorKind::StorageFull => Error::of("53100", error),
            _ => Error::of("58030", error),
        },
        other => Error::of("XX000", other),
    }
}

/// Converts the error of a memory pool. Its text ends with the state of the pool, such as
/// `… remain available for the total memory pool: fair(pool_size: 2.0 GB)`.
fn out_of_memory(message: &str) -> Error {
    let pool = message.split_once(" - ").and_then(|(request, pool)| {
        let (_, limit) = pool.split_once("pool_size: ")?;
        Some((request, limit.trim_end_matches(')')))
    });
    let Some((request, limit)) = pool else { return Error::of("53200", message) };
    let message = format_args!("out of memory: all statements of this node may take {limit}");
    Error::of("53200", message).with_detail(format_args!("{request}.")).with_hint(
        "Divide the statement or the transaction into smaller ones, or raise memory-mib of the node.",
    )
}

fn external_error(error: &(dyn std::error::Error + Send + Sync + 'static)) -> Error {
    if let Some(error) = error.downcast_ref::<Error>() {
        return error.clone();
    }
    if let Some(error) = error.downcast_ref::<RpcError>() {
        return error.clone().into();
    }
    if let Some(error) = error.downcast_ref::<DataFusionError>() {
        return datafusion_error(error);
    }
    if let Some(error) = error.downcast_ref::<ArrowError>() {
        return arrow_error(error);
    }
    Error::of("XX000", error)
}

fn execution_error(message: &str) -> Error {
    let lower = message.to_ascii_lowercase();
    if lower.contains("divide by zero") || lower.contains("division by zero") {
        return Error::of("22012", "division by zero");
    }
    let state = [
        ("overflow", "22003"),
        ("interval out of range", "22008"),
        ("timestamp out of range", "22008"),
        ("out of range", "22003"),
        ("error parsing timestamp", "22007"),
        ("parsing", "22P02"),
        ("cast", "22P02"),
        ("cancel", "57014"),
        ("timed out", "57014"),
        ("more than one row", "21000"),
        ("is not struct", "42809"),
        ("not supported", "0A000"),
        ("unsupported", "0A000"),
    ]
    .iter()
    .find(|(words, _)| lower.contains(words))
    .map_or("XX000", |(_, state)| state);
    Error::of(state, message)
}

impl From<ArrowError> for Error {
    fn from(error: ArrowError) -> Self {
        match error {
            ArrowError::ExternalError(error) => external_error(error.as_ref()),
            error => arrow_error(&error),
        }
    }
}

fn arrow_error(error: &ArrowError) -> Error {
    match error {
        ArrowError::DivideByZero => Error::of("22012", "division by zero"),
        ArrowError::ArithmeticOverflow(_) => Error::of("22003", "value out of range"),
        ArrowError::CastError(message) | ArrowError::ParseError(message) => {
            if let Some(error) = bad_text(message) {
                return error;
            }
            let range = message.contains("out of range") || message.contains("too large");
            Error::of(if range { "22003" } else { "22P02" }, message)
        }
        ArrowError::MemoryError(message) => Error::of("53200", message),
        ArrowError::NotYetImplemented(message) => Error::of("0A000", message),
        ArrowError::ComputeError(message) | ArrowError::InvalidArgumentError(message) => {
            execution_error(message)
        }
        ArrowError::ExternalError(error) => external_error(error.as_ref()),
        other => Error::of("XX000", other),
    }
}

/// Converts arrow's message for a text that cannot be parsed as a value of some type into PostgreSQL's message.
fn bad_text(message: &str) -> Option<Error> {
    let (text, wanted) = match message.strip_prefix("Cannot cast string '") {
        Some(rest) => rest.split_once("' to value of ")?,
        None => (
            message.strip_prefix("Error parsing timestamp from '")?.rsplit_once("':")?.0,
            "Timestamp type",
        ),
    };
    let wanted = wanted.strip_suffix(" type").unwrap_or(wanted);
    let (name, state) = match wanted {
        "Int8" | "Int16" | "UInt8" => ("smallint", "22P02"),
        "Int32" | "UInt16" => ("integer", "22P02"),
        "Int64" | "UInt32" | "UInt64" => ("bigint", "22P02"),
        "Float16" | "Float32" => ("real", "22P02"),
        "Float64" => ("double precision", "22P02"),
        "Boolean" => ("boolean", "22P02"),
        "Date32" | "Date64" => ("date", "22007"),
        _ if wanted.starts_with("Decimal") => ("numeric", "22P02"),
        _ if wanted.starts_with("Timestamp") => ("timestamp", "22007"),
        _ if wanted.starts_with("Interval") => ("interval", "22007"),
        _ => return None,
    };
    Some(Error::of(state, format_args!("invalid input syntax for type {name}: \"{text}\"")))
}

impl From<RpcError> for Error {
    fn from(error: RpcError) -> Self {
        if error.code == Code::Overloaded {
            return out_of_memory(&error.message);
        }
        let state = match error.code {
            Code::NotLeader | Code::Unavailable => "57P03",
            Code::DeadlineExceeded | Code::Cancelled => "57014",
            Code::TooLarge => "54000",
            Code::Version => "55000",
            Code::DiskFull => "53100",
            Code::Damaged => "XX001",
            Code::SnapshotTooOld => "72000",
            Code::Stale | Code::Reserved | Code::Contended => "40001",
            _ => "XX000",
        };
        let cause = error.ends_long_scan.then_some(ErrorCause::ScanTooLong);
        Self { cause, ..Self::of(state, error.message) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn syntax_errors_say_where() {
        let sql = "select 1\nfrom from";
        let error = ParserError::ParserError(
            "Expected: identifier, found: from at Line: 2, Column: 6".into(),
        );
        let error = Error::syntax(&error, sql);
        assert_eq!(error.state, SqlState("42601"));
        assert_eq!(error.message, "syntax error at or near \"from\"");
        assert_eq!(error.position, Some(15));
    }

    #[test]
    fn a_full_memory_pool_names_its_limit() {
        use datafusion::execution::memory_pool::{FairSpillPool, MemoryConsumer, MemoryPool};
        let pool: std::sync::Arc<dyn MemoryPool> = std::sync::Arc::new(FairSpillPool::new(2 << 20));
        let refused = MemoryConsumer::new("a test").register(&pool).try_grow(3 << 20).unwrap_err();
        let error = Error::from(refused);
        assert_eq!(error.state.0, "53200");
        assert_eq!(error.message, "out of memory: all statements of this node may take 2.0 MB");
        let detail = error.detail.unwrap();
        assert!(detail.starts_with("Failed to allocate additional 3.0 MB for a test"), "{detail}");
        assert!(error.hint.unwrap().contains("memory-mib"));
    }

    #[test]
    fn errors_below_keep_their_class_through_datafusion() {
        let inner = Error::of("22P02", "bad");
        let wrapped =
            DataFusionError::Context("x".into(), Box::new(DataFusionError::from(inner.clone())));
        assert_eq!(Error::from(wrapped), inner);
        let rpc = RpcError::new(Code::Damaged, "chunk 3");
        assert_eq!(Error::from(DataFusionError::External(Box::new(rpc))).state, SqlState("XX001"));
        let zero = DataFusionError::ArrowError(Box::new(ArrowError::DivideByZero), None);
        assert_eq!(Error::from(zero).state, SqlState("22012"));
    }
}
