//! The first page of `--help`: an example, and the commands in groups.

use clap::Command;

const EXAMPLE: &str =
    "  hypertide dev                                      # a whole cluster in one process
  hypertide load --create --table weather data.csv   # in a second terminal
  hypertide sql";

/// Headings with their commands. All others come last.
const GROUPS: [(&str, &[&str]); 3] = [
    ("Commands for data", &["sql", "load", "import", "export", "backup"]),
    ("Commands that run nodes", &["dev", "cluster", "access", "data"]),
    (
        "Commands for operators",
        &["init", "token", "cert", "node", "chunk", "rebalance", "archive", "catalog"],
    ),
];

/// Replaces the one list of subcommands, since clap knows no groups of them.
pub(crate) fn with_groups(command: Command) -> Command {
    let bold = *command.get_styles().get_header();
    let line = |verb: &Command| {
        let about = verb.get_about().map(ToString::to_string).unwrap_or_default();
        format!("  {:<12} {about}\n", verb.get_name())
    };
    let mut page = format!(
        "{{about}}\n\n{{usage-heading}} {{usage}}\n\n{bold}First steps:{bold:#}\n{EXAMPLE}\n"
    );
    for (heading, names) in GROUPS {
        page += &format!("\n{bold}{heading}:{bold:#}\n");
        page.extend(names.iter().filter_map(|name| command.find_subcommand(name)).map(line));
    }
    let is_grouped =
        |verb: &Command| GROUPS.iter().any(|(_, names)| names.contains(&verb.get_name()));
    page += &format!("\n{bold}Commands for other tasks:{bold:#}\n");
    page.extend(
        command.get_subcommands().filter(|verb| !is_grouped(verb) && !verb.is_hide_set()).map(line),
    );
    page += &line(&Command::new("help").about("Print this page, or the help of a command"));
    command.help_template(format!("{page}\n{bold}Options:{bold:#}\n{{options}}"))
}
