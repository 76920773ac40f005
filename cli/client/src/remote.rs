//! The options by which a command reaches the cluster over Flight SQL.

use crate::{flight::Client, locate::Target};

/// Options of subcommands that run SQL statements on the cluster.
#[derive(Clone, Debug, clap::Args)]
pub struct Remote {
    #[command(flatten)]
    pub target: Target,
    /// Flight SQL address of an access node [default: that of the cluster that --dir or --access selects].
    #[arg(long, env = "HYPERTIDE_FLIGHT", value_name = "ADDR")]
    pub(crate) flight: Option<String>,
}

impl Remote {
    /// Connects to the access node.
    pub async fn connect(&self) -> anyhow::Result<Client> {
        Client::connect(&self.target.flight(self.flight.clone()).await?).await
    }
}
