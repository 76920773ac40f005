//! Output buffer of a connection. It is sent when it is large or when the client may wait for it.

use std::time::Duration;

use bytes::BytesMut;
use hypertide_engine::{Notice, Prepared, session::routines::notice_queue::NoticeQueue};
use hypertide_proto::tls::ServerStream;
use hypertide_runtime::{Error, SqlState, TransactionStatus, metrics};
use hypertide_sql::pg_types::encoding::TextEncoding;
use pgwire::messages::{
    PgWireBackendMessage as Message,
    copy::{CopyInResponse, CopyOutResponse},
    response::{
        CommandComplete, ErrorResponse, NoticeResponse, ReadyForQuery,
        TransactionStatus as ReadyStatus,
    },
    startup::ParameterStatus,
};
use tokio::{
    io::{AsyncWriteExt, WriteHalf},
    time::timeout,
};

use super::{client_encoding::append_message, connection::Stop};

/// Buffer size at which the buffer is sent.
const FLUSH_BYTES: usize = 64 << 10;
/// Size at which the answers of a pipeline are sent, so that the client reads them while its later statements run.
const PIPELINE_FLUSH_BYTES: usize = 2 << 10;
/// A client that accepts no data for this long is disconnected.
const STALL_MAX: Duration = Duration::from_secs(300);
/// Time for which the notices of a running routine are collected.
const NOTICE_DELAY: Duration = Duration::from_millis(20);
/// Time limit for the end of a connection.
const CLOSE_MAX: Duration = Duration::from_secs(1);
/// Greatest length of a field in an error or notice; pgwire limits the whole message.
const FIELD_BYTES_MAX: usize = 6_000;

/// Sending half of a connection.
#[derive(Debug)]
pub(super) struct Writer {
    half: WriteHalf<ServerStream>,
    buffer: Vec<u8>,
    /// Number of bytes of the buffer that are already sent.
    sent: usize,
    /// True if the buffer holds ReadyForQuery or an error.
    is_awaited: bool,
    /// Scratch buffer in which pgwire encodes messages.
    message: BytesMut,
    pub(super) encoding: TextEncoding,
}

impl Writer {
    /// Creates a writer for this half.
    pub(super) fn new(half: WriteHalf<ServerStream>) -> Self {
        Self {
            half,
            buffer: Vec::with_capacity(FLUSH_BYTES),
            sent: 0,
            is_awaited: false,
            message: BytesMut::new(),
            encoding: TextEncoding::Utf8,
        }
    }

    /// Returns the output buffer, for encoding rows directly.
    pub(super) fn buffer(&mut self) -> &mut Vec<u8> {
        &mut self.buffer
    }

    /// Returns true if the buffer is large enough to be sent.
    pub(super) fn large(&self) -> bool {
        self.buffer.len() >= FLUSH_BYTES
    }

    /// Returns true if the buffer is worth sending between two statements of a pipeline.
    pub(super) fn has_many_answers(&self) -> bool {
        self.buffer.len() >= PIPELINE_FLUSH_BYTES
    }

    /// Returns true if the buffer holds a few answers that the client has not asked for yet.
    pub(super) fn may_wait(&self) -> bool {
        !self.buffer.is_empty() && !self.is_awaited && !self.large()
    }

    /// Buffers a message.
    pub(super) fn put(&mut self, message: &Message) -> Result<(), Stop> {
        self.is_awaited |= matches!(message, Message::ReadyForQuery(_) | Message::ErrorResponse(_));
        self.message.clear();
        message.encode(&mut self.message).map_err(|error| {
            let message = format!("could not encode a message: {error}");
            Stop::Fatal(Error::new(SqlState("XX000"), message))
        })?;
        append_message(&self.message, self.encoding, &mut self.buffer);
        Ok(())
    }

    /// Buffers CommandComplete, and counts the statement as a success.
    pub(super) fn complete(&mut self, tag: String) -> Result<(), Stop> {
        metrics::statement_succeeded();
        self.put(&Message::CommandComplete(CommandComplete::new(tag)))
    }

    /// Buffers ReadyForQuery with the state of the transaction block.
    pub(super) fn ready(&mut self, status: TransactionStatus) -> Result<(), Stop> {
        let status = match status {
            TransactionStatus::Idle => ReadyStatus::Idle,
            TransactionStatus::Open => ReadyStatus::Transaction,
            TransactionStatus::Failed => ReadyStatus::Error,
        };
        self.put(&Message::ReadyForQuery(ReadyForQuery::new(status)))
    }

    /// Buffers an error. `position` counts characters from 1.
    pub(super) fn error(
        &mut self,
        severity: &str,
        error: &Error,
        position: Option<usize>,
    ) -> Result<(), Stop> {
        let mut fields = vec![
            field(b'S', severity),
            field(b'V', severity),
            field(b'C', error.state.0),
            field(b'M', &error.message),
        ];
        fields.extend(error.detail.as_deref().map(|text| field(b'D', text)));
        fields.extend(error.hint.as_deref().map(|text| field(b'H', text)));
        fields.extend(position.map(|at| field(b'P', &at.to_string())));
        fields.extend(error.context.as_deref().map(|text| field(b'W', text)));
        if let Some(object) = &error.object {
            fields.extend(object.schema.as_deref().map(|name| field(b's', name)));
            fields.push(match &object.domain {
                Some(name) => field(b'd', name),
                None => field(b't', &object.table),
            });
            fields.extend(object.column.as_deref().map(|name| field(b'c', name)));
            fields.extend(object.constraint.as_deref().map(|name| field(b'n', name)));
        }
        if error.message == Prepared::RESULT_CHANGED {
            // JDBC and asyncpg look for the name of PostgreSQL's routine.
            fields.push(field(b'R', "RevalidateCachedQuery"));
        }
        self.put(&Message::ErrorResponse(ErrorResponse::new(fields)))
    }

    /// Buffers a notice.
    pub(super) fn notice(&mut self, notice: &Notice) -> Result<(), Stop> {
        let mut fields = vec![
            field(b'S', notice.severity),
            field(b'V', notice.severity),
            field(b'C', notice.state.0),
            field(b'M', &notice.message),
        ];
        fields.extend(notice.detail.as_deref().map(|text| field(b'D', text)));
        fields.extend(notice.hint.as_deref().map(|text| field(b'H', text)));
        self.put(&Message::NoticeResponse(NoticeResponse::new(fields)))
    }

    /// Waits for a statement, and meanwhile sends the notices of its routines.
    pub(super) async fn forward_notices<T>(
        &mut self,
        notices: &NoticeQueue,
        statement: impl Future<Output = T>,
    ) -> T {
        let forwarding = async {
            loop {
                notices.added.notified().await;
                // Those of a short statement share a packet with its result.
                tokio::time::sleep(NOTICE_DELAY).await;
                let buffered =
                    notices.take_ready().iter().try_for_each(|notice| self.notice(notice));
                if buffered.is_err() || self.flush().await.is_err() {
                    // The reply meets the same error.
                    return std::future::pending().await;
                }
            }
        };
        tokio::select! {
            biased;
            done = statement => done,
            never = forwarding => never,
        }
    }

    /// Buffers ParameterStatus with the value of a setting.
    pub(super) fn parameter(&mut self, name: &str, value: &str) -> Result<(), Stop> {
        let status = ParameterStatus::new(name.to_owned(), clean(value));
        self.put(&Message::ParameterStatus(status))
    }

    /// Buffers the request for the rows of a COPY FROM STDIN.
    pub(super) fn copy_in(&mut self, columns: usize, binary: bool) -> Result<(), Stop> {
        let (count, formats) = copy_formats(columns, binary)?;
        let response = CopyInResponse::new(i8::from(binary), count, formats);
        self.put(&Message::CopyInResponse(response))
    }

    /// Buffers the start of a COPY TO STDOUT.
    pub(super) fn copy_out(&mut self, columns: usize, binary: bool) -> Result<(), Stop> {
        let (count, formats) = copy_formats(columns, binary)?;
        let response = CopyOutResponse::new(i8::from(binary), count, formats);
        self.put(&Message::CopyOutResponse(response))
    }

    /// Buffers one CopyData message.
    pub(super) fn copy_data(&mut self, data: &[u8]) {
        self.buffer.push(b'd');
        self.buffer.extend_from_slice(&(data.len() as u32 + 4).to_be_bytes());
        self.buffer.extend_from_slice(data);
    }

    /// Sends the buffer. If the future is dropped, the next call continues where it stopped.
    pub(super) async fn flush(&mut self) -> Result<(), Stop> {
        while let Some(rest) = self.buffer.get(self.sent..).filter(|rest| !rest.is_empty()) {
            match timeout(STALL_MAX, self.half.write(rest)).await {
                Ok(Ok(written)) if written > 0 => self.sent += written,
                _ => return Err(Stop::Gone),
            }
        }
        // With TLS, the last bytes may still be on their way through the encryption.
        match timeout(STALL_MAX, self.half.flush()).await {
            Ok(Ok(())) => {}
            _ => return Err(Stop::Gone),
        }
        self.buffer.clear();
        self.sent = 0;
        self.is_awaited = false;
        Ok(())
    }

    /// Ends the connection in order, so that the client does not report a broken one.
    pub(super) async fn close(mut self) {
        // The client may have closed it already.
        drop(timeout(CLOSE_MAX, self.half.shutdown()).await);
    }
}

fn copy_formats(columns: usize, binary: bool) -> Result<(i16, Vec<i16>), Stop> {
    let count = i16::try_from(columns).map_err(|_| {
        let message = format!("COPY of {columns} columns does not fit the protocol");
        Stop::Fatal(Error::new(SqlState("54011"), message))
    })?;
    Ok((count, vec![i16::from(binary); columns]))
}

fn field(kind: u8, text: &str) -> (u8, String) {
    (kind, clean(text))
}

/// Cleans a text for a protocol message: replaces zero bytes and limits the length.
fn clean(text: &str) -> String {
    let mut end = text.len().min(FIELD_BYTES_MAX);
    while !text.is_char_boundary(end) {
        end -= 1;
    }
    text.get(..end).unwrap_or_default().replace('\0', "\u{fffd}")
}
