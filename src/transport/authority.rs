//! The certificate authority of a bank, which signs the certificates of its servers and users.

use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256,
};
use rustls::pki_types::{CertificateDer, ServerName};
use x509_parser::prelude::{FromDer, X509Certificate};

use crate::base::os::{durable, whole};
use crate::net::security::certificate::{
    AUTHORITY, Certificate, CertificateSubject, GENERATION, dns_name, files_to_change, read_chain,
    read_secret,
};
use crate::net::security::error::{SecurityError, invalid, io_error};
use crate::net::security::files::{PUBLIC, SECRET, write};

const KEY: &str = "ca.key";
const DAY: u64 = 24 * 3600;
/// Certificates are valid from this long ago, because the clocks of other machines may be behind.
const BACKDATING: Duration = Duration::from_secs(DAY);
const AUTHORITY_LIFE: Duration = Duration::from_secs(3650 * DAY);
/// Apple's systems refuse certificates that are valid for more than 825 days, which include the
/// back-dating and the last second.
const CERTIFICATE_LIFE: Duration = Duration::from_secs(825 * DAY - BACKDATING.as_secs() - 1);

impl From<rcgen::Error> for SecurityError {
    fn from(error: rcgen::Error) -> SecurityError {
        SecurityError::Issue(error.to_string())
    }
}

pub struct Authority {
    issuer: Issuer<'static, KeyPair>,
}

impl Authority {
    /// Opens the authority in the directory `dir`, or creates one for this bank if there is none.
    ///
    /// # Errors
    ///
    /// The authority's files cannot be read or written, or only one of them exists.
    pub(crate) fn open_or_create(dir: &Path, cluster_id: u128) -> Result<Authority, SecurityError> {
        if dir.join(AUTHORITY).exists() || dir.join(KEY).exists() {
            return Authority::open(dir);
        }
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        // The name differs from that of any other bank's authority.
        params.distinguished_name.push(DnType::CommonName, format!("ShardPaxosBank {cluster_id:032x}"));
        set_validity(&mut params, SystemTime::now() + AUTHORITY_LIFE);
        let key = generate_key()?;
        let certificate = params.self_signed(&key)?;
        write(&dir.join(KEY), &key.serialize_pem(), SECRET)?;
        write(&dir.join(AUTHORITY), &certificate.pem(), PUBLIC)?;
        Ok(Authority { issuer: Issuer::new(params, key) })
    }

    /// Opens the authority whose key is in `dir`. While one authority replaces another, the file of
    /// certificates has both.
    ///
    /// # Errors
    ///
    /// The authority's files cannot be read, or do not belong together.
    pub fn open(dir: &Path) -> Result<Authority, SecurityError> {
        let certificate = dir.join(AUTHORITY);
        let key = dir.join(KEY);
        let trusted = read_chain(&certificate)?;
        let key_text =
            read_secret(&key, whole::CERTIFICATE).map_err(|e| SecurityError::NoAuthorityKey(e.into()))?;
        let pair = KeyPair::from_pem(&key_text).map_err(|e| invalid(&key, e))?;
        let has_key = |der: &&CertificateDer| {
            let parsed = X509Certificate::from_der(der);
            parsed.is_ok_and(|(_, parsed)| {
                *parsed.public_key().subject_public_key.data == *pair.public_key_raw()
            })
        };
        let foreign = format!(
            "is not the key of any certificate authority in {}; add its certificate there",
            certificate.display()
        );
        let own = trusted.iter().find(has_key).ok_or_else(|| invalid(&key, foreign))?;
        Ok(Authority { issuer: Issuer::from_ca_cert_der(own, pair).map_err(|e| invalid(&key, e))? })
    }

    /// Issues a certificate with a new key, and writes both. They replace older ones.
    ///
    /// # Errors
    ///
    /// A host name is invalid, or a file is another's or cannot be written.
    pub fn issue(&self, dir: &Path, wanted: &Certificate) -> Result<(), SecurityError> {
        let Certificate { subject, hosts, generation, expires, .. } = wanted;
        let mut names: Vec<String> = hosts.clone();
        if let CertificateSubject::Server(server) = subject {
            let own = dns_name(*server);
            names.retain(|name| *name != own);
            names.insert(0, own);
        }
        let [certificate_file, key_file] = files_to_change(dir, subject)?;
        let mut params = CertificateParams::new(names).map_err(|e| invalid(&certificate_file, e))?;
        params.distinguished_name.push(DnType::CommonName, subject.to_string());
        if let Some(generation) = generation {
            params
                .distinguished_name
                .push(DnType::OrganizationalUnitName, format!("{GENERATION}{generation}"));
        }
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if matches!(subject, CertificateSubject::Server(_)) {
            params.extended_key_usages.push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, UNIX_EPOCH + Duration::from_secs(expires.unsigned_abs()));
        let key = generate_key()?;
        let certificate = params.signed_by(&key, &self.issuer)?;
        write(&key_file, &key.serialize_pem(), SECRET)?;
        write(&certificate_file, &certificate.pem(), PUBLIC)
    }
}

/// Returns the expiry of a certificate that is issued now, in seconds since 1970.
pub(crate) fn usual_expiry() -> i64 {
    (SystemTime::now() + CERTIFICATE_LIFE).duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as i64
}

/// Validates an additional host name for the certificate of a server.
///
/// # Errors
///
/// `host` is neither a host name, which may begin with `*.`, nor an IP address.
pub(crate) fn check_host(host: &str) -> Result<(), SecurityError> {
    let checked = ServerName::try_from(host.trim_prefix("*."));
    checked.map(drop).map_err(|_| SecurityError::Host(host.into()))
}

/// Generates a P-256 key. Handshakes run in the event loop, and take many times as long with the
/// library's default, P-384.
fn generate_key() -> Result<KeyPair, rcgen::Error> {
    KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
}

fn set_validity(params: &mut CertificateParams, expires: SystemTime) {
    params.not_before = (SystemTime::now() - BACKDATING).into();
    params.not_after = expires.into();
}

/// Creates the directory for the secrets of a bank, unless it exists.
///
/// # Errors
///
/// The parent directory cannot be written.
pub fn create_dir(dir: &Path) -> Result<(), SecurityError> {
    durable::create_private_dirs(dir).map_err(io_error(dir, "created"))
}
