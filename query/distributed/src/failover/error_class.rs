//! Classifies errors of data nodes: whether another replica may succeed, and how to report the error to the client.

use arrow::error::ArrowError;
use datafusion::error::DataFusionError;
use hypertide_proto::error::{Code, RpcError};
use hypertide_runtime::Error;

/// Makes an error of its message.
type FromMessage = fn(String) -> ArrowError;

/// Beginnings of the texts of arrow's errors.
const ARROW_ERRORS: [(&str, FromMessage); 6] = [
    ("Divide by zero error", |_| ArrowError::DivideByZero),
    ("Arithmetic overflow: ", ArrowError::ArithmeticOverflow),
    ("Cast error: ", ArrowError::CastError),
    ("Parser error: ", ArrowError::ParseError),
    ("Compute error: ", ArrowError::ComputeError),
    ("Invalid argument error: ", ArrowError::InvalidArgumentError),
];

/// Beginning of the text of DataFusion's error for a missing feature.
const NOT_IMPLEMENTED: &str = "This feature is not implemented: ";

/// Beginning of the text of an error with a SQLSTATE; the state, the message, the detail and the hint follow.
const SQL_ERROR: &str = "SQLSTATE ";
const DETAIL: &str = "\nDETAIL: ";
const HINT: &str = "\nHINT: ";
/// SQLSTATEs by which PostgreSQL's functions refuse values. Such errors occur on every node.
const STATES: [&str; 47] = [
    "0A000", "21000", "22001", "22003", "22004", "22007", "22008", "22009", "2200C", "22011",
    "22012", "22013", "22014", "22015", "22016", "2201B", "2201E", "2201F", "2201G", "2201W",
    "2201X", "22021", "22023", "22025", "2202E", "2202G", "2202H", "22033", "22036", "22038",
    "22039", "2203A", "2203B", "2203C", "22P02", "22P03", "22P05", "23502", "23514", "42601",
    "42622", "42704", "42725", "42804", "42883", "54000", "54001",
];

/// Returns true if another replica may succeed where this node failed with `error`.
///
/// This includes internal errors: they may be limited to one node, and a broken connection is reported as one as
/// well. Errors of the statement itself would occur on every node.
pub(crate) fn other_node_may_do(error: &RpcError) -> bool {
    match error.code {
        Code::Unavailable
        | Code::Damaged
        | Code::Internal
        | Code::WrongNode
        | Code::NotFound
        | Code::Stale
        // Each replica keeps its own history of removed rows.
        | Code::SnapshotTooOld
        | Code::Overloaded
        | Code::DiskFull
        | Code::Denied
        | Code::Version => true,
        Code::Cancelled
        | Code::DeadlineExceeded
        | Code::Invalid
        | Code::NotLeader
        | Code::Reserved
        | Code::Contended
        | Code::TooLarge => false,
    }
}

/// Returns true if the statement may succeed at a fresh snapshot, because data of its snapshot was removed or
/// rewritten.
pub fn fresh_snapshot_may_do(error: &DataFusionError) -> bool {
    matches!(rpc_error(error).code, Code::SnapshotTooOld | Code::Stale)
}

/// Converts an error of a data node for the client. An error of the statement reads as if it had run locally; an
/// error of the node names the node.
pub(crate) fn sql_error(node: &str, error: RpcError) -> DataFusionError {
    if error.code == Code::Invalid {
        if let Some(message) = error.message.strip_prefix("Execution error: ") {
            return DataFusionError::Execution(message.to_owned());
        }
        if let Some(error) = read_sql_error(&error.message) {
            return error.into();
        }
        if let Some(what) = error.message.strip_prefix(NOT_IMPLEMENTED) {
            return DataFusionError::NotImplemented(what.to_owned());
        }
        let arrow = error.message.strip_prefix("Arrow error: ").and_then(|text| {
            let known = ARROW_ERRORS.iter();
            known
                .filter_map(|(begin, make)| Some(make(text.strip_prefix(begin)?.to_owned())))
                .next()
        });
        return match arrow {
            Some(arrow) => DataFusionError::ArrowError(Box::new(arrow), None),
            None => DataFusionError::External(Box::new(error)),
        };
    }
    let message = format!("[{node}]: {}", error.message);
    DataFusionError::External(Box::new(RpcError { message, ..error }))
}

/// Converts an error to the form in which a data node reports it.
pub fn rpc_error(error: &DataFusionError) -> RpcError {
    match error.find_root() {
        DataFusionError::External(inner) => {
            let sql_error = inner.downcast_ref().and_then(write_sql_error);
            match (sql_error, inner.downcast_ref::<RpcError>()) {
                (Some(text), _) => RpcError::new(Code::Invalid, text),
                (None, Some(error)) => error.clone(),
                (None, None) => RpcError::new(Code::Internal, inner),
            }
        }
        DataFusionError::ResourcesExhausted(message) => RpcError::new(Code::Overloaded, message),
        root @ (DataFusionError::ArrowError(..)
        | DataFusionError::Execution(_)
        | DataFusionError::NotImplemented(_)) => {
            RpcError::new(Code::Invalid, root.strip_backtrace())
        }
        root => RpcError::new(Code::Internal, root.strip_backtrace()),
    }
}

/// Writes an error of a function with its SQLSTATE; `None` for other errors.
fn write_sql_error(error: &hypertide_sql::Error) -> Option<String> {
    let state = STATES.iter().find(|known| **known == error.state.0)?;
    let part = |name: &str, text: &Option<String>| match text {
        Some(text) => format!("{name}{text}"),
        None => String::new(),
    };
    let (detail, hint) = (part(DETAIL, &error.detail), part(HINT, &error.hint));
    Some(format!("{SQL_ERROR}{state}: {}{detail}{hint}", error.message))
}

/// Reads an error that [`write_sql_error`] wrote.
fn read_sql_error(text: &str) -> Option<Error> {
    let (state, text) = text.strip_prefix(SQL_ERROR)?.split_once(": ")?;
    let state = STATES.iter().find(|known| **known == state)?;
    let (text, hint) =
        text.split_once(HINT).map_or((text, None), |(text, hint)| (text, Some(hint)));
    let (text, detail) =
        text.split_once(DETAIL).map_or((text, None), |(text, detail)| (text, Some(detail)));
    let error = Error::of(state, text);
    let error = detail.into_iter().fold(error, |error, detail| error.with_detail(detail));
    Some(hint.into_iter().fold(error, |error, hint| error.with_hint(hint)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_functions_keep_their_sqlstate() {
        let error = Error::of("22P02", "invalid input syntax for type json")
            .with_detail("The input string ended unexpectedly.");
        for error in [error.clone(), error.with_hint("Add a brace."), Error::of("22012", "zero")] {
            let sent = rpc_error(&error.clone().into());
            assert_eq!(sent.code, Code::Invalid);
            assert_eq!(Error::from(sql_error("d1", sent)), error);
        }
    }

    #[test]
    fn errors_of_a_statement_read_as_if_it_ran_here() {
        let arrow = |error| DataFusionError::ArrowError(Box::new(error), None);
        for (here, state) in [
            (arrow(ArrowError::DivideByZero), "22012"),
            (
                arrow(ArrowError::CastError(
                    "Cannot cast string 'c' to value of Int64 type".into(),
                )),
                "22P02",
            ),
            (arrow(ArrowError::ArithmeticOverflow("9 + 9".into())), "22003"),
            (DataFusionError::Execution("integer out of range".into()), "22003"),
            (DataFusionError::NotImplemented("sums of sums".into()), "0A000"),
        ] {
            let sent = rpc_error(&here);
            assert_eq!(sent.code, Code::Invalid);
            assert!(!other_node_may_do(&sent));
            let reported = sql_error("d1", sent);
            assert_eq!(reported.to_string(), here.to_string());
            assert_eq!(Error::from(reported).state.0, state);
        }
    }

    #[test]
    fn errors_of_a_node_name_it() {
        let damaged = RpcError::new(Code::Damaged, "chunk c1: bad checksum");
        assert!(other_node_may_do(&damaged));
        let carried = DataFusionError::External(Box::new(damaged.clone()));
        assert_eq!(rpc_error(&carried), damaged);
        let reported = sql_error("d2", damaged);
        assert!(!fresh_snapshot_may_do(&reported));
        let reported = reported.to_string();
        assert!(reported.contains("[d2]: chunk c1: bad checksum"), "{reported}");
    }

    #[test]
    fn an_old_snapshot_is_told_from_all_else() {
        for code in [Code::SnapshotTooOld, Code::Stale] {
            let told = RpcError::new(code, "chunk c1 was removed");
            assert!(other_node_may_do(&told));
            let reported = sql_error("d2", told);
            assert!(fresh_snapshot_may_do(&reported));
            let carried = DataFusionError::ArrowError(
                Box::new(ArrowError::ExternalError(Box::new(reported))),
                None,
            );
            assert!(fresh_snapshot_may_do(&carried), "{carried}");
        }
    }
}
