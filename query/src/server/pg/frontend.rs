//! Decodes client messages: limits their size, and trusts no count or length inside them.

mod batch_counter;

use std::{sync::Arc, time::Duration};

use bytes::{Buf, Bytes, BytesMut};
use datafusion::execution::memory_pool::{MemoryConsumer, MemoryPool, MemoryReservation};
use hypertide_engine::session::append_snapshot::InputPosition;
use hypertide_proto::tls::ServerStream;
use hypertide_runtime::{Error, SqlState};
use hypertide_sql::pg_types::encoding::TextEncoding;
use tokio::io::{AsyncReadExt, ReadHalf};

use self::batch_counter::BatchCounter;
use super::connection::Stop;

/// Greatest length of a message with a statement, parameters or data.
const LARGE_BYTES_MAX: usize = 64 << 20;
/// Greatest length of any other message, including startup packets, as in PostgreSQL.
const SMALL_BYTES_MAX: usize = 10_000;
/// Greatest number of bytes read ahead while a statement runs.
const READ_AHEAD_BYTES: usize = 256 << 10;
/// Size up to which a buffer is not charged to the memory of all queries.
const UNCHARGED_BYTES: usize = 1 << 20;
/// Least free buffer space for each read.
const READ_BYTES: usize = 64 << 10;
/// Bytes of a pipeline whose statements run together.
const PIPELINE_BYTES: usize = 8 << 10;
/// Size of the type and length fields.
const HEADER_BYTES: usize = 5;

/// SQLSTATE of a protocol violation.
pub(super) const PROTOCOL_VIOLATION: SqlState = SqlState("08P01");

/// Object of a Describe or Close message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Target {
    /// A prepared statement.
    Statement(String),
    /// A portal.
    Portal(String),
}

/// Format of a value on the wire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Format {
    /// Text format.
    Text,
    /// Binary format of the type.
    Binary,
}

/// Contents of a Bind message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Bind {
    /// Name of the new portal.
    pub(super) portal: String,
    /// Name of the prepared statement.
    pub(super) statement: String,
    /// Formats of the parameters: none, one for all, or one for each.
    pub(super) formats: Vec<Format>,
    /// Parameters; `None` is NULL.
    pub(super) values: Vec<Option<Bytes>>,
    /// Formats of the result columns: none, one for all, or one for each.
    pub(super) results: Vec<Format>,
}

impl Bind {
    /// Returns the format of the parameter at this position.
    pub(super) fn format(&self, at: usize) -> Format {
        let format =
            if self.formats.len() == 1 { self.formats.first() } else { self.formats.get(at) };
        format.copied().unwrap_or(Format::Text)
    }

    /// Returns the value at this position if it is a text.
    pub(super) fn text_mut(&mut self, at: usize) -> Option<&mut Bytes> {
        let is_text = self.format(at) == Format::Text;
        self.values.get_mut(at).and_then(Option::as_mut).filter(|_| is_text)
    }
}

/// A client message after startup.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Frontend {
    /// One or more statements of the simple query protocol.
    Query(String),
    /// A statement to prepare, with the type OIDs of its first parameters; 0 means unspecified.
    Parse { name: String, sql: String, types: Vec<u32> },
    /// Parameters for a prepared statement.
    Bind(Box<Bind>),
    /// Request for the parameter types and result columns.
    Describe(Target),
    /// Request to run a portal for at most `rows` rows; 0 means all.
    Execute { portal: String, rows: usize },
    /// Request to close a statement or portal.
    Close(Target),
    /// Request to send buffered output.
    Flush,
    /// End of a series of extended-protocol messages.
    Sync,
    /// Data of a COPY, split at any byte.
    CopyData(Bytes),
    /// End of the data of a COPY.
    CopyDone,
    /// The client aborts its COPY, with a reason.
    CopyFail(String),
    /// The client ends the connection.
    Terminate,
    /// A well-framed message that cannot be executed: its text is invalid, or it is not supported.
    Refused { error: Error, extended: bool },
}

/// Receiving half of a connection.
#[derive(Debug)]
pub(super) struct Reader {
    half: ReadHalf<ServerStream>,
    buffer: BytesMut,
    /// Number of bytes that have entered the buffer.
    received_bytes: u64,
    batches: BatchCounter,
    /// Accounts for the buffer while it is large: hundreds of clients may each send a message of 64 MiB.
    memory: MemoryReservation,
    pub(super) encoding: TextEncoding,
}

impl Reader {
    /// Creates a reader for this half, which takes its memory from the pool. `received` are the bytes that were already
    /// read.
    pub(super) fn new(
        half: ReadHalf<ServerStream>,
        received: BytesMut,
        pool: &Arc<dyn MemoryPool>,
    ) -> Self {
        let memory = MemoryConsumer::new("message of a client").register(pool);
        let received_bytes = received.len() as u64;
        Self {
            half,
            buffer: received,
            received_bytes,
            batches: BatchCounter::default(),
            memory,
            encoding: TextEncoding::Utf8,
        }
    }

    /// Waits for the next message.
    pub(super) async fn next(&mut self) -> Result<Frontend, Stop> {
        loop {
            if let Some(message) = self.buffered()? {
                return Ok(message);
            }
            self.fill().await?;
        }
    }

    /// Returns the next message if it has been received completely.
    pub(super) fn buffered(&mut self) -> Result<Option<Frontend>, Stop> {
        let message = take_message(&mut self.buffer, self.encoding).map_err(Stop::Fatal)?;
        Ok(message.inspect(|message| self.batches.note(message)))
    }

    /// Returns the next message if it is a complete CopyData; leaves other messages in the buffer.
    pub(super) fn buffered_copy_data(&mut self) -> Result<Option<Bytes>, Stop> {
        if self.buffer.first() != Some(&b'd') {
            return Ok(None);
        }
        match self.buffered()? {
            Some(Frontend::CopyData(data)) => Ok(Some(data)),
            _ => Ok(None),
        }
    }

    /// Waits for the next startup packet and returns it without its length field.
    pub(super) async fn startup_packet(&mut self) -> Result<Bytes, Stop> {
        loop {
            if let Some(packet) = take_startup(&mut self.buffer).map_err(Stop::Fatal)? {
                return Ok(packet);
            }
            self.fill().await?;
        }
    }

    /// Waits for the response to an authentication request and returns its body.
    pub(super) async fn authentication_response(&mut self) -> Result<Bytes, Stop> {
        loop {
            if let Some(body) = take_response(&mut self.buffer)? {
                return Ok(body);
            }
            self.fill().await?;
        }
    }

    /// Returns true if the next message has been received and is Sync.
    pub(super) fn sync_follows(&self) -> bool {
        self.buffer.first() == Some(&b'S')
    }

    /// Returns the end of the last message that was taken, and of the bytes that have arrived.
    pub(super) fn position(&self) -> InputPosition {
        let received = self.received_bytes;
        InputPosition {
            consumed: received - self.buffer.len() as u64,
            received,
            batch: self.batches.number,
        }
    }

    /// Reads more of a pipeline, until a message arrives whose answer the client awaits, or for at most `limit`.
    pub(super) async fn gather_pipeline(&mut self, limit: Duration) {
        let gathering = async {
            let mut next = 0;
            while self.buffer.len() < PIPELINE_BYTES {
                match self.buffer.get(next..).and_then(<[u8]>::first_chunk::<HEADER_BYTES>).copied()
                {
                    Some([b'P' | b'B' | b'D' | b'E' | b'C', length @ ..]) => {
                        next += 1 + u32::from_be_bytes(length) as usize;
                    }
                    Some(_) => return,
                    // The next read finds the end of the connection again.
                    None if self.fill().await.is_err() => return,
                    None => {}
                }
            }
        };
        tokio::time::timeout(limit, gathering).await.ok();
    }

    /// Reads ahead within bounds; returns only when the client has disconnected.
    pub(super) async fn closed(&mut self) -> Stop {
        while self.buffer.len() < READ_AHEAD_BYTES {
            if let Err(stop) = self.fill().await {
                return stop;
            }
        }
        std::future::pending().await
    }

    async fn fill(&mut self) -> Result<(), Stop> {
        self.buffer.reserve(READ_BYTES);
        self.charge()?;
        match self.half.read_buf(&mut self.buffer).await {
            Ok(0) | Err(_) => Err(Stop::Gone),
            Ok(bytes) => {
                self.received_bytes += bytes as u64;
                Ok(())
            }
        }
    }

    /// Adapts the reservation to the size of the buffer.
    fn charge(&mut self) -> Result<(), Stop> {
        let bytes = Some(self.buffer.capacity()).filter(|bytes| *bytes > UNCHARGED_BYTES);
        let bytes = bytes.unwrap_or(0);
        if bytes == self.memory.size() {
            return Ok(());
        }
        self.memory.try_resize(bytes).map_err(|error| Stop::Fatal(error.into()))
    }
}

/// Removes a startup packet from the buffer if it is complete.
fn take_startup(buffer: &mut BytesMut) -> Result<Option<Bytes>, Error> {
    let Some(length) = buffer.first_chunk::<4>().map(|bytes| u32::from_be_bytes(*bytes)) else {
        return Ok(None);
    };
    let length = length as usize;
    if !(8..=SMALL_BYTES_MAX).contains(&length) {
        return Err(Error::new(PROTOCOL_VIOLATION, "invalid length of startup packet"));
    }
    if buffer.len() < length {
        return Ok(None);
    }
    let mut packet = buffer.split_to(length);
    packet.advance(4);
    Ok(Some(packet.freeze()))
}

/// Removes a response to an authentication request from the buffer if it is complete.
fn take_response(buffer: &mut BytesMut) -> Result<Option<Bytes>, Error> {
    let Some([kind, length @ ..]) = buffer.first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(*length) as usize;
    if *kind != b'p' || !(4..=SMALL_BYTES_MAX).contains(&length) {
        let message = "expected a response to an authentication request";
        return Err(Error::new(PROTOCOL_VIOLATION, message));
    }
    if buffer.len() <= length {
        return Ok(None);
    }
    let mut response = buffer.split_to(length + 1);
    response.advance(HEADER_BYTES);
    Ok(Some(response.freeze()))
}

/// Removes a message from the buffer if it is complete.
fn take_message(buffer: &mut BytesMut, encoding: TextEncoding) -> Result<Option<Frontend>, Error> {
    let Some([kind, length @ ..]) = buffer.first_chunk::<HEADER_BYTES>() else {
        return Ok(None);
    };
    let (kind, length) = (*kind, u32::from_be_bytes(*length) as usize);
    let most = match kind {
        b'Q' | b'P' | b'B' | b'd' | b'F' => LARGE_BYTES_MAX,
        b'D' | b'E' | b'C' | b'H' | b'S' | b'X' | b'c' | b'f' | b'p' => SMALL_BYTES_MAX,
        other => {
            let message = format!("invalid frontend message type {other}");
            return Err(Error::new(PROTOCOL_VIOLATION, message));
        }
    };
    if !(4..=most).contains(&length) {
        let message = format!("message of type {:?} has length {length}", char::from(kind));
        let mut error = Error::new(PROTOCOL_VIOLATION, message);
        error.detail = Some(format!("The length must be between 4 and {most}."));
        return Err(error);
    }
    if buffer.len() <= length {
        return Ok(None);
    }
    let mut frame = buffer.split_to(length + 1);
    frame.advance(HEADER_BYTES);
    decode(kind, frame.freeze(), encoding).map(Some)
}

fn decode(kind: u8, body: Bytes, encoding: TextEncoding) -> Result<Frontend, Error> {
    if kind == b'd' {
        return Ok(Frontend::CopyData(body));
    }
    let mut fields = Fields(body, encoding);
    match fields.decode(kind) {
        Ok(message) if fields.0.is_empty() => Ok(message),
        Ok(_) => Err(malformed(kind)),
        Err(Bad::Frame) => Err(malformed(kind)),
        Err(Bad::Text(error)) => Ok(Frontend::Refused { error, extended: kind != b'Q' }),
        Err(Bad::Unsupported) => {
            let error = Error::new(SqlState("0A000"), "function calls are not supported");
            Ok(Frontend::Refused { error, extended: false })
        }
    }
}

fn malformed(kind: u8) -> Error {
    let message = format!("malformed message of type {:?}", char::from(kind));
    Error::new(PROTOCOL_VIOLATION, message)
}

/// Reason why a message could not be decoded.
enum Bad {
    /// A length or count does not fit the message.
    Frame,
    /// Text that is invalid in the client's encoding.
    Text(Error),
    /// A known message type that is not supported.
    Unsupported,
}

/// Cursor over the body of a message.
struct Fields(Bytes, TextEncoding);

impl Fields {
    fn decode(&mut self, kind: u8) -> Result<Frontend, Bad> {
        Ok(match kind {
            b'Q' => Frontend::Query(self.text()?),
            b'P' => {
                let (name, sql) = (self.text()?, self.text()?);
                let types = self.list(|fields| fields.0.try_get_u32().map_err(|_| Bad::Frame))?;
                Frontend::Parse { name, sql, types }
            }
            b'B' => Frontend::Bind(Box::new(self.bind()?)),
            b'D' => Frontend::Describe(self.target()?),
            b'C' => Frontend::Close(self.target()?),
            b'E' => {
                let portal = self.text()?;
                let rows = self.0.try_get_i32().map_err(|_| Bad::Frame)?;
                // Zero and negative mean all rows.
                Frontend::Execute { portal, rows: usize::try_from(rows).unwrap_or(0) }
            }
            b'H' => Frontend::Flush,
            b'S' => Frontend::Sync,
            b'X' => Frontend::Terminate,
            b'c' => Frontend::CopyDone,
            b'f' => Frontend::CopyFail(self.text()?),
            b'F' => return Err(Bad::Unsupported),
            _ => return Err(Bad::Frame),
        })
    }

    fn bind(&mut self) -> Result<Bind, Bad> {
        Ok(Bind {
            portal: self.text()?,
            statement: self.text()?,
            formats: self.list(Self::format)?,
            values: self.list(Self::value)?,
            results: self.list(Self::format)?,
        })
    }

    /// Reads text up to a zero byte.
    fn text(&mut self) -> Result<String, Bad> {
        let end = memchr::memchr(0, &self.0).ok_or(Bad::Frame)?;
        let bytes = self.0.split_to(end);
        self.0.advance(1);
        self.1.decode(&bytes).map(String::from).map_err(|error| Bad::Text(error.into()))
    }

    /// Reads a count and that many items. The count is checked against the message's size before memory is reserved.
    fn list<T>(
        &mut self,
        mut item: impl FnMut(&mut Self) -> Result<T, Bad>,
    ) -> Result<Vec<T>, Bad> {
        let count = self.0.try_get_u16().map_err(|_| Bad::Frame)?;
        if usize::from(count) * 2 > self.0.len() {
            return Err(Bad::Frame);
        }
        (0..count).map(|_| item(self)).collect()
    }

    fn format(&mut self) -> Result<Format, Bad> {
        match self.0.try_get_i16() {
            Ok(0) => Ok(Format::Text),
            Ok(1) => Ok(Format::Binary),
            _ => Err(Bad::Frame),
        }
    }

    fn value(&mut self) -> Result<Option<Bytes>, Bad> {
        let length = self.0.try_get_i32().map_err(|_| Bad::Frame)?;
        if length == -1 {
            return Ok(None);
        }
        let length = usize::try_from(length).map_err(|_| Bad::Frame)?;
        if length > self.0.len() {
            return Err(Bad::Frame);
        }
        Ok(Some(self.0.split_to(length)))
    }

    fn target(&mut self) -> Result<Target, Bad> {
        match self.0.try_get_u8() {
            Ok(b'S') => self.text().map(Target::Statement),
            Ok(b'P') => self.text().map(Target::Portal),
            _ => Err(Bad::Frame),
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::BufMut;

    use super::*;

    fn take_message(buffer: &mut BytesMut) -> Result<Option<Frontend>, Error> {
        super::take_message(buffer, TextEncoding::Utf8)
    }

    fn frame(kind: u8, body: &[u8]) -> BytesMut {
        let mut bytes = BytesMut::new();
        bytes.put_u8(kind);
        bytes.put_u32(u32::try_from(body.len()).unwrap() + 4);
        bytes.put_slice(body);
        bytes
    }

    #[test]
    fn a_message_split_at_every_byte_is_the_same_message() {
        let whole = frame(b'B', b"p\0s\0\0\x01\0\x01\0\x02\0\0\0\x01x\xff\xff\xff\xff\0\0");
        let expected = take_message(&mut whole.clone()).unwrap().unwrap();
        for cut in 0..whole.len() {
            let mut part = BytesMut::from(&whole[..cut]);
            assert_eq!(take_message(&mut part).unwrap(), None, "cut at {cut}");
            part.extend_from_slice(&whole[cut..]);
            assert_eq!(take_message(&mut part).unwrap().unwrap(), expected);
            assert!(part.is_empty());
        }
        let Frontend::Bind(bind) = expected else { panic!("a bind") };
        assert_eq!(bind.values, [Some(Bytes::from_static(b"x")), None]);
        assert_eq!(bind.formats, [Format::Binary]);
    }

    #[test]
    fn every_truncation_of_a_body_is_refused() {
        let body = b"p\0s\0\0\x01\0\x01\0\x02\0\0\0\x01x\xff\xff\xff\xff\0\x01\0\0";
        assert!(take_message(&mut frame(b'B', body)).unwrap().is_some());
        for cut in 0..body.len() {
            let error = take_message(&mut frame(b'B', &body[..cut])).unwrap_err();
            assert_eq!(error.state, PROTOCOL_VIOLATION, "cut at {cut}");
        }
    }

    #[test]
    fn lying_counts_and_lengths_are_refused() {
        for body in [
            &b"\0\0\xff\xff"[..],
            b"\0\0\0\0\xff\xff\0\0",
            b"\0\0\0\0\0\x01\x7f\xff\xff\xff\0\0",
            b"\0\0\0\0\0\x01\x80\0\0\0\0\0",
            b"\0\0\0\0\0\0\xff\xff\0\0",
            b"\0\0\0\x01\0\x02\0\0\0\0",
        ] {
            let error = take_message(&mut frame(b'B', body)).unwrap_err();
            assert_eq!(error.state, PROTOCOL_VIOLATION, "{body:?}");
        }
        for (kind, body) in [(b'P', &b"\0select 1\0\xff\xff"[..]), (b'S', b"x"), (b'D', b"Q\0")] {
            assert!(take_message(&mut frame(kind, body)).is_err());
        }
    }

    #[test]
    fn lengths_out_of_bounds_are_refused_before_the_body_comes() {
        for (kind, length) in
            [(b'Q', 3_u32), (b'Q', 0), (b'Q', u32::MAX), (b'Q', (64 << 20) + 1), (b'S', 10_001)]
        {
            let mut bytes = BytesMut::from(&[kind][..]);
            bytes.put_u32(length);
            assert_eq!(take_message(&mut bytes).unwrap_err().state, PROTOCOL_VIOLATION);
        }
        assert!(take_message(&mut BytesMut::from(&b"~\0\0\0\x04"[..])).is_err());
    }

    #[test]
    fn startup_takes_only_lengths_that_can_be() {
        for length in 0..=10_002_u32 {
            let mut bytes = BytesMut::new();
            bytes.put_u32(length);
            assert_eq!(take_startup(&mut bytes).is_ok(), (8..=10_000).contains(&length));
        }
    }

    #[test]
    fn text_that_is_not_utf8_is_refused_but_in_frame() {
        let message = take_message(&mut frame(b'Q', b"select '\xff'\0")).unwrap().unwrap();
        let Frontend::Refused { error, extended } = message else { panic!("refused") };
        assert_eq!((error.state, extended), (SqlState("22021"), false));
    }
}
