//! `hypertide completions` and `hypertide man`: describe the command line to shells and to `man`.

use std::{fs, path::Path};

use anyhow::Context as _;
use clap::Command;
use clap_complete::Shell;
use hypertide_client::output;

/// Prints the script that completes the subcommands and options in a shell.
pub(crate) fn print_completions(mut command: Command, shell: Shell) -> anyhow::Result<()> {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut command, "hypertide", &mut script);
    output::line(str::from_utf8(&script)?.trim_end());
    Ok(())
}

/// Writes a page for the command and for each subcommand.
pub(crate) fn write_man_pages(command: Command, dir: &Path) -> anyhow::Result<()> {
    fs::create_dir_all(dir)
        .and_then(|()| clap_mangen::generate_to(command, dir))
        .with_context(|| format!("write manual pages to {}", dir.display()))
}
