//! The errors in handling a bank's certificates, keys and users.

use std::fmt::Display;
use std::io;
use std::path::{Path, PathBuf};

use x509_parser::error::X509Error;

use super::certificate::CertificateSubject;
use super::explain;
use crate::base::shell::quoted;

/// Why a certificate, a key or the list of users cannot be used. A message about a file names it.
#[derive(Debug, thiserror::Error)]
pub enum SecurityError {
    #[error("{path}: cannot be {done}: {source}")]
    Io { path: PathBuf, done: &'static str, source: io::Error },
    #[error("{path}: there is none; {remedy}")]
    Missing { path: PathBuf, remedy: &'static str },
    #[error("{0}: every user of this machine can read it; `chmod 600 {word}` keeps it secret", word = quoted(.0))]
    Exposed(PathBuf),
    #[error("{path}: {why}")]
    Invalid { path: PathBuf, why: String },
    #[error("{path}:{line}: {message}")]
    Syntax { path: PathBuf, line: usize, message: String },
    #[error("{0}; only the machine that keeps the authority's key can issue certificates")]
    NoAuthorityKey(Box<SecurityError>),
    #[error("{0:?} is no host name or IP address; give one without a port")]
    Host(String),
    #[error("cannot issue a certificate: {0}")]
    Issue(String),
    #[error(transparent)]
    Malformed(#[from] x509_parser::nom::Err<X509Error>),
    #[error("the certificate names no server or user")]
    Nameless,
    #[error("its certificate is for {found}, not for {expected}")]
    WrongSubject { found: CertificateSubject, expected: CertificateSubject },
    #[error("{}", explain(.0))]
    Tls(#[from] rustls::Error),
}

/// Returns a function that wraps an I/O error on `path`. `done` is the failed action, such as
/// "read" or "written".
pub(crate) fn io_error(path: &Path, done: &'static str) -> impl Fn(io::Error) -> SecurityError {
    move |source| SecurityError::Io { path: path.into(), done, source }
}

/// Returns the error for a file with invalid contents.
pub(crate) fn invalid(path: &Path, why: impl Display) -> SecurityError {
    SecurityError::Invalid { path: path.into(), why: why.to_string() }
}
