//! Passes the commit of the checkout to the program, as `HYPERTIDE_COMMIT`.

use std::{path::Path, process::Command};

fn main() {
    // Sources without their own history may lie within another repository.
    let commit = Path::new("../.git").exists().then(|| git(&["rev-parse", "--short=8", "HEAD"]));
    println!(
        "cargo:rustc-env=HYPERTIDE_COMMIT={}",
        commit.flatten().as_deref().unwrap_or("unknown")
    );
    println!("cargo:rerun-if-changed=build.rs");
    for file in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", file]);
        if let Some(path) = path.filter(|path| Path::new(path).exists()) {
            println!("cargo:rerun-if-changed={path}");
        }
    }
}

/// Returns the output of git; `None` if it is missing or fails.
fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
