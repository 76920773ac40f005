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

/// Sends the log to standard error, filtered by `HYPERTIDE_LOG` or `RUST_LOG`.
pub(crate) fn install(name: Option<String>) {
    let default = if name.is_some() { SERVER_FILTER } else { CLIENT_FILTER };
    let wanted = std::env::var("HYPERTIDE_LOG").or_else(|_| std::env::var("RUST_LOG"));
    let filter = wanted
        .ok()
        .and_then(|wanted| EnvFilter::try_new(wanted).ok())
        .unwrap_or_else(|| EnvFilter::new(default));
    let lines = Named { name: name.unwrap_or_default(), format: Format::default() };
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .event_format(lines)
        .init();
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
