//! The release of this program.

use std::sync::LazyLock;

use hypertide_proto::version::ClusterVersion;

/// Its number, its commit and the newest cluster version that it supports.
pub(crate) static RELEASE: LazyLock<String> = LazyLock::new(|| {
    let number = env!("CARGO_PKG_VERSION");
    format!(
        "{number} (commit {}, cluster version {})",
        env!("HYPERTIDE_COMMIT"),
        ClusterVersion::CURRENT
    )
});
