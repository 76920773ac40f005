//! Bundles: a body of any size with a description, written once and in plain PUTs.
//!
//! ```text
//! NAME.<writer>.<n>   a part: 8 MiB of the body
//! NAME                the head: rest of the body | zstd of (trailer, description) | length of the rest u32 | format u32 | xxh3-64
//! ```
//!
//! The head is written last, and has the hashes of the parts. Numbers are little endian, and structures MessagePack with names.

use std::{collections::VecDeque, ops::Range};

use bytes::{Buf as _, Bytes};
use hypertide_proto::version::UPGRADE_ADVICE;
use object_store::PutMode;
use serde::{Deserialize, Serialize, de::DeserializeOwned};
use xxhash_rust::xxh3::xxh3_64;

use crate::{Error, Store, http_client::REQUEST_TIME, store::Request};

const FORMAT: u32 = 1;
pub(crate) const PART_BYTES: usize = 8 << 20;
/// Number of parts that are written or read in the background.
const PARTS_AHEAD: usize = 2;

/// The address of the body of a bundle.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BundleBody {
    /// Name of the head.
    pub name: String,
    /// Random number that keeps the parts of two attempts apart.
    writer: u64,
    parts: u64,
}

impl BundleBody {
    fn object(&self, part: u64) -> String {
        if part < self.parts {
            format!("{}.{}.{part}", self.name, self.writer)
        } else {
            self.name.clone()
        }
    }

    /// Reads some bytes, which the caller must verify.
    pub fn read_range(&self, store: &Store, range: Range<u64>) -> Result<Vec<u8>, Error> {
        let size = PART_BYTES as u64;
        let request = |part: u64| {
            store.get_range(
                &self.object(part),
                range.start.saturating_sub(part * size)..size.min(range.end - part * size),
            )
        };
        let requests = Vec::from_iter((range.start / size..range.end.div_ceil(size)).map(request));
        Ok(requests.into_iter().map(Request::wait).collect::<Result<Vec<_>, _>>()?.concat())
    }
}

#[derive(Debug, Serialize, Deserialize)]
struct Trailer {
    body: BundleBody,
    hashes: Vec<u64>,
}

/// A bundle that is being written.
#[derive(Debug)]
pub struct BundleWriter<'a> {
    store: &'a Store,
    trailer: Trailer,
    buffer: Vec<u8>,
    puts: VecDeque<Request<()>>,
}

impl<'a> BundleWriter<'a> {
    /// Begins a bundle.
    #[must_use]
    pub fn new(store: &'a Store, name: String) -> Self {
        let trailer = Trailer {
            body: BundleBody { name, writer: rand::random(), parts: 0 },
            hashes: Vec::new(),
        };
        Self { store, trailer, buffer: Vec::new(), puts: VecDeque::new() }
    }

    /// Appends to the body.
    pub fn write(&mut self, mut bytes: &[u8]) -> Result<(), Error> {
        while let Some(filling) = bytes.split_off(..PART_BYTES - self.buffer.len()) {
            self.buffer.extend_from_slice(filling);
            self.wait_for_puts(PARTS_AHEAD - 1)?;
            let Trailer { body, hashes } = &mut self.trailer;
            hashes.push(xxh3_64(&self.buffer));
            body.parts += 1;
            let part = std::mem::replace(&mut self.buffer, Vec::with_capacity(PART_BYTES));
            self.puts.push_back(self.store.put(
                &body.object(body.parts - 1),
                part,
                PutMode::Overwrite,
            ));
        }
        self.buffer.extend_from_slice(bytes);
        Ok(())
    }

    /// Appends a value that [`BundleReader::read_record`] returns.
    pub fn write_record(&mut self, record: &impl Serialize) -> Result<(), Error> {
        let packed = pack(record);
        self.write(&(packed.len() as u64).to_le_bytes())?;
        self.write(&packed)
    }

    /// Returns the size of the body so far.
    #[must_use]
    pub const fn body_bytes(&self) -> u64 {
        self.trailer.body.parts * PART_BYTES as u64 + self.buffer.len() as u64
    }

    /// Writes the head, and returns the size of the bundle. Fails with [`Error::Exists`] if another writer was first.
    pub fn finish(mut self, description: &impl Serialize) -> Result<u64, Error> {
        self.wait_for_puts(0)?;
        let Self { store, trailer, buffer: mut head, .. } = self;
        let rest = head.len() as u32;
        head.extend(pack(&(&trailer, description)));
        head.extend([rest, FORMAT].map(u32::to_le_bytes).concat());
        let hash = xxh3_64(&head).to_le_bytes();
        head.extend(hash);
        let bytes = trailer.body.parts * PART_BYTES as u64 + head.len() as u64;
        match store.put(&trailer.body.name, head, PutMode::Create).wait() {
            // The answer to a first attempt was lost.
            Err(Error::Exists(name)) if store.get(&name, REQUEST_TIME).wait()?.ends_with(&hash) => {
                Ok(bytes)
            }
            put => put.map(|()| bytes),
        }
    }

    fn wait_for_puts(&mut self, left: usize) -> Result<(), Error> {
        self.puts.drain(..self.puts.len().saturating_sub(left)).try_for_each(Request::wait)
    }
}

/// Reader of the body of a bundle, from its start. It verifies all bytes.
#[derive(Debug)]
pub struct BundleReader<'a> {
    store: &'a Store,
    trailer: Trailer,
    current: Bytes,
    next_part: usize,
    gets: VecDeque<Request<Bytes>>,
    rest: Bytes,
}

impl<'a> BundleReader<'a> {
    /// Reads the head of a bundle, and returns the description with the reader.
    pub fn open<T: DeserializeOwned>(store: &'a Store, name: &str) -> Result<(T, Self), Error> {
        Self::of_head(store, name, &store.get(name, REQUEST_TIME).wait()?)
    }

    /// Opens bundles one after another, and reads some heads ahead.
    pub fn open_all<T: DeserializeOwned>(
        store: &'a Store,
        names: Vec<String>,
    ) -> impl Iterator<Item = Result<(T, Self), Error>> {
        let (mut names, mut gets) = (names.into_iter(), VecDeque::new());
        std::iter::from_fn(move || {
            gets.extend(
                names
                    .by_ref()
                    .take(2 * PARTS_AHEAD - gets.len())
                    .map(|name| (store.get(&name, REQUEST_TIME), name)),
            );
            let (get, name) = gets.pop_front()?;
            Some(get.wait().and_then(|head| Self::of_head(store, &name, &head)))
        })
    }

    fn of_head<T: DeserializeOwned>(
        store: &'a Store,
        name: &str,
        head: &Bytes,
    ) -> Result<(T, Self), Error> {
        let damaged = |what: &str| Error::Damaged(name.to_owned(), what.to_owned());
        let signed = head
            .split_last_chunk()
            .filter(|(signed, hash)| xxh3_64(signed) == u64::from_le_bytes(**hash));
        let (content, numbers) = signed
            .and_then(|(signed, _)| signed.split_last_chunk::<8>())
            .ok_or_else(|| damaged("its checksum does not match"))?;
        let mut numbers = numbers.as_slice();
        let rest = numbers.get_u32_le() as usize;
        let format = numbers.get_u32_le();
        if format != FORMAT {
            return Err(Error::Refused(format!(
                "object {name} of the archive has format {format}; {UPGRADE_ADVICE}"
            )));
        }
        let (trailer, description): (Trailer, T) =
            unpack(name, content.get(rest..).ok_or_else(|| damaged("it is too short"))?)?;
        if trailer.body.name != name {
            return Err(damaged("it was written under another name"));
        }
        Ok((
            description,
            Self {
                store,
                trailer,
                current: Bytes::new(),
                next_part: 0,
                gets: VecDeque::new(),
                rest: head.slice(..rest),
            },
        ))
    }

    /// Returns the address of the body.
    #[must_use]
    pub const fn body(&self) -> &BundleBody {
        &self.trailer.body
    }

    /// Returns the next bytes.
    pub fn read(&mut self, count: usize) -> Result<Bytes, Error> {
        if count <= self.current.len() {
            return Ok(self.current.split_to(count));
        }
        let mut bytes = Vec::with_capacity(count.min(PART_BYTES));
        while bytes.len() < count {
            if !self.fill()? {
                return Err(Error::Damaged(
                    self.body().name.clone(),
                    "its body ends early".to_owned(),
                ));
            }
            bytes.extend_from_slice(
                &self.current.split_to(self.current.len().min(count - bytes.len())),
            );
        }
        Ok(bytes.into())
    }

    /// Returns the next value; `None` at the end.
    pub fn read_record<T: DeserializeOwned>(&mut self) -> Result<Option<T>, Error> {
        if !self.fill()? {
            return Ok(None);
        }
        let length = self.read(size_of::<u64>())?.get_u64_le();
        let packed = self.read(length as usize)?;
        unpack(&self.body().name, &packed).map(Some)
    }

    /// Takes the next part if the current one is used up. Returns false at the end.
    fn fill(&mut self) -> Result<bool, Error> {
        if !self.current.is_empty() {
            return Ok(true);
        }
        // Even an empty rest may hold the memory of its part.
        self.current = Bytes::new();
        let Trailer { body, hashes } = &self.trailer;
        let wanted =
            self.next_part + self.gets.len()..hashes.len().min(self.next_part + 1 + PARTS_AHEAD);
        self.gets
            .extend(wanted.map(|part| self.store.get(&body.object(part as u64), REQUEST_TIME)));
        let Some(get) = self.gets.pop_front() else {
            self.current = std::mem::take(&mut self.rest);
            return Ok(!self.current.is_empty());
        };
        self.current = get.wait()?;
        if hashes.get(self.next_part) != Some(&xxh3_64(&self.current)) {
            return Err(Error::Damaged(
                body.object(self.next_part as u64),
                "its checksum does not match".to_owned(),
            ));
        }
        self.next_part += 1;
        Ok(true)
    }
}

fn pack(value: &impl Serialize) -> Vec<u8> {
    let plain = rmp_serde::to_vec_named(value).expect("the types of the archive can be serialized");
    zstd::bulk::compress(&plain, 1).expect("any bytes can be compressed")
}

/// The bytes have passed their checksum, so a failure points to a newer program.
fn unpack<T: DeserializeOwned>(name: &str, packed: &[u8]) -> Result<T, Error> {
    let unreadable = |error: &dyn std::fmt::Display| {
        Error::Refused(format!("this release cannot read object {name} of the archive: {error}"))
    };
    rmp_serde::from_slice(&zstd::decode_all(packed).map_err(|error| unreadable(&error))?)
        .map_err(|error| unreadable(&error))
}
