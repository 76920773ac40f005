//! Converts errors to gRPC: a status code for generic clients, and the SQLSTATE in the metadata.

use hypertide_proto::error::shorten_for_status;
use hypertide_runtime::{Error, metrics};
use tonic::{Code, Status, metadata::MetadataValue};

/// Metadata key of the SQLSTATE.
const SQLSTATE_KEY: &str = "x-sqlstate";

/// Converts the error of a call to a gRPC status, and counts it as a failed statement.
pub(super) fn status(error: Error) -> Status {
    metrics::statement_failed(&error);
    uncounted_status(error)
}

/// Converts an error to a gRPC status.
pub(super) fn uncounted_status(error: Error) -> Status {
    let error = error.into_inner();
    let sqlstate = error.state.0;
    let mut message = error.message;
    for (name, text) in [("DETAIL", error.detail), ("HINT", error.hint), ("CONTEXT", error.context)]
    {
        if let Some(text) = text {
            message = format!("{message}\n{name}: {text}");
        }
    }
    let message = shorten_for_status(format!("{message} (SQLSTATE {sqlstate})"));
    let mut status = Status::new(code(sqlstate), message);
    status.metadata_mut().insert(SQLSTATE_KEY, MetadataValue::from_static(sqlstate));
    status
}

fn code(sqlstate: &str) -> Code {
    match sqlstate {
        "42P01" | "42703" | "42883" | "42704" | "3D000" | "3F000" | "26000" => Code::NotFound,
        "42P07" | "42P06" | "42710" | "42701" | "23505" => Code::AlreadyExists,
        "57014" => Code::Cancelled,
        "57P01" | "57P02" | "57P03" => Code::Unavailable,
        "0A000" => Code::Unimplemented,
        "42501" => Code::PermissionDenied,
        "XX001" => Code::DataLoss,
        // Unlike the rest of their class, these two fail again if the client retries.
        "08P01" => Code::InvalidArgument,
        "08003" => Code::FailedPrecondition,
        "08007" => Code::Unknown,
        _ => match sqlstate.get(..2) {
            Some("08") => Code::Unavailable,
            Some("22" | "42" | "21") => Code::InvalidArgument,
            Some("23" | "25" | "55") => Code::FailedPrecondition,
            Some("28") => Code::Unauthenticated,
            Some("40") => Code::Aborted,
            Some("53" | "54") => Code::ResourceExhausted,
            _ => Code::Internal,
        },
    }
}

#[cfg(test)]
mod tests {
    use hypertide_runtime::SqlState;

    use super::*;

    #[test]
    fn a_status_keeps_what_the_error_says() {
        let mut error = Error::new(SqlState("42P01"), "relation \"x\" does not exist");
        error.hint = Some("Make it.".to_owned());
        let status = status(error);
        assert_eq!(status.code(), Code::NotFound);
        assert_eq!(
            status.message(),
            "relation \"x\" does not exist\nHINT: Make it. (SQLSTATE 42P01)"
        );
        assert_eq!(status.metadata().get(SQLSTATE_KEY).unwrap(), "42P01");
    }

    #[test]
    fn classes_have_codes() {
        for (sqlstate, expected) in [
            ("22P02", Code::InvalidArgument),
            ("53300", Code::ResourceExhausted),
            ("23502", Code::FailedPrecondition),
            ("08P01", Code::InvalidArgument),
            ("08003", Code::FailedPrecondition),
            ("08006", Code::Unavailable),
            ("XX000", Code::Internal),
        ] {
            assert_eq!(code(sqlstate), expected, "{sqlstate}");
        }
    }
}
