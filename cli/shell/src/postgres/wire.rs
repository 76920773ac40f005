//! A stream of messages of the PostgreSQL protocol, with encryption and SCRAM.

use anyhow::{Context, bail, ensure};
use bytes::BytesMut;
use hypertide_client::{
    listen::split,
    login::{LoginRefusal, SqlAddress},
};
use hypertide_proto::tls::PostgresTls;
use postgres_protocol::{
    authentication::sasl::{ChannelBinding, SCRAM_SHA_256, SCRAM_SHA_256_PLUS, ScramSha256},
    message::{backend::Message, frontend},
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt},
    net::TcpStream,
};
use tokio_postgres::tls::{MakeTlsConnect, TlsConnect};

use super::ServerReport;

/// Free room in the buffer before each read.
const READ_BYTES: usize = 64 << 10;

/// A connection that reads while it writes: a server that sends notices during a COPY would otherwise block it.
pub(super) struct Wire {
    reader: Box<dyn AsyncRead + Unpin>,
    writer: Box<dyn AsyncWrite + Unpin>,
    input: BytesMut,
    output: BytesMut,
    /// True until `output` is written and flushed.
    is_sending: bool,
    /// Hash of the server's certificate, for channel binding.
    server_hash: Option<Vec<u8>>,
}

impl Wire {
    /// Connects, by TLS if the login has a CA.
    pub(super) async fn open(at: &SqlAddress) -> anyhow::Result<Self> {
        let (host, port) = split(&at.address)?;
        let mut stream = TcpStream::connect((host.trim_matches(['[', ']']), port)).await?;
        stream.set_nodelay(true)?;
        let Some(tls) = at.login.tls()? else { return Ok(Self::over(stream, None)) };
        let mut request = BytesMut::new();
        frontend::ssl_request(&mut request);
        stream.write_all(&request).await?;
        ensure!(stream.read_u8().await? == b'S', "this is no PostgreSQL port of a secured cluster");
        let connector =
            MakeTlsConnect::<TcpStream>::make_tls_connect(&mut PostgresTls::new(tls), host)?;
        let stream = connector.connect(stream).await?;
        let server_hash = stream.server_hash();
        Ok(Self::over(stream, server_hash))
    }

    fn over(stream: impl AsyncRead + AsyncWrite + 'static, server_hash: Option<Vec<u8>>) -> Self {
        let (reader, writer) = tokio::io::split(stream);
        Self {
            reader: Box::new(reader),
            writer: Box::new(writer),
            input: BytesMut::new(),
            output: BytesMut::new(),
            is_sending: false,
            server_hash,
        }
    }

    /// Returns the buffer for messages to send.
    pub(super) fn output(&mut self) -> &mut BytesMut {
        self.is_sending = true;
        &mut self.output
    }

    /// Returns the next message, or `None` as soon as all output is sent. Can be cancelled without loss.
    pub(super) async fn step(&mut self) -> anyhow::Result<Option<Message>> {
        loop {
            ensure!(
                self.input.first().is_none_or(u8::is_ascii_alphanumeric),
                "this is no PostgreSQL port"
            );
            if let Some(message) = Message::parse(&mut self.input)? {
                return Ok(Some(message));
            }
            self.input.reserve(READ_BYTES);
            let sending = async {
                self.writer.write_all_buf(&mut self.output).await?;
                self.writer.flush().await
            };
            tokio::select! {
                biased;
                read = self.reader.read_buf(&mut self.input) => {
                    ensure!(read? > 0, "the server closed the connection");
                }
                sent = sending, if self.is_sending => {
                    // As an `io::Error`, a broken pipe would pass for that of standard output, which is no failure.
                    sent.map_err(|error| anyhow::anyhow!("{error}"))?;
                    self.is_sending = false;
                    return Ok(None);
                }
            }
        }
    }

    /// Returns the next message of the login.
    pub(super) async fn receive(&mut self) -> anyhow::Result<Message> {
        loop {
            match self.step().await? {
                Some(Message::ErrorResponse(body)) => {
                    let report = ServerReport::read(body.fields(), "")?;
                    bail!("{report} (SQLSTATE {})", report.sqlstate());
                }
                Some(message) => return Ok(message),
                None => {}
            }
        }
    }

    /// Answers the request for a password, and verifies that the server knows it, too.
    pub(super) async fn prove(&mut self, password: Option<&str>) -> anyhow::Result<()> {
        let password = password.context(LoginRefusal::MissingPassword)?;
        let (mechanism, binding) = match self.server_hash.clone() {
            Some(hash) => (SCRAM_SHA_256_PLUS, ChannelBinding::tls_server_end_point(hash)),
            None => (SCRAM_SHA_256, ChannelBinding::unsupported()),
        };
        let mut scram = ScramSha256::new(password.as_bytes(), binding);
        frontend::sasl_initial_response(mechanism, scram.message(), self.output())?;
        let Message::AuthenticationSaslContinue(challenge) = self.receive().await? else {
            bail!("the server sent no challenge");
        };
        scram.update(challenge.data())?;
        frontend::sasl_response(scram.message(), self.output())?;
        let Message::AuthenticationSaslFinal(proof) = self.receive().await? else {
            bail!("the server sent no proof");
        };
        Ok(scram.finish(proof.data())?)
    }

    /// Sends the output, and waits until the server has acted on it and closed the connection.
    pub(super) async fn finish(mut self) {
        while self.step().await.is_ok() {}
    }
}
