//! The rule by which every client trusts a server that a user names, as kubectl has it: a bundle replaces the machine's CAs,
//! and a certificate that is itself in the bundle needs no signature.

use rustls::client::WantsClientCert;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ConfigBuilder, RootCertStore};

use crate::bundle::CaBundle;
use crate::error::Error;
use crate::machine_roots::MachineRoots;
use crate::roots::ServerCertPolicy;
use crate::tls::{certs_from_pem, client_builder};

/// How the certificate of a server is verified.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum ServerTrust {
    /// With these CAs (PEM), or this machine's if empty.
    Authorities(Vec<u8>),
    /// With these CAs (PEM) and this machine's.
    MachineAnd(Vec<u8>),
    /// Not at all (`insecure-skip-tls-verify`).
    Anyone,
}

impl ServerTrust {
    pub const MACHINE: Self = Self::Authorities(Vec::new());

    /// The start of a client's configuration.
    pub fn client(&self) -> Result<ConfigBuilder<ClientConfig, WantsClientCert>, Error> {
        client_builder(match self {
            Self::Authorities(pem) if pem.is_empty() => ServerCertPolicy::Machine(MachineRoots::with(Vec::new())),
            Self::Authorities(pem) => ServerCertPolicy::Bundle(CaBundle::new(bundle(pem)?)?),
            Self::MachineAnd(pem) => ServerCertPolicy::Machine(MachineRoots::with(bundle(pem)?)),
            Self::Anyone => ServerCertPolicy::Unverified,
        })
    }
}

fn bundle(pem: &[u8]) -> Result<Vec<CertificateDer<'static>>, Error> {
    let certs = certs_from_pem(pem).map_err(|_| Error::Bundle)?;
    let (usable, _) = RootCertStore::empty().add_parsable_certificates(certs.iter().cloned());
    if usable == 0 { Err(Error::Bundle) } else { Ok(certs) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_bundle_without_a_certificate_does_not_fall_back_to_the_machine() {
        for pem in ["text", "-----BEGIN CERTIFICATE-----\nAAAA\n-----END CERTIFICATE-----\n"] {
            assert!(matches!(ServerTrust::Authorities(pem.into()).client(), Err(Error::Bundle)), "{pem}");
            assert!(matches!(ServerTrust::MachineAnd(pem.into()).client(), Err(Error::Bundle)), "{pem}");
        }
    }
}
