//! The certificate of a program and the authorities that it trusts, ready for handshakes.

use std::path::Path;
use std::sync::Arc;

use rustls::client::{Resumption, WebPkiServerVerifier};
use rustls::crypto::ring;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{NoServerSessionStorage, WebPkiClientVerifier};
use rustls::version::TLS13;
use rustls::{CertificateError, ClientConfig, RootCertStore, ServerConfig};

use super::certificate::{self, AUTHORITY, Certificate, CertificateSubject};
use super::error::{SecurityError, invalid};
use super::verifier::ShortChainVerifier;
use super::{CREATE, explain};

pub(super) struct TlsCredentials {
    pub acceptor: Arc<ServerConfig>,
    pub dialler: Arc<ClientConfig>,
    pub own: Certificate,
    /// The earliest expiry of a trusted authority, in seconds since 1970.
    pub authority_expires: Option<i64>,
    chain: Vec<CertificateDer<'static>>,
    roots: Arc<RootCertStore>,
    verifier: Arc<dyn ClientCertVerifier>,
}

impl TlsCredentials {
    /// Reads the files of `me`. If there are credentials `in_force`, the new ones are returned only
    /// if other programs of the bank would accept them.
    pub(crate) fn load(
        dir: &Path,
        me: &CertificateSubject,
        in_force: Option<&TlsCredentials>,
    ) -> Result<TlsCredentials, SecurityError> {
        let new = TlsCredentials::read(dir, me)?;
        let Some(in_force) = in_force else { return Ok(new) };
        // An authority is named after its bank, so a new one of the same bank passes.
        let is_known = |name| in_force.roots.roots.iter().any(|root| root.subject == name);
        if !new.roots.roots.iter().any(|root| is_known(root.subject.clone())) {
            return Err(invalid(
                &dir.join(AUTHORITY),
                "is the authority of another bank; use this bank's file",
            ));
        }
        let [own, _] = certificate::files(dir, me);
        match new.flaw(me) {
            Some(why) => Err(invalid(&own, why)),
            None => Ok(new),
        }
    }

    /// Returns the reason why the other end of a connection would refuse the certificate, if it
    /// would.
    fn flaw(&self, me: &CertificateSubject) -> Option<String> {
        use CertificateError::{BadSignature, Expired, ExpiredContext, UnknownIssuer};
        let flaw = match self.verifier.verify_client_cert(&self.chain[0], &self.chain[1..], UnixTime::now()) {
            Ok(_) if self.own.subject == *me => return None,
            Ok(_) => format!("is the certificate of {}, not of {me}", self.own.subject),
            Err(rustls::Error::InvalidCertificate(Expired | ExpiredContext { .. })) => "has expired".into(),
            Err(rustls::Error::InvalidCertificate(UnknownIssuer | BadSignature)) => {
                format!("does not come from an authority in {AUTHORITY}")
            }
            Err(other) => return Some(explain(&other)),
        };
        Some(format!("{flaw}; `bank cert renew {me}` makes a new one"))
    }

    fn read(dir: &Path, me: &CertificateSubject) -> Result<TlsCredentials, SecurityError> {
        let authority = dir.join(AUTHORITY);
        let [own_file, key_file] = certificate::files(dir, me);
        let remedy = match me {
            CertificateSubject::Server(_) => "copy it from where `bank cert create` made it",
            CertificateSubject::User(_) => {
                "the variable BANK_USER names another user, and `bank cert renew` makes a certificate"
            }
        };
        certificate::require(&authority, CREATE)?;
        certificate::require(&own_file, remedy)?;
        let authorities = certificate::read_chain(&authority)?;
        let ends = authorities.iter().filter_map(|root| Some(certificate::parse(root).ok()?.expires));
        let authority_expires = ends.min();
        let mut roots = RootCertStore::empty();
        for root in authorities {
            roots.add(root).map_err(|e| invalid(&authority, explain(&e)))?;
        }
        let roots = Arc::new(roots);
        let chain = certificate::read_chain(&own_file)?;
        let key = certificate::read_key(&key_file)?;
        let tls_error = |e: rustls::Error| invalid(&own_file, explain(&e));
        #[expect(
            deprecated,
            reason = "rustls prefers providers with post-quantum key exchange, and ring has none"
        )]
        let provider = Arc::new(ring::default_provider());
        let own = certificate::parse(&chain[0]).map_err(|e| invalid(&own_file, e))?;
        let verifier = WebPkiClientVerifier::builder_with_provider(roots.clone(), provider.clone())
            // Users may log in with a password instead.
            .allow_unauthenticated()
            .build()
            .map_err(|e| invalid(&authority, e))?;
        let verifier: Arc<dyn ClientCertVerifier> = Arc::new(ShortChainVerifier(verifier));
        let issued = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider.clone())
            .build()
            .map_err(|e| invalid(&authority, e))?;
        let mut acceptor = ServerConfig::builder_with_provider(provider.clone())
            .with_protocol_versions(&[&TLS13])
            .map_err(tls_error)?
            .with_client_cert_verifier(verifier.clone())
            .with_single_cert(chain.clone(), key.clone_key())
            .map_err(tls_error)?;
        // A resumed session would outlive the certificate that began it.
        acceptor.session_storage = Arc::new(NoServerSessionStorage {});
        acceptor.send_tls13_tickets = 0;
        let mut dialler = ClientConfig::builder_with_provider(provider)
            .with_protocol_versions(&[&TLS13])
            .map_err(tls_error)?
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(ShortChainVerifier(issued)))
            .with_client_auth_cert(chain.clone(), key)
            .map_err(tls_error)?;
        dialler.resumption = Resumption::disabled();
        let acceptor = Arc::new(acceptor);
        let dialler = Arc::new(dialler);
        Ok(TlsCredentials { acceptor, dialler, own, authority_expires, chain, roots, verifier })
    }
}
