//! Compressed files and archives.

use std::io::{self, Read};

use anyhow::{Context, bail};

use super::source::{ByteReader, Source};

/// The window of `zstd --long=31`, which is the largest.
const ZSTD_WINDOW_LOG_MAX: u32 = 31;

/// Compression of a whole file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub(crate) enum Compression {
    None,
    Gzip,
    Zstd,
    Bzip2,
    Xz,
    Zip,
}

impl Compression {
    /// Recognizes the first bytes of a file.
    pub(crate) fn detect(head: &[u8]) -> Self {
        match head {
            [0x1f, 0x8b, ..] => Self::Gzip,
            [0x28, 0xb5, 0x2f, 0xfd, ..] | [0x50..=0x5f, 0x2a, 0x4d, 0x18, ..] => Self::Zstd,
            [b'B', b'Z', b'h', b'1'..=b'9', 0x31, 0x41, ..] => Self::Bzip2,
            [0xfd, b'7', b'z', b'X', b'Z', ..] => Self::Xz,
            [b'P', b'K', 3, 4, ..] => Self::Zip,
            _ => Self::None,
        }
    }

    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::None => "uncompressed",
            Self::Gzip => "gzip",
            Self::Zstd => "zstd",
            Self::Bzip2 => "bzip2",
            Self::Xz => "xz",
            Self::Zip => "zip",
        }
    }

    /// Decompresses while reading. A zip archive must have passed [`unzip`].
    pub(crate) fn decompress(self, bytes: ByteReader) -> io::Result<ByteReader> {
        let decoder: ByteReader = match self {
            Self::None | Self::Zip => return Ok(bytes),
            Self::Gzip => Box::new(flate2::read::MultiGzDecoder::new(bytes)),
            Self::Zstd => {
                let mut decoder = zstd::Decoder::new(bytes)?;
                decoder.window_log_max(ZSTD_WINDOW_LOG_MAX)?;
                Box::new(decoder)
            }
            Self::Bzip2 => Box::new(bzip2::read::MultiBzDecoder::new(bytes)),
            Self::Xz => Box::new(liblzma::read::XzDecoder::new_multi_decoder(bytes)),
        };
        Ok(Box::new(NamedDecoder { decoder, name: self.name() }))
    }
}

/// Extracts the only file of a zip archive. Workbooks are such archives, too.
pub(crate) fn unzip(source: Source) -> anyhow::Result<Source> {
    let source = source.into_seekable()?;
    let mut archive =
        zip::ZipArchive::new(source.file()?).context("the zip data is cut off or damaged")?;
    let mut files = Vec::new();
    for (position, name) in archive.file_names().enumerate() {
        let name = name?;
        if name.starts_with("xl/") {
            bail!("this is an Excel workbook; save it as CSV");
        }
        if name == "content.xml" {
            bail!("this is an OpenDocument workbook; save it as CSV");
        }
        if !name.ends_with('/') && !name.starts_with("__MACOSX/") && !name.ends_with(".DS_Store") {
            files.push(position);
        }
    }
    let [position] = files.as_slice() else {
        bail!("the zip archive has {} files; unpack it, and name those to load", files.len());
    };
    Source::spool(
        &source.name,
        archive.by_index(*position).context("cannot read this zip archive; unpack it")?,
    )
}

/// Decoder whose errors name the compression.
struct NamedDecoder {
    decoder: ByteReader,
    name: &'static str,
}

impl Read for NamedDecoder {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        self.decoder.read(buffer).map_err(|error| match error.kind() {
            _ if error.raw_os_error().is_some() => error,
            io::ErrorKind::UnexpectedEof => {
                io::Error::other(format!("the {} data is cut off", self.name))
            }
            _ => io::Error::other(format!("the {} data is damaged: {error}", self.name)),
        })
    }
}
