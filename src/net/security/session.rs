//! The encryption of one connection, between a socket that does not block and the plain bytes.

use std::io::{self, ErrorKind, Read, Write};
use std::ops::Range;

use rustls::Connection;
use rustls::pki_types::CertificateDer;

use super::certificate::{self, Certificate, Subject};
use super::{SecurityError, refuses_certificate};

/// Bytes that one read of the socket takes at most. A record has up to 16 KiB.
const READ_BYTES: usize = 16 * 1024 + 1024;
/// The most bytes that may arrive without a plain one among them. The library alone would collect
/// twice as many for one message of a handshake (Q5).
const MAX_UNDECRYPTED_BYTES: usize = 32 * 1024;

/// Parses a certificate, which must name `expected` if that is given. The name in the handshake is
/// not enough: the hosts in a server's certificate may look like the name of another server.
///
/// # Errors
///
/// The certificate names somebody else.
pub(crate) fn subject(
    chain: Option<&[CertificateDer<'_>]>,
    expected: Option<&Subject>,
) -> Result<Option<Certificate>, SecurityError> {
    let Some(certificate) = chain.and_then(|chain| chain.first()) else { return Ok(None) };
    let parsed = certificate::parse(certificate)?;
    match expected.filter(|expected| **expected != parsed.subject).cloned() {
        Some(expected) => Err(SecurityError::WrongSubject { found: parsed.subject, expected }),
        None => Ok(Some(parsed)),
    }
}

pub(crate) struct Session {
    tls: Connection,
    /// Space for bytes from the socket. Those in `waiting` are not decrypted yet.
    arrived: Vec<u8>,
    waiting: Range<usize>,
    /// The bytes that the library has taken since the last plain ones.
    undecrypted: usize,
    /// The last read of the socket took everything.
    is_dry: bool,
    /// The other end has sent its farewell, which no further event announces.
    has_ended: bool,
    /// Whom the other end has to be.
    expected: Option<Subject>,
    peer: Option<Certificate>,
}

impl Session {
    /// The other end must be `expected`, if that is given.
    pub(crate) fn new(tls: Connection, expected: Option<Subject>) -> Session {
        Session {
            tls,
            arrived: Vec::new(),
            waiting: 0..0,
            undecrypted: 0,
            is_dry: false,
            has_ended: false,
            expected,
            peer: None,
        }
    }

    /// The certificate of the other end, if it showed one.
    pub(crate) fn peer(&self) -> Option<&Certificate> {
        self.peer.as_ref()
    }

    /// Whether both ends have proved who they are.
    pub(crate) fn is_established(&self) -> bool {
        !self.tls.is_handshaking()
    }

    /// Reads decrypted bytes. Returns how many, and whether more may follow without another event
    /// of the socket. Zero bytes are the end of the stream.
    ///
    /// If `is_thorough` is set, a read of the socket that does not fill its space is no proof that
    /// everything was taken.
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
        is_thorough: bool,
    ) -> io::Result<(usize, bool)> {
        loop {
            match self.tls.reader().read(space) {
                Ok(count) => {
                    self.undecrypted = 0;
                    let has_taken_all = count < space.len() && self.waiting.is_empty() && !self.has_ended;
                    return Ok((count, !(has_taken_all && self.is_dry)));
                }
                // The other end closed the socket without a farewell.
                Err(e) if e.kind() == ErrorKind::UnexpectedEof => return Ok((0, false)),
                Err(e) if e.kind() == ErrorKind::WouldBlock => {}
                Err(e) => return Err(e),
            }
            if self.waiting.is_empty() {
                if self.is_dry {
                    return Err(ErrorKind::WouldBlock.into());
                }
                self.arrived.resize(READ_BYTES, 0);
                let count = socket.read(&mut self.arrived)?;
                self.waiting = 0..count;
                self.is_dry = count > 0 && count < READ_BYTES && !is_thorough;
            }
            self.decrypt(socket)?;
        }
    }

    /// Decrypts a part of what has arrived. At the end of the stream, nothing has.
    fn decrypt<S: Write>(&mut self, socket: &mut S) -> io::Result<()> {
        if self.undecrypted > MAX_UNDECRYPTED_BYTES {
            return Err(io::Error::new(ErrorKind::InvalidData, "a message of its TLS handshake is too long"));
        }
        let taken = self.tls.read_tls(&mut &self.arrived[self.waiting.clone()])?;
        self.waiting.start += taken;
        self.undecrypted += taken;
        let was_established = self.is_established();
        let processed = self.tls.process_new_packets();
        // Parts of the handshake, or an alert that tells the other end what is wrong.
        match self.send(socket) {
            Err(e) if processed.is_ok() && e.kind() != ErrorKind::WouldBlock => return Err(e),
            _ => {}
        }
        let refused = |why: SecurityError| io::Error::new(ErrorKind::PermissionDenied, why);
        let failed = |e: rustls::Error| match was_established && !refuses_certificate(&e) {
            // Somebody has damaged what one end sent, and earlier requests may have taken effect.
            true => io::Error::new(ErrorKind::InvalidData, SecurityError::Tls(e)),
            false => refused(e.into()),
        };
        self.has_ended = processed.map_err(failed)?.peer_has_closed();
        if !was_established && self.is_established() {
            self.peer = subject(self.tls.peer_certificates(), self.expected.as_ref()).map_err(refused)?;
        }
        Ok(())
    }

    /// Notes that an event may have announced new bytes at the socket.
    pub(crate) fn look_again(&mut self) {
        self.is_dry = false;
    }

    /// Encrypts and sends bytes. Returns how many were taken, at least one.
    ///
    /// # Errors
    ///
    /// [`ErrorKind::WouldBlock`] until the handshake is done and earlier bytes have left, and the
    /// errors of the socket.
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

    /// Sends what is encrypted already.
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

    /// Queues the farewell without which some programs take the end of the stream for an attack.
    pub(crate) fn say_farewell(&mut self) {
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
