//! Refuses long chains of certificates before anybody verifies them.
//!
//! The authority of a bank signs every certificate itself. The library would try all ways through a
//! chain that a stranger has made up, which takes up to seconds and blocks the event loop.

use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, Error, SignatureScheme};

/// Certificates behind the first one. Some programs send that of the authority, too.
const MAX_INTERMEDIATES: usize = 1;

/// Verifies only certificates that the authority may have signed itself.
#[derive(Debug)]
pub(super) struct Direct<V: ?Sized>(pub Arc<V>);

fn check(behind: &[CertificateDer<'_>]) -> Result<(), Error> {
    match behind.len() {
        0..=MAX_INTERMEDIATES => Ok(()),
        _ => Err(CertificateError::UnknownIssuer.into()),
    }
}

/// What both kinds of verifiers do with signatures.
macro_rules! forward_signatures {
    () => {
        fn verify_tls12_signature(
            &self,
            message: &[u8],
            own: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.0.verify_tls12_signature(message, own, signed)
        }

        fn verify_tls13_signature(
            &self,
            message: &[u8],
            own: &CertificateDer<'_>,
            signed: &DigitallySignedStruct,
        ) -> Result<HandshakeSignatureValid, Error> {
            self.0.verify_tls13_signature(message, own, signed)
        }

        fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
            self.0.supported_verify_schemes()
        }
    };
}

impl<V: ClientCertVerifier + ?Sized> ClientCertVerifier for Direct<V> {
    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        behind: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        check(behind)?;
        self.0.verify_client_cert(own, behind, now)
    }

    fn client_auth_mandatory(&self) -> bool {
        self.0.client_auth_mandatory()
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.0.root_hint_subjects()
    }

    forward_signatures!();
}

impl<V: ServerCertVerifier + ?Sized> ServerCertVerifier for Direct<V> {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        behind: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        ocsp: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        check(behind)?;
        self.0.verify_server_cert(own, behind, name, ocsp, now)
    }

    forward_signatures!();
}
