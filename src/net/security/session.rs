//! The TLS session of one connection, between a non-blocking socket and the plaintext.

use std::io::{self, ErrorKind, Read, Write};
use std::ops::Range;

use rustls::Connection;
use rustls::pki_types::CertificateDer;

use super::certificate::{self, Certificate, CertificateSubject};
use super::{SecurityError, refuses_certificate};

/// The maximum size of one read of the socket. A TLS record has up to 16 KiB.
const READ_BYTES: usize = 16 * 1024 + 1024;
/// The maximum number of bytes that may arrive without yielding any plaintext. Without this limit,
/// rustls would collect twice as many for one message of a handshake (Q5).
const MAX_BYTES_WITHOUT_PLAINTEXT: usize = 32 * 1024;

/// Parses the first certificate of `chain`, which must name `expected` if that is given. Returns
/// `None` if no certificate was presented.
///
/// The name in the handshake is not enough: the hosts in a server's certificate may look like the
/// name of another server.
///
/// # Errors
///
/// The certificate cannot be parsed, or names somebody else.
pub(crate) fn checked_certificate(
    chain: Option<&[CertificateDer<'_>]>,
    expected: Option<&CertificateSubject>,
) -> Result<Option<Certificate>, SecurityError> {
    let Some(certificate) = chain.and_then(|chain| chain.first()) else { return Ok(None) };
    let parsed = certificate::parse(certificate)?;
    match expected.filter(|expected| **expected != parsed.subject).cloned() {
        Some(expected) => Err(SecurityError::WrongSubject { found: parsed.subject, expected }),
        None => Ok(Some(parsed)),
    }
}

pub(crate) struct TlsSession {
    tls: Connection,
    /// The buffer for bytes from the socket. The range `waiting` is not decrypted yet.
    arrived: Vec<u8>,
    waiting: Range<usize>,
    /// The number of bytes that rustls has consumed since it last yielded plaintext.
    bytes_since_plaintext: usize,
    /// Whether the last read of the socket took everything.
    is_drained: bool,
    /// Whether the other end has sent `close_notify`, which no further event announces.
    has_ended: bool,
    /// The required identity of the other end, if there is one.
    expected: Option<CertificateSubject>,
    peer: Option<Certificate>,
}

impl TlsSession {
    /// Creates a session whose other end must be `expected`, if that is given.
    pub(crate) fn new(tls: Connection, expected: Option<CertificateSubject>) -> TlsSession {
        TlsSession {
            tls,
            arrived: Vec::new(),
            waiting: 0..0,
            bytes_since_plaintext: 0,
            is_drained: false,
            has_ended: false,
            expected,
            peer: None,
        }
    }

    /// The certificate of the other end, if it presented one.
    pub(crate) fn peer(&self) -> Option<&Certificate> {
        self.peer.as_ref()
    }

    /// Whether the handshake is complete.
    pub(crate) fn is_established(&self) -> bool {
        !self.tls.is_handshaking()
    }

    /// Reads decrypted bytes into `space`. Returns their number, and whether more may follow
    /// without another event of the socket. Zero bytes mean the end of the stream.
    ///
    /// If `distrusts_short_reads` is set, a read of the socket that does not fill its buffer is no
    /// proof that everything was taken.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::WouldBlock`] if nothing is left, [`ErrorKind::PermissionDenied`] if one end
    /// refuses the other and has read nothing from it, [`ErrorKind::InvalidData`] if the bytes are
    /// damaged, and the errors of the socket.
    pub(crate) fn read<S: Read + Write>(
        &mut self,
        socket: &mut S,
        space: &mut [u8],
        distrusts_short_reads: bool,
    ) -> io::Result<(usize, bool)> {
        loop {
            match self.tls.reader().read(space) {
                Ok(count) => {
                    self.bytes_since_plaintext = 0;
                    let has_taken_all = count < space.len() && self.waiting.is_empty() && !self.has_ended;
                    return Ok((count, !(has_taken_all && self.is_drained)));
                }
                // The other end closed the socket without `close_notify`.
                Err(e) if e.kind() == ErrorKind::UnexpectedEof => return Ok((0, false)),
                Err(e) if e.kind() == ErrorKind::WouldBlock => {}
                Err(e) => return Err(e),
            }
            if self.waiting.is_empty() {
                if self.is_drained {
                    return Err(ErrorKind::WouldBlock.into());
                }
                self.arrived.resize(READ_BYTES, 0);
                let count = socket.read(&mut self.arrived)?;
                self.waiting = 0..count;
                self.is_drained = count > 0 && count < READ_BYTES && !distrusts_short_reads;
            }
            self.decrypt(socket)?;
        }
    }

    /// Decrypts a part of the bytes that have arrived. At the end of the stream there are none,
    /// which signals that end to rustls.
    fn decrypt<S: Write>(&mut self, socket: &mut S) -> io::Result<()> {
        if self.bytes_since_plaintext > MAX_BYTES_WITHOUT_PLAINTEXT {
            return Err(io::Error::new(ErrorKind::InvalidData, "a message of its TLS handshake is too long"));
        }
        let taken = self.tls.read_tls(&mut &self.arrived[self.waiting.clone()])?;
        self.waiting.start += taken;
        self.bytes_since_plaintext += taken;
        let was_established = self.is_established();
        let processed = self.tls.process_new_packets();
        // Sends parts of the handshake, or an alert that tells the other end what is wrong.
        match self.send(socket) {
            Err(e) if processed.is_ok() && e.kind() != ErrorKind::WouldBlock => return Err(e),
            _ => {}
        }
        let refused = |why: SecurityError| io::Error::new(ErrorKind::PermissionDenied, why);
        let failed = |e: rustls::Error| match was_established && !refuses_certificate(&e) {
            // The data was damaged in transit, and earlier requests may have taken effect.
            true => io::Error::new(ErrorKind::InvalidData, SecurityError::Tls(e)),
            false => refused(e.into()),
        };
        self.has_ended = processed.map_err(failed)?.peer_has_closed();
        if !was_established && self.is_established() {
            self.peer =
                checked_certificate(self.tls.peer_certificates(), self.expected.as_ref()).map_err(refused)?;
        }
        Ok(())
    }

    /// Makes the next read try the socket again, because new bytes may have arrived.
    pub(crate) fn expect_input(&mut self) {
        self.is_drained = false;
    }

    /// Encrypts and sends `bytes`. Returns the number that were accepted, at least one.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::WouldBlock`] until the handshake is done and earlier bytes have been sent, and
    /// the errors of the socket.
    pub(crate) fn write<S: Write>(&mut self, socket: &mut S, bytes: &[u8]) -> io::Result<usize> {
        self.send(socket)?;
        if self.tls.is_handshaking() {
            return Err(ErrorKind::WouldBlock.into());
        }
        let count = self.tls.writer().write(bytes)?;
        match self.send(socket) {
            Err(e) if e.kind() != ErrorKind::WouldBlock => Err(e),
            _ => Ok(count),
        }
    }

    /// Sends the bytes that are already encrypted.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::WouldBlock`] if the socket does not take everything, and its other errors.
    pub(crate) fn send<S: Write>(&mut self, socket: &mut S) -> io::Result<()> {
        while self.tls.wants_write() {
            match self.tls.write_tls(socket) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(_) => {}
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
        Ok(())
    }

    /// Whether encrypted bytes wait for the socket.
    pub(crate) fn wants_write(&self) -> bool {
        self.tls.wants_write()
    }

    /// Queues the TLS `close_notify`, without which some programs mistake the end of the stream for
    /// an attack.
    pub(crate) fn queue_close_notify(&mut self) {
        self.tls.send_close_notify();
    }

    /// Frees the memory that an idle connection does not need.
    pub(crate) fn release(&mut self) {
        if self.waiting.is_empty() {
            self.arrived = Vec::new();
        }
    }

    pub(crate) fn buffer_bytes(&self) -> usize {
        self.arrived.capacity()
    }
}
