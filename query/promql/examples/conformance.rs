//! Runs the `.test` files of a folder, such as Prometheus' `promql/promqltest/testdata`.
//!
//! ```text
//! cargo run -p hypertide-promql --example conformance -- FOLDER
//! ```
#![expect(clippy::print_stdout, reason = "the report is the output")]

#[path = "../tests/it"]
mod tests {
    pub(crate) mod runner;
}

use std::{env, error::Error, fs};

fn main() -> Result<(), Box<dyn Error>> {
    let folder = env::args().nth(1).ok_or("name the folder with the .test files")?;
    let mut report = tests::runner::ScriptReport::default();
    let mut files = fs::read_dir(folder)?.collect::<Result<Vec<_>, _>>()?;
    files.retain(|file| file.path().extension().is_some_and(|extension| extension == "test"));
    files.sort_by_key(fs::DirEntry::path);
    for file in files {
        report.run(&file.file_name().to_string_lossy(), &fs::read_to_string(file.path())?);
    }
    report.failures.iter().for_each(|failure| println!("{failure}"));
    report.refusals.iter().for_each(|(message, count)| println!("{count:5}  {message}"));
    println!(
        "{} passed ({} with pushed programs), {} refused by name, {} differ by experimental start timestamps, {} failed",
        report.passed,
        report.pushed,
        report.refusals.values().sum::<usize>(),
        report.need_start_times,
        report.failures.len()
    );
    if report.passed > 0 && report.failures.is_empty() {
        Ok(())
    } else {
        Err("not all passed".into())
    }
}
