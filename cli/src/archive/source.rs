//! `archive ls` and `archive verify`, and the options that name an archive without its cluster.

use std::path::PathBuf;

use anyhow::ensure;
use chrono::{DateTime, SecondsFormat};
use hypertide_archive::{Location, Store};
use hypertide_client::format::{Format, Listing, count};
use hypertide_meta::{ArchiveReader, catalog::Moment};
use hypertide_storage::LineTip;
use indicatif::{HumanBytes, ProgressBar, ProgressStyle};
use serde_json::json;

/// An archive to read.
#[derive(Debug, clap::Args)]
pub(crate) struct Source {
    /// The archive: a folder, or s3://bucket/prefix.
    #[arg(long, value_name = "DIR_OR_URL")]
    pub(super) from: Location,
    /// File with the endpoint, key and secret of S3.
    #[arg(long, env = "HYPERTIDE_ARCHIVE_CREDENTIALS", value_name = "FILE")]
    pub(super) credentials: Option<PathBuf>,
}

impl Source {
    pub(super) fn open(&self) -> anyhow::Result<ArchiveReader> {
        Ok(ArchiveReader::open(Store::open(&self.from, self.credentials.as_deref())?)?)
    }

    pub(super) fn list(&self, format: Format) -> anyhow::Result<()> {
        let reader = self.open()?;
        let mut events = Vec::new();
        for [first, last] in &reader.timeline.ranges {
            let end =
                if Some(*last) == reader.timeline.newest() { "restorable to" } else { "gap after" };
            events.extend([(*first, "restorable from", None, None), (*last, end, None, None)]);
        }
        for drop in reader.find_drops()? {
            events.push((
                drop.at,
                drop.chunks.map_or("table dropped", |_| "chunks dropped"),
                Some(drop.table),
                drop.chunks,
            ));
        }
        events.sort_by_key(|(at, ..)| *at);
        let mut listing = Listing::new(&["time", "index", "event", "table", "chunks"]);
        for (at, event, table, chunks) in events {
            listing.push(vec![
                json!(format_time(at)),
                json!(at.index),
                json!(event),
                json!(table),
                json!(chunks),
            ]);
        }
        listing.print(format)
    }

    pub(super) fn verify(&self) -> anyhow::Result<()> {
        let reader = self.open()?;
        let catalog = reader.newest()?.catalog;
        let mut faults = Vec::from_iter(reader.find_drops().err().map(|error| error.to_string()));
        let bar = byte_bar(catalog.lines().map(|line| line.bytes).sum());
        for line in catalog.lines() {
            let chunk = line.end.chunk;
            let name =
                catalog.chunk(chunk).map_or_else(|| chunk.to_string(), |own| own.name.clone());
            match (LineTip { chunk, line: line.id, tip: line.tip }).verify(&reader.store) {
                Ok(end) if end == (line.end.csn, line.end.chain) => {}
                Ok(_) => faults
                    .push(format!("chunk {name}: its commits differ from those of the catalog")),
                Err(error) => faults.push(format!("chunk {name}: {error}")),
            }
            bar.inc(line.bytes);
        }
        bar.finish_and_clear();
        faults.iter().for_each(|fault| say!("{fault}"));
        let has_expired = !faults.is_empty()
            && self.open()?.timeline.checkpoints.first() != reader.timeline.checkpoints.first();
        ensure!(!has_expired, "objects have expired meanwhile; verify again");
        ensure!(faults.is_empty(), "the archive has {}", count(faults.len() as u64, "fault"));
        say!("the archive is intact: its log, and {} of rows", HumanBytes(bar.position()));
        Ok(())
    }
}

pub(super) fn byte_bar(bytes: u64) -> ProgressBar {
    let style = ProgressStyle::with_template("{wide_bar} {bytes}/{total_bytes}, {eta} left")
        .expect("the template is valid");
    ProgressBar::new(bytes).with_style(style)
}

pub(super) fn format_time(moment: Moment) -> String {
    let time = DateTime::from_timestamp_millis(moment.time_ms.cast_signed());
    time.map_or_else(
        || moment.time_ms.to_string(),
        |time| time.to_rfc3339_opts(SecondsFormat::Millis, true),
    )
}
