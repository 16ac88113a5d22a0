//! Drives rustls for a [`Stream`](super::Stream).
//!
//! This uses the unbuffered API, because the buffered one reads 4 KiB at a time and keeps a buffer for each connection. Here a
//! read or write is one system call, as without TLS, and every complete record is decrypted immediately.
//!
//! A connection that ends inside a record is broken. One that ends between records has ended normally even without
//! `close_notify`, as in nginx and Go: many servers never send it. HTTP's framing still detects a truncated body unless only the
//! close delimits it (RFC 9112, section 9.8).

use std::cell::RefCell;
use std::io::{self, ErrorKind};
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use rustls::client::UnbufferedClientConnection;
use rustls::pki_types::ServerName;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, UnbufferedStatus};
use rustls::{ClientConfig, CommonState, InvalidMessage, ServerConfig};
use tokio::net::TcpStream;

use super::buffers::READ_BYTES_MAX;
use super::socket::{Socket, poll_read};

/// Maximum size of the peer's side of a handshake, and of any later handshake message. A ClientHello has about 2 KiB.
const HANDSHAKE_BYTES_MAX: usize = 64 << 10;
/// Room for a head, one read of a body, and the overhead of their records.
const OUTPUT_BYTES: usize = READ_BYTES_MAX + (16 << 10);
/// Upper bound of what encryption adds to [`READ_BYTES_MAX`] bytes: 29 bytes per record, and key updates.
const OVERHEAD_BYTES_MAX: usize = 1 << 10;

thread_local! {
    // Ciphertext of all connections of a worker. Borrowed only while a function of this file runs.
    static INPUT: RefCell<Box<[u8]>> = RefCell::new(vec![0; READ_BYTES_MAX].into());
    static OUTPUT: RefCell<Box<[u8]>> = RefCell::new(vec![0; OUTPUT_BYTES].into());
}

/// Receives the plaintext of each record.
type Sink<'a> = &'a mut dyn FnMut(&[u8]);

pub(super) struct Tls {
    connection: Connection,
    /// The beginning of a record, or of a handshake message that spans records.
    partial: Vec<u8>,
    received_bytes: usize,
    /// The peer has sent `close_notify` or a FIN.
    is_read_closed: bool,
    is_write_closed: bool,
    /// Once set, rustls must not be called again. Data that precedes the error is still delivered.
    error: Option<rustls::Error>,
}

enum Connection {
    Client(UnbufferedClientConnection),
    Server(UnbufferedServerConnection),
}

/// What to do once rustls has handled all input.
enum Operation<'a> {
    Receive(Sink<'a>),
    Send(&'a [u8]),
    Close,
}

enum Step {
    Continue,
    PeerClosed,
    Done,
}

impl Tls {
    pub(super) fn client(config: Arc<ClientConfig>, name: ServerName<'static>) -> io::Result<Self> {
        let connection = UnbufferedClientConnection::new(config, name).map_err(invalid_data)?;
        Ok(Self::new(Connection::Client(connection), Vec::new()))
    }

    /// `received` is the beginning of the handshake.
    pub(super) fn server(config: Arc<ServerConfig>, received: Vec<u8>) -> io::Result<Self> {
        let connection = UnbufferedServerConnection::new(config).map_err(invalid_data)?;
        Ok(Self::new(Connection::Server(connection), received))
    }

    fn new(connection: Connection, partial: Vec<u8>) -> Self {
        let received_bytes = partial.len();
        Self {
            connection,
            partial,
            received_bytes,
            is_read_closed: false,
            is_write_closed: false,
            error: None,
        }
    }

    pub(super) fn is_client(&self) -> bool {
        matches!(self.connection, Connection::Client(_))
    }

    pub(super) fn state(&self) -> &CommonState {
        match &self.connection {
            Connection::Client(connection) => connection,
            Connection::Server(connection) => connection,
        }
    }

    pub(super) fn poll_handshake(
        &mut self,
        cx: &mut Context<'_>,
        socket: &mut Socket,
        sink: Sink<'_>,
    ) -> Poll<io::Result<()>> {
        // Sends or handles the ClientHello.
        Output::with(socket, |output| self.resume(Operation::Receive(sink), output))?;

        loop {
            self.check()?;
            ready!(socket.poll_sent(cx, || ()))?;
            if !self.state().is_handshaking() {
                return Poll::Ready(Ok(()));
            }
            if self.is_read_closed {
                return Poll::Ready(Err(io::Error::new(
                    ErrorKind::UnexpectedEof,
                    "connection closed during the TLS handshake",
                )));
            }

            let bytes_max = HANDSHAKE_BYTES_MAX.saturating_sub(self.received_bytes);
            if bytes_max == 0 {
                return Poll::Ready(Err(invalid_data(InvalidMessage::HandshakePayloadTooLarge.into())));
            }
            ready!(self.receive(socket, bytes_max, |tcp, buffer| poll_read(tcp, cx, buffer), sink))?;
        }
    }

    /// Reads `bytes_max` bytes at a time until there is plaintext. Returns `false` at the end of the stream.
    pub(super) fn poll_read(
        &mut self,
        cx: &mut Context<'_>,
        socket: &mut Socket,
        bytes_max: usize,
        sink: Sink<'_>,
    ) -> Poll<io::Result<bool>> {
        let mut has_data = false;
        while !has_data {
            self.check()?;
            if self.is_read_closed {
                break;
            }

            let mut sink = |bytes: &[u8]| {
                has_data |= !bytes.is_empty();
                sink(bytes);
            };
            ready!(self.receive(socket, bytes_max, |tcp, buffer| poll_read(tcp, cx, buffer), &mut sink))?;
        }
        Poll::Ready(Ok(has_data))
    }

    /// `buffer` must have [`READ_BYTES_MAX`] bytes. Plaintext is shorter than its ciphertext, so it always fits.
    pub(super) fn poll_read_into(
        &mut self,
        cx: &mut Context<'_>,
        socket: &mut Socket,
        buffer: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        let mut count = 0;
        ready!(self.poll_read(cx, socket, READ_BYTES_MAX, &mut |bytes| {
            buffer[count..][..bytes.len()].copy_from_slice(bytes);
            count += bytes.len();
        }))?;
        Poll::Ready(Ok(count))
    }

    /// Returns whether anything but complete control records has arrived.
    pub(super) fn finds_input(
        &mut self,
        socket: &mut Socket,
        read: impl Fn(&mut TcpStream, &mut [u8]) -> Poll<io::Result<usize>>,
    ) -> bool {
        // The second read finds a FIN behind control records.
        for _ in 0..2 {
            if self.is_read_closed || self.error.is_some() {
                break;
            }
            let mut has_data = false;
            match self.receive(socket, READ_BYTES_MAX, &read, &mut |_| has_data = true) {
                Poll::Pending => return !self.partial.is_empty(),
                Poll::Ready(Ok(())) if !has_data => {}
                Poll::Ready(_) => break,
            }
        }
        true
    }

    pub(super) fn send(&mut self, socket: &mut Socket, first: &[u8], then: &[u8]) -> io::Result<()> {
        if self.is_write_closed {
            return Err(ErrorKind::BrokenPipe.into());
        }
        Output::with(socket, |output| {
            let mut parts = first.chunks(READ_BYTES_MAX).chain(then.chunks(READ_BYTES_MAX));
            parts.try_for_each(|part| self.resume(Operation::Send(part), output))
        })
    }

    pub(super) fn send_close_notify(&mut self, socket: &mut Socket) -> io::Result<()> {
        if std::mem::replace(&mut self.is_write_closed, true) || self.state().is_handshaking() {
            return Ok(());
        }
        Output::with(socket, |output| self.resume(Operation::Close, output))
    }

    fn check(&self) -> io::Result<()> {
        self.error.clone().map_or(Ok(()), |error| Err(invalid_data(error)))
    }

    /// Reads once, and handles all complete records.
    fn receive(
        &mut self,
        socket: &mut Socket,
        bytes_max: usize,
        read: impl FnOnce(&mut TcpStream, &mut [u8]) -> Poll<io::Result<usize>>,
        sink: Sink<'_>,
    ) -> Poll<io::Result<()>> {
        let kept = self.partial.len();
        if kept > HANDSHAKE_BYTES_MAX {
            return Poll::Ready(Err(invalid_data(InvalidMessage::HandshakePayloadTooLarge.into())));
        }

        INPUT.with_borrow_mut(|input| {
            let count =
                ready!(read(&mut socket.tcp, &mut input[kept..READ_BYTES_MAX.min(kept + bytes_max)]))?;
            if count == 0 && kept > 0 {
                return Poll::Ready(Err(io::Error::new(
                    ErrorKind::UnexpectedEof,
                    "connection closed inside a TLS record",
                )));
            }
            self.is_read_closed = count == 0;
            self.received_bytes = self.received_bytes.saturating_add(count);

            let input = &mut input[..kept + count];
            input[..kept].copy_from_slice(&self.partial);
            // A failed write must not hide the data. The next read or write fails, too.
            let _ = Output::with(socket, |output| {
                let used = self.process(input, Operation::Receive(sink), output);
                self.partial = input[used..].to_vec();
                Ok(())
            });
            Poll::Ready(Ok(()))
        })
    }

    /// Performs an operation without new input. rustls must see the partial input in every call: it keeps offsets into it.
    fn resume(&mut self, operation: Operation<'_>, output: &mut Output<'_>) -> io::Result<()> {
        self.check()?;
        let mut partial = std::mem::take(&mut self.partial);
        let used = self.process(&mut partial, operation, output);
        self.partial = if used == 0 { partial } else { partial[used..].to_vec() };
        self.check()
    }

    /// Returns the number of bytes of `input` that rustls no longer needs.
    fn process(&mut self, input: &mut [u8], mut operation: Operation<'_>, output: &mut Output<'_>) -> usize {
        let mut used = 0;
        // After an error, only the alert that explains it remains to be sent.
        while self.error.is_none() || self.state().wants_write() {
            let input = &mut input[used..];
            let step = match &mut self.connection {
                Connection::Client(client) => {
                    step(client.process_tls_records(input), &mut used, &mut operation, output)
                }
                Connection::Server(server) => {
                    step(server.process_tls_records(input), &mut used, &mut operation, output)
                }
            };
            match step {
                Ok(Step::Continue) => {}
                Ok(Step::PeerClosed) => self.is_read_closed = true,
                Ok(Step::Done) => break,
                Err(_) if self.error.is_some() => break,
                Err(error) => self.error = Some(error),
            }
        }
        // Whatever follows `close_notify` is ignored (RFC 8446, section 6.1).
        if self.is_read_closed || self.error.is_some() { input.len() } else { used }
    }
}

/// Does what one state of rustls asks for.
fn step<Side>(
    status: UnbufferedStatus<'_, '_, Side>,
    used: &mut usize,
    operation: &mut Operation<'_>,
    output: &mut Output<'_>,
) -> Result<Step, rustls::Error> {
    *used += status.discard;
    match (status.state?, operation) {
        (ConnectionState::ReadTraffic(mut traffic), Operation::Receive(sink)) => {
            while let Some(record) = traffic.next_record().transpose()? {
                *used += record.discard;
                sink(record.payload);
            }
            Ok(Step::Continue)
        }
        (ConnectionState::EncodeTlsData(mut record), _) => {
            output.append(HANDSHAKE_BYTES_MAX, |space| record.encode(space)).map(|()| Step::Continue)
        }
        (ConnectionState::TransmitTlsData(transmission), _) => {
            transmission.done();
            Ok(Step::Continue)
        }
        (ConnectionState::PeerClosed, _) => Ok(Step::PeerClosed),
        (ConnectionState::WriteTraffic(mut traffic), Operation::Send(bytes)) => {
            output.append(bytes.len(), |space| traffic.encrypt(bytes, space)).map(|()| Step::Done)
        }
        (ConnectionState::WriteTraffic(mut traffic), Operation::Close) => {
            output.append(0, |space| traffic.queue_close_notify(space)).map(|()| Step::Done)
        }
        (_, Operation::Send(_)) => Err(rustls::Error::EncryptError),
        (_, Operation::Receive(_) | Operation::Close) => Ok(Step::Done),
    }
}

/// Collects records, so that they leave in one write.
struct Output<'a> {
    socket: &'a mut Socket,
    buffer: &'a mut [u8],
    filled: usize,
    sent: io::Result<()>,
}

impl Output<'_> {
    /// Sends what `function` appends, even if it fails: that is an alert.
    fn with(socket: &mut Socket, function: impl FnOnce(&mut Output<'_>) -> io::Result<()>) -> io::Result<()> {
        OUTPUT.with_borrow_mut(|buffer| {
            let mut output = Output { socket, buffer, filled: 0, sent: Ok(()) };
            let result = function(&mut output);
            output.flush();
            result.and(output.sent)
        })
    }

    /// Lets `write` append the records for up to `plaintext_bytes` bytes.
    fn append<E>(
        &mut self,
        plaintext_bytes: usize,
        write: impl FnOnce(&mut [u8]) -> Result<usize, E>,
    ) -> Result<(), rustls::Error> {
        if self.filled + plaintext_bytes + OVERHEAD_BYTES_MAX > self.buffer.len() {
            self.flush();
        }
        self.filled += write(&mut self.buffer[self.filled..]).map_err(|_| rustls::Error::EncryptError)?;
        Ok(())
    }

    fn flush(&mut self) {
        let filled = std::mem::take(&mut self.filled);
        if filled > 0 && self.sent.is_ok() {
            self.sent = self.socket.send(&self.buffer[..filled], &[]);
        }
    }
}

fn invalid_data(error: rustls::Error) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, error)
}
