//! Reads and parses certificates and keys.

use std::net::IpAddr;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::{fmt, fs};

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use x509_parser::prelude::{FromDer, GeneralName, X509Certificate};

use super::error::{SecurityError, invalid, io_error};
use super::files::OTHERS;
use super::users::server_named_like;
use crate::base::os::whole::{self, SizeLimit};
use crate::base::types::NodeId;

/// The file with the certificate of the bank's authority.
pub(crate) const AUTHORITY: &str = "ca.crt";

/// The prefix of a user's generation in the organizational unit of the user's certificate.
pub(crate) const GENERATION: &str = "generation ";

/// The number of hexadecimal digits in a serial number. The authority issues numbers of 20 bytes.
const SERIAL_DIGITS: usize = 40;

/// The server or user that a certificate identifies.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Debug)]
pub enum CertificateSubject {
    Server(NodeId),
    User(String),
}

impl fmt::Display for CertificateSubject {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            CertificateSubject::Server(server) => write!(f, "{server}"),
            CertificateSubject::User(name) => f.write_str(name),
        }
    }
}

/// The name by which other programs verify a server, whatever its address is.
pub(crate) fn dns_name(server: NodeId) -> String {
    server.to_string().to_lowercase()
}

/// Returns the paths of the certificate and of the key of a server or user.
pub(crate) fn files(dir: &Path, subject: &CertificateSubject) -> [PathBuf; 2] {
    ["crt", "key"].map(|kind| dir.join(format!("{subject}.{kind}")))
}

/// Like [`files`], for a caller that replaces or removes them.
///
/// # Errors
///
/// They may be another's. On a volume that ignores case, the server `S1` shares its files with a
/// stored user `s1`, although no new user may have that name.
pub(crate) fn files_to_change(
    dir: &Path,
    subject: &CertificateSubject,
) -> Result<[PathBuf; 2], SecurityError> {
    let paths = files(dir, subject);
    let holder = read(&paths[0]).ok().map(|found| found.subject);

    let remedy = match (subject, &holder) {
        (CertificateSubject::User(name), _) => {
            // A server's key stays even if its certificate is missing or damaged.
            let is_taken = holder.as_ref() != Some(subject) && paths.iter().any(|path| path.exists());
            server_named_like(name).filter(|_| is_taken).map(|server| {
                format!("may be a file of the server {server}, if this volume ignores case; add the user under another name")
            })
        }
        (CertificateSubject::Server(server), Some(CertificateSubject::User(name))) => {
            (server_named_like(name) == Some(*server)).then(|| {
                format!(
                    "belongs to the user {name}, because this volume ignores case; add that user under another name, \
                     and run `bank user remove {name}`"
                )
            })
        }
        (CertificateSubject::Server(_), _) => None,
    };
    match remedy {
        Some(remedy) => Err(invalid(&paths[0], remedy)),
        None => Ok(paths),
    }
}

/// Fails if `path` is known not to exist. A file in an unreadable directory passes, because it may
/// exist.
pub(super) fn require(path: &Path, remedy: &'static str) -> Result<(), SecurityError> {
    if let Ok(false) = path.try_exists() {
        Err(SecurityError::Missing { path: path.into(), remedy })
    } else {
        Ok(())
    }
}

/// Reads the certificates in a file.
///
/// # Errors
///
/// The file cannot be read, or holds no certificate.
pub(crate) fn read_chain(path: &Path) -> Result<Vec<CertificateDer<'static>>, SecurityError> {
    let text = whole::read(path, whole::CERTIFICATE).map_err(io_error(path, "read"))?;
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(&text).collect();
    let chain = chain.map_err(|e| invalid(path, format!("is no certificate: {e}")))?;
    if chain.is_empty() { Err(invalid(path, "holds no certificate")) } else { Ok(chain) }
}

/// Reads a private key.
///
/// # Errors
///
/// The file cannot be read or holds no key, or other users of the machine can read it.
pub(crate) fn read_key(path: &Path) -> Result<PrivateKeyDer<'static>, SecurityError> {
    let text = read_secret(path, whole::CERTIFICATE)?;
    PrivateKeyDer::from_pem_slice(text.as_bytes()).map_err(|e| invalid(path, format!("is no key: {e}")))
}

/// Reads a file that only its owner and its group may read.
///
/// # Errors
///
/// The file cannot be read, or others can read it as well.
pub(crate) fn read_secret(path: &Path, limit: SizeLimit) -> Result<String, SecurityError> {
    if fs::metadata(path).map_err(io_error(path, "read"))?.mode() & OTHERS != 0 {
        return Err(SecurityError::Exposed(path.into()));
    }
    whole::read_text(path, limit).map_err(io_error(path, "read"))
}

/// The contents of a certificate.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Certificate {
    pub subject: CertificateSubject,
    /// The names and IP addresses by which a server can be reached.
    pub hosts: Vec<String>,
    /// The [generation](super::users::User::generation) of a user.
    pub generation: Option<String>,
    /// The expiry, in seconds since 1970.
    pub expires: i64,
    /// The serial number, in the form of [`parse_serial`]. The authority derives it from the key,
    /// so it is empty in a certificate that has yet to be issued.
    pub serial: String,
}

/// Parses a certificate of this bank. It checks neither the signature nor the expiry.
///
/// # Errors
///
/// `der` is not a certificate, or has no common name.
pub fn parse(der: &[u8]) -> Result<Certificate, SecurityError> {
    let (_, parsed) = X509Certificate::from_der(der)?;
    let name = parsed.subject().iter_common_name().next().and_then(|name| name.as_str().ok());
    let name = name.ok_or(SecurityError::Nameless)?.to_string();
    let is_for_servers =
        parsed.extended_key_usage().ok().flatten().is_some_and(|usage| usage.value.server_auth);
    let number = name.strip_prefix('S').and_then(|digits| digits.parse().ok());
    let subject = match number.filter(|_| is_for_servers) {
        Some(number) => CertificateSubject::Server(NodeId(number)),
        None => CertificateSubject::User(name),
    };
    let names = parsed.subject_alternative_name().ok().flatten();
    let hosts = names.iter().flat_map(|names| &names.value.general_names).filter_map(host).collect();
    let unit = parsed.subject().iter_organizational_unit().next().and_then(|unit| unit.as_str().ok());
    let generation = unit.and_then(|unit| unit.strip_prefix(GENERATION)).map(String::from);
    let expires = parsed.validity().not_after.timestamp();
    let serial = format!("{:0SERIAL_DIGITS$x}", parsed.serial);
    Ok(Certificate { subject, hosts, generation, expires, serial })
}

/// Parses a serial number as `bank cert` or OpenSSL shows it, and returns it as `bank cert` does.
/// OpenSSL omits leading zeros.
pub(crate) fn parse_serial(text: &str) -> Option<String> {
    let digits = text.replace(':', "").to_ascii_lowercase();
    let fits = [SERIAL_DIGITS - 4, SERIAL_DIGITS - 2, SERIAL_DIGITS].contains(&digits.len());
    (fits && digits.bytes().all(|byte| byte.is_ascii_hexdigit()))
        .then(|| format!("{digits:0>SERIAL_DIGITS$}"))
}

/// Reads the first certificate in a file.
///
/// # Errors
///
/// The file cannot be read, or holds no certificate with a common name.
pub fn read(path: &Path) -> Result<Certificate, SecurityError> {
    parse(&read_chain(path)?[0]).map_err(|e| invalid(path, e))
}

fn host(name: &GeneralName) -> Option<String> {
    match *name {
        GeneralName::DNSName(name) => Some(name.into()),
        GeneralName::IPAddress(bytes) => {
            let short = <[u8; 4]>::try_from(bytes).map(IpAddr::from);
            Some(short.or(<[u8; 16]>::try_from(bytes).map(IpAddr::from)).ok()?.to_string())
        }
        _ => None,
    }
}
