//! Log output to standard error; each line starts with the name of the node.

use std::fmt;

use hypertide_client::output::escape_to_one_line;
use tracing::{Event, Subscriber};
use tracing_subscriber::{
    EnvFilter,
    fmt::{
        FmtContext, FormatEvent, FormatFields,
        format::{Format, Full, Writer},
    },
    registry::LookupSpan,
};

/// Default log filter of servers.
///
/// openraft is off because it warns about ordinary events, such as a peer that cannot be reached. The node itself logs
/// the errors that stop it.
const SERVER_FILTER: &str = "info,openraft=off,h2=warn,tonic=warn";
/// Default log filter of client commands, which report on the terminal.
const CLIENT_FILTER: &str = "error";
const FORMAT_VARIABLE: &str = "HYPERTIDE_LOG_FORMAT";

/// Sends the log to standard error, filtered by `HYPERTIDE_LOG` or `RUST_LOG`.
pub(crate) fn install(name: Option<String>) -> anyhow::Result<()> {
    let default = if name.is_some() { SERVER_FILTER } else { CLIENT_FILTER };
    let wanted = std::env::var("HYPERTIDE_LOG").or_else(|_| std::env::var("RUST_LOG"));
    let filter = wanted
        .ok()
        .and_then(|wanted| EnvFilter::try_new(wanted).ok())
        .unwrap_or_else(|| EnvFilter::new(default));
    let log = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(false);
    let name = name.unwrap_or_default();
    match std::env::var_os(FORMAT_VARIABLE).unwrap_or_default().to_str() {
        Some("json") => log.event_format(JsonLines(name)).init(),
        Some("text" | "") => log.event_format(Named { name, format: Format::default() }).init(),
        _ => anyhow::bail!("{FORMAT_VARIABLE} must be text or json"),
    }
    Ok(())
}

/// An object for each event, with the name of the node as its first member.
struct JsonLines(String);

impl<S, N> FormatEvent<S, N> for JsonLines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> std::fmt::Result {
        let mut line = String::new();
        let format = Format::default()
            .json()
            .flatten_event(true)
            .with_current_span(false)
            .with_span_list(false);
        format.format_event(context, Writer::new(&mut line), event)?;
        write!(
            writer,
            "{{\"process\":{},{}",
            serde_json::json!(self.0),
            line.strip_prefix('{').ok_or(std::fmt::Error)?
        )
    }
}

/// The standard log line with the name of the node in front. No text of a client can end the line or steer a terminal.
struct Named {
    name: String,
    format: Format<Full>,
}

impl<S, N> FormatEvent<S, N> for Named
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        context: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        let mut line = self.name.clone();
        if !line.is_empty() {
            line.push(' ');
        }
        self.format.format_event(context, Writer::new(&mut line), event)?;
        writeln!(writer, "{}", escape_to_one_line(line.trim_end_matches('\n')))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_event_is_one_json_object() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let log = tracing_subscriber::fmt()
            .with_writer(file.reopen().unwrap())
            .event_format(JsonLines("a\"1".to_owned()));
        tracing::subscriber::with_default(log.finish(), || tracing::info!(pid = 7, "one\ntwo"));
        let line: serde_json::Value = serde_json::from_reader(file.reopen().unwrap()).unwrap();
        assert_eq!(
            ["process", "message", "pid"].map(|key| line[key].to_string()),
            [r#""a\"1""#, r#""one\ntwo""#, "7"]
        );
    }

    #[test]
    fn an_event_is_one_line_without_control_characters() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let lines = Named { name: "d\r".to_owned(), format: Format::default() };
        let log = tracing_subscriber::fmt().with_writer(file.reopen().unwrap()).with_ansi(false);
        tracing::subscriber::with_default(log.event_format(lines).finish(), || {
            tracing::info!(table = %"t\x1b[31m\u{9b}", "one\nERROR two\r");
        });
        let text = std::fs::read_to_string(file.path()).unwrap();
        assert!(!text.strip_suffix('\n').unwrap().contains(char::is_control), "{text:?}");
    }
}
