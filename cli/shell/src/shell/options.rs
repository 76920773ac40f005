//! `\pset`, and the commands that abbreviate it.

use anyhow::bail;

use super::{Shell, arguments::to_switch};
use crate::print::Layout;

impl Shell {
    /// Sets an option of the output. Without a value, it changes a switch.
    pub(super) fn set_option(&mut self, name: &str, value: Option<&str>) -> anyhow::Result<()> {
        let switch = |label: &str, state: &mut bool| {
            *state = to_switch(value, *state)?;
            anyhow::Ok(format!("{label} is {}.", if *state { "on" } else { "off" }))
        };
        let message = match (name, value) {
            ("x" | "expanded", Some("auto")) => {
                self.options.is_expanded = None;
                "Expanded display is used automatically.".to_owned()
            }
            ("x" | "expanded", _) => {
                switch("Expanded display", self.options.is_expanded.get_or_insert(true))?
            }
            ("t" | "tuples_only", _) => switch("Tuples only", &mut self.options.tuples_only)?,
            ("pager", _) => switch("Pager usage", &mut self.uses_pager)?,
            ("timing", _) => switch("Timing", &mut self.shows_time)?,
            ("null", Some(text)) => {
                text.clone_into(&mut self.options.null);
                format!("Null display is \"{text}\".")
            }
            ("format", Some(format)) => {
                self.options.layout = match format {
                    "aligned" => Layout::Aligned,
                    "unaligned" => Layout::Unaligned,
                    "csv" => Layout::Csv,
                    _ => bail!("the formats are aligned, unaligned and csv"),
                };
                format!("Output format is {format}.")
            }
            _ => bail!("\\pset takes expanded, format NAME, null TEXT, pager or tuples_only"),
        };
        self.confirm(&message);
        Ok(())
    }
}
