//! The options that select a cluster, and their precedence over environment variables.

use std::path::PathBuf;

use clap::{Arg, ArgMatches, Args, Command, FromArgMatches, error::ErrorKind, parser::ValueSource};

use super::Target;
use crate::login::{
    LoginArgs,
    url::{ConnectionUrl, RPC_PORT, is_url, with_port},
};

/// Arguments that can name a cluster. The last three belong to single commands, whose fields must follow the
/// [`Target`]: clap takes the values of earlier fields out of the matches.
const SELECTORS: [&str; 6] = ["url", "dir", "access", "server", "pg", "flight"];

/// Options that select a cluster.
#[derive(Clone, Default, clap::Args)]
struct TargetArgs {
    /// Directory of a local cluster, of `hypertide dev` or of an access node.
    #[arg(long, env = "HYPERTIDE_DIR")]
    dir: Option<PathBuf>,
    /// Internal gRPC addresses of access nodes, comma-separated [default: the default ports on this machine].
    #[arg(long, env = "HYPERTIDE_ACCESS", value_name = "ADDR,...", value_delimiter = ',')]
    access: Vec<String>,
    #[command(flatten)]
    login: LoginArgs,
}

impl FromArgMatches for Target {
    /// Each option may also come from the environment, where it could name another cluster than the option that the
    /// user typed. A typed option therefore hides the variables of the other ones.
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let TargetArgs { dir, access, login } = TargetArgs::from_arg_matches(matches)?;
        let typed = |name: &str| is_typed(matches, name);
        let mut target = Self { login_args: login, ..Self::default() };
        if typed("dir") && !typed("certs") {
            target.login_args.certs = None;
        }
        let mut given: Vec<&str> =
            SELECTORS.into_iter().filter(|name| is_set(matches, name)).collect();
        let has_typed = given.iter().any(|name| typed(name));
        given.retain(|name| typed(name) || !has_typed);
        target.hides_flight = !typed("flight") && typed("pg");
        let Some((source, text)) =
            given.iter().find_map(|name| Some((*name, url_in(matches, name)?)))
        else {
            target.dir = dir.filter(|_| typed("dir") || !typed("access"));
            if (typed("access") || !typed("dir")) && url_in(matches, "access").is_none() {
                target.access = access.iter().map(|address| with_port(address, RPC_PORT)).collect();
            }
            if !typed("dir") && target.dir.is_some() && !target.access.is_empty() {
                target.rivals = Some(["dir", "access"]);
            }
            return Ok(target);
        };
        // Beside a URL, a typed directory holds certificates, and a typed Flight address saves the search for it.
        let complements = |name: &str| has_typed && matches!(name, "dir" | "flight");
        match given.into_iter().find(|name| *name != source && !complements(name)) {
            Some(other) if has_typed => {
                return Err(invalid(format!(
                    "a URL and the argument \"{other}\" may name two clusters"
                )));
            }
            other => target.rivals = other.map(|other| [source, other]),
        }
        let url = ConnectionUrl::parse(&text).map_err(|error| invalid(format!("{error:#}")))?;
        if url.role.is_some() && !typed("role") {
            target.login_args.role = None;
        }
        target.login_args.url = Some(url);
        target.dir = dir.filter(|_| typed("dir") || !has_typed);
        target.hides_flight = !typed("flight");
        Ok(target)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        *self = Self::from_arg_matches(matches)?;
        Ok(())
    }
}

impl Args for Target {
    fn augment_args(command: Command) -> Command {
        // The URL of `bench query` may name any PostgreSQL server.
        let has_own = command.get_arguments().any(|argument| argument.get_id() == "url");
        let url = Arg::new("url")
            .long("url")
            .value_name("URL")
            .env("HYPERTIDE_URL")
            .hide_env_values(true);
        let url =
            url.help("Connection URL as for psql, such as postgresql://app@db1,db2:5440/hypertide");
        TargetArgs::augment_args(command.args((!has_own).then_some(url)))
    }

    fn augment_args_for_update(command: Command) -> Command {
        Self::augment_args(command)
    }
}

fn is_set(matches: &ArgMatches, name: &str) -> bool {
    matches.ids().any(|id| id == name)
}

fn is_typed(matches: &ArgMatches, name: &str) -> bool {
    is_set(matches, name) && matches.value_source(name) == Some(ValueSource::CommandLine)
}

/// Returns the URL that an argument has in place of an address.
fn url_in(matches: &ArgMatches, name: &str) -> Option<String> {
    let parts: Vec<_> = matches.get_raw(name)?.map(|part| part.to_string_lossy()).collect();
    Some(parts.join(",")).filter(|text| matches!(name, "url" | "server") || is_url(text))
}

fn invalid(message: String) -> clap::Error {
    clap::Error::raw(ErrorKind::ValueValidation, message + "\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses a command line while the environment names a cluster by all variables.
    fn parse(typed: &[&str]) -> Result<Target, clap::Error> {
        // Default values stand for the environment, which a test must not change.
        let command = Target::augment_args(Command::new("hypertide"))
            .mut_arg("url", |url| url.default_value("postgres://far"))
            .mut_arg("dir", |dir| dir.default_value("here"))
            .mut_arg("access", |access| access.default_value("there:1"))
            .mut_arg("certs", |certs| certs.default_value("there"));
        Target::from_arg_matches(&command.try_get_matches_from([&["hypertide"], typed].concat())?)
    }

    #[test]
    fn a_typed_option_hides_the_variables_of_the_others() {
        let by_dir = parse(&["--dir", "d"]).unwrap();
        assert!(by_dir.url().is_none() && by_dir.access.is_empty());
        assert_eq!((by_dir.dir, by_dir.login_args.certs), (Some("d".into()), None));
        let by_access = parse(&["--access", "a:1,b"]).unwrap();
        assert_eq!(by_access.access, ["a:1", "b:5460"]);
        assert_eq!((by_access.dir, by_access.login_args.certs), (None, Some("there".into())));
        for option in ["--url", "--access"] {
            let by_url = parse(&[option, "postgres://a,b"]).unwrap();
            assert_eq!(by_url.url().unwrap().addresses, ["a:5440", "b:5440"]);
            assert!(by_url.dir.is_none() && by_url.access.is_empty());
        }
    }

    #[test]
    fn two_clusters_are_refused() {
        let error = parse(&[]).unwrap().login().unwrap_err();
        assert!(error.to_string().contains("HYPERTIDE_URL and HYPERTIDE_DIR"), "{error}");
        assert!(parse(&["--url", "postgres://a", "--access", "b"]).is_err());
    }
}
