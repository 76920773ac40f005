//! Errors as SQL clients see them, with the conversions from errors of the catalog and of other nodes.

use std::{
    fmt,
    ops::{Deref, DerefMut},
};

use arrow::error::ArrowError;
use datafusion::error::DataFusionError;
use hypertide_meta::catalog::{Reject, Table};
use hypertide_proto::error::RpcError;
pub use hypertide_sql::SqlState;
use hypertide_sql::{ErrorCause, ErrorObject};

/// An error for a SQL client. Errors of the catalog and the chunk store convert into it, unlike into the error that it
/// wraps.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Error(hypertide_sql::Error);

impl Error {
    /// Returns the error of `statement_timeout`, if this one only says that a node had not responded by that `deadline`.
    pub fn as_statement_timeout(&self, deadline: std::time::Instant) -> Option<Self> {
        (self.state.0 == "57P03" && std::time::Instant::now() >= deadline).then(|| {
            Self::of("57014", "canceling statement due to statement timeout")
                .with_detail(&self.message)
        })
    }

    /// Creates an error with this SQLSTATE.
    pub fn new(state: SqlState, message: impl fmt::Display) -> Self {
        Self(hypertide_sql::Error::new(state, message))
    }

    /// Returns the error without the wrapper, so that its fields can be moved out.
    pub fn into_inner(self) -> hypertide_sql::Error {
        self.0
    }

    /// Creates an error from a literal SQLSTATE code.
    pub fn of(code: &'static str, message: impl fmt::Display) -> Self {
        Self(hypertide_sql::Error::of(code, message))
    }

    /// Error for a valid SQL feature that Hypertide does not support.
    pub fn unsupported(what: impl fmt::Display) -> Self {
        Self(hypertide_sql::Error::unsupported(what))
    }

    /// Error for a table that does not exist.
    pub fn no_relation(name: &str) -> Self {
        Self(hypertide_sql::Error::no_relation(name))
    }

    /// Error for a relation that is not a `table`, `view` or `sequence`, as `kind` demands.
    pub fn wrong_kind(name: &str, kind: &str) -> Self {
        Self::of("42809", format_args!("\"{name}\" is not a {kind}"))
    }

    /// Error for a statement or function that changes something in a read-only transaction.
    pub fn read_only(what: impl fmt::Display) -> Self {
        Self::of("25006", format_args!("cannot execute {what} in a read-only transaction"))
    }

    /// Error for a column that the table does not have.
    pub fn no_column(column: &str, table: &str) -> Self {
        Self(hypertide_sql::Error::no_column(column, table))
    }

    /// Names the key or check that is violated.
    pub fn on_constraint(self, table: &Table, name: &str) -> Self {
        self.on_object(ErrorObject { constraint: Some(name.to_owned()), ..table_object(table) })
    }

    /// Error for a query whose stream of rows has panicked.
    pub fn query_panicked() -> Self {
        Self::of("XX000", "the query ended unexpectedly")
    }

    /// Names the column that allows no NULL.
    pub fn on_column(self, table: &Table, name: &str) -> Self {
        self.on_object(ErrorObject { column: Some(name.to_owned()), ..table_object(table) })
    }

    fn on_object(mut self, object: ErrorObject) -> Self {
        self.object = Some(Box::new(object));
        self
    }

    /// Adds a detail.
    pub fn with_detail(self, detail: impl fmt::Display) -> Self {
        Self(self.0.with_detail(detail))
    }

    /// Adds a hint.
    pub fn with_hint(self, hint: impl fmt::Display) -> Self {
        Self(self.0.with_hint(hint))
    }

    /// Removes a position that refers to another text than the client's statement.
    pub fn without_position(mut self) -> Self {
        self.position = None;
        self
    }

    /// Fills in the position of an undefined column by searching `sql` for its name, if the error has no position
    /// yet.
    pub fn at(self, sql: &str) -> Self {
        // The name may belong to the body of a routine.
        if self.context.is_some() { self } else { Self(self.0.at(sql)) }
    }
}

impl Deref for Error {
    type Target = hypertide_sql::Error;

    fn deref(&self) -> &Self::Target {
        &self.0
    }
}

impl DerefMut for Error {
    fn deref_mut(&mut self) -> &mut Self::Target {
        &mut self.0
    }
}

impl fmt::Display for Error {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

impl std::error::Error for Error {}

impl From<Error> for DataFusionError {
    fn from(error: Error) -> Self {
        error.0.into()
    }
}

impl From<hypertide_sql::Error> for Error {
    fn from(error: hypertide_sql::Error) -> Self {
        Self(error)
    }
}

impl From<DataFusionError> for Error {
    fn from(error: DataFusionError) -> Self {
        Self(error.into())
    }
}

impl From<ArrowError> for Error {
    fn from(error: ArrowError) -> Self {
        Self(error.into())
    }
}

impl From<RpcError> for Error {
    fn from(error: RpcError) -> Self {
        Self(error.into())
    }
}

impl From<hypertide_meta::Error> for Error {
    fn from(error: hypertide_meta::Error) -> Self {
        use hypertide_meta::Error as Meta;
        match error {
            Meta::Rpc(error) => error.into(),
            Meta::Unavailable(_) | Meta::NoMajority => Self::of("57P03", error),
            Meta::Unknown(_) | Meta::Undecided => Self::of("08007", error),
            Meta::Identity(_) | Meta::InUse(_) | Meta::Storage(_) => Self::of("58000", error),
        }
    }
}

impl From<hypertide_storage::Error> for Error {
    fn from(error: hypertide_storage::Error) -> Self {
        RpcError::from(error).into()
    }
}

impl From<Reject> for Error {
    fn from(reject: Reject) -> Self {
        let state = match &reject {
            Reject::UnknownTable(_) => "42P01",
            Reject::UnknownColumn(_) => "42703",
            Reject::UnknownNode(_) => "42704",
            Reject::DisksFull(_) => "53100",
            Reject::TableExists(_) => "42P07",
            Reject::HasDependents { .. } => "2BP01",
            Reject::InvalidSequence(_) => "22023",
            Reject::SequenceEnded(_) => "2200H",
            Reject::SequenceLost(_) => "55000",
            Reject::ColumnExists { .. } => "42701",
            Reject::NoColumn { .. } => "42703",
            Reject::NullValues { .. } => "23502",
            Reject::AlreadyHypertable(_) => "TS110",
            Reject::NotEmpty(_) => "0A000",
            Reject::ChunkClosed(_) => "55000",
            Reject::InvalidDimension(_) => "22023",
            Reject::InvalidSchema(_) => "42P16",
            Reject::KeyWithout(_) => "TS103",
            Reject::UnknownKey(_) => "42704",
            Reject::NoDataNodes(_) => "TS160",
            Reject::ReplicationFactor { .. } => "22023",
            Reject::Fenced(_) => "25P02",
            Reject::TableLocked(_) => "40001",
            Reject::LockLost => "57P01",
            Reject::Uncovered(_) | Reject::StaleSchema(_) | Reject::ChangedConcurrently(_) => {
                "40001"
            }
            Reject::TooFewInSync { .. } => "53000",
            Reject::WriteIdReused(_) => "22023",
            Reject::UnknownChunk(_) => "42P01",
            Reject::StaleEpoch { .. } | Reject::Replica(_) | Reject::Archive(_) => "55000",
            Reject::LastReplica(_) | Reject::InsufficientNodes(_) => "TS160",
            Reject::NotHypertable(_) => "TS001",
            Reject::AlreadyAttached(_) => "TS170",
            Reject::NotAttached(_) => "TS171",
            Reject::NodeHoldsData(_) => "TS172",
            Reject::InvalidMove(_) => "22023",
            Reject::StaleFold(_) => "55P03",
            Reject::Unfolded { .. } => "40001",
            Reject::UnknownJob(_) => "42704",
            Reject::PoliciesOverlap(_) => "22023",
            Reject::PolicyExists(_) => "42710",
            Reject::Compression(_) | Reject::NotSupported(_) => "0A000",
            Reject::Identity(_) | Reject::Overlap(_) => "XX000",
            Reject::UnknownDatabase(_) => "3D000",
            Reject::DatabaseExists(_) => "42P04",
            Reject::DatabaseDropped | Reject::TempSchemaLost => "57P01",
            Reject::UnknownSchema(_) => "3F000",
            Reject::TypeExists(_) => "42710",
            Reject::TypeChanged(_) | Reject::RoutineChanged(_) => "40001",
            Reject::RoutineExists(_) => "42723",
            Reject::SchemaExists(_) => "42P06",
            Reject::UnknownRole(_) => "42704",
            Reject::RoleExists(_) => "42710",
            Reject::ReservedRole(_) => "42939",
            Reject::InvalidRole(_) => "22023",
            Reject::RoleInUse { .. } | Reject::RoleInGrants { .. } => "2BP01",
            Reject::DependentPrivileges => "2BP01",
            Reject::PermissionDenied(_) => "42501",
            Reject::InvalidGrant(_) => "0LP01",
            Reject::DroppedConcurrently(_) => "40001",
            Reject::RequiredRole(_) => "0A000",
            Reject::ConstraintExists { .. } | Reject::TriggerExists(..) => "42710",
            Reject::TruncatesParent { .. } => "0A000",
            Reject::KeysRemoved(_) => "40001",
            Reject::Token(_) => "28000",
        };
        explained(Self::of(state, &reject), &reject)
    }
}

/// Adds the detail, the hint and the cause that some refusals have.
fn explained(error: Error, reject: &Reject) -> Error {
    match reject {
        Reject::NotEmpty(_) => {
            Error(hypertide_sql::Error { cause: Some(ErrorCause::TableNotEmpty), ..error.0 })
        }
        Reject::ReplicationFactor { nodes, factor, .. } => error
            .with_detail(format_args!(
                "The hypertable has {nodes} data nodes attached, while the replication factor is {factor}."
            ))
            .with_hint("Decrease the replication factor or attach more data nodes to the hypertable."),
        Reject::HasDependents { object, dependents } => {
            let lines = dependents.iter().map(|dependent| format!("{dependent} depends on {object}"));
            error
                .with_detail(lines.collect::<Vec<_>>().join("\n"))
                .with_hint("Use DROP ... CASCADE to drop the dependent objects too.")
        }
        Reject::NullValues { table, column } => error.on_object(ErrorObject {
            table: table.clone(),
            column: Some(column.clone()),
            ..ErrorObject::default()
        }),
        Reject::TruncatesParent { child, parent } => error
            .with_detail(format_args!("Table \"{child}\" references \"{parent}\"."))
            .with_hint(format_args!("Truncate table \"{child}\" at the same time, or use TRUNCATE ... CASCADE.")),
        Reject::SequenceLost(_) => error.with_hint("Call setval with the greatest value that is in use."),
        _ => error,
    }
}

fn table_object(table: &Table) -> ErrorObject {
    ErrorObject {
        schema: Some(table.schema.clone()),
        table: table.name.clone(),
        ..ErrorObject::default()
    }
}
