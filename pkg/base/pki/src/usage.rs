//! The permitted uses and the lifetimes of certificates.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use x509_cert::builder::Result;
use x509_cert::builder::profile::BuilderProfile;
use x509_cert::certificate::TbsCertificate;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::ext::pkix::{
    AuthorityKeyIdentifier, BasicConstraints, ExtendedKeyUsage, KeyUsage, KeyUsages, SubjectAltName,
    SubjectKeyIdentifier, name::GeneralName,
};
use x509_cert::ext::{Extension, ToExtension};
use x509_cert::name::Name;
use x509_cert::spki::SubjectPublicKeyInfoRef;

pub(crate) const CA_LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 60 * 60);
pub(crate) const LEAF_LIFETIME: Duration = Duration::from_secs(365 * 24 * 60 * 60);
/// Certificates with less time left are replaced.
pub(crate) const RENEW_BEFORE: Duration = Duration::from_secs(90 * 24 * 60 * 60);
/// Certificates are valid from this long in the past, as the clocks of nodes differ.
pub(crate) const BACKDATE: Duration = Duration::from_secs(5 * 60);

/// 2026-11-01, in seconds since 1970. No release existed before then, so an earlier time means that the clock is wrong,
/// which is common at startup on machines without a battery.
const FIRST_RELEASE: Duration = Duration::from_secs(1_793_491_200);

/// The validity period of a certificate, in time since 1970.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ValidityPeriod {
    pub(crate) begin: Duration,
    pub(crate) end: Duration,
}

impl ValidityPeriod {
    /// For this server's own certificates: valid now and after a wrong clock is corrected.
    pub(crate) fn of_own(now: Duration, lifetime: Duration) -> Self {
        Self { begin: now.saturating_sub(BACKDATE).min(FIRST_RELEASE), end: now.max(FIRST_RELEASE) + lifetime }
    }

    /// For certificates of others. They are renewed after a fraction of the validity period, so it begins now.
    pub(crate) fn of_others(now: Duration, lifetime: Duration) -> Self {
        Self { begin: now.saturating_sub(BACKDATE), end: now.max(FIRST_RELEASE) + lifetime }
    }
}

/// The time since 1970 by the machine's clock.
pub(crate) fn now() -> Duration {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default()
}

const SERVER_AUTH: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.1");
const CLIENT_AUTH: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.3.6.1.5.5.7.3.2");

/// The sides of a TLS connection that a certificate is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CertificateUsage {
    Server,
    Client,
    /// Servers use one certificate for both sides when they connect to each other.
    Both,
}

/// The contents of a certificate, for `x509-cert`.
pub struct CertificateProfile {
    pub(crate) issuer: Option<Name>,
    pub(crate) subject: Name,
    /// `None` for a certificate authority.
    pub(crate) usage: Option<CertificateUsage>,
    pub(crate) sans: Vec<GeneralName>,
}

impl BuilderProfile for CertificateProfile {
    fn get_issuer(&self, subject: &Name) -> Name {
        self.issuer.clone().unwrap_or_else(|| subject.clone())
    }

    fn get_subject(&self) -> Name {
        self.subject.clone()
    }

    fn build_extensions(
        &self,
        spk: SubjectPublicKeyInfoRef<'_>,
        issuer_spk: SubjectPublicKeyInfoRef<'_>,
        tbs: &TbsCertificate,
    ) -> Result<Vec<Extension>> {
        let mut extensions: Vec<Extension> = Vec::new();
        let mut add = |extension: Extension| extensions.push(extension);
        let subject = tbs.subject();
        let is_ca = self.usage.is_none();
        let key_usage = if is_ca {
            KeyUsages::DigitalSignature | KeyUsages::KeyEncipherment | KeyUsages::KeyCertSign
        } else {
            KeyUsages::DigitalSignature | KeyUsages::KeyEncipherment
        };
        add(KeyUsage(key_usage).to_extension(subject, &[])?);
        if let Some(usage) = self.usage {
            let oids = match usage {
                CertificateUsage::Server => vec![SERVER_AUTH],
                CertificateUsage::Client => vec![CLIENT_AUTH],
                CertificateUsage::Both => vec![SERVER_AUTH, CLIENT_AUTH],
            };
            add(ExtendedKeyUsage(oids).to_extension(subject, &[])?);
        }
        // Critical in all certificates, as upstream has it.
        add((true, &BasicConstraints { ca: is_ca, path_len_constraint: None }).to_extension(subject, &[])?);
        add(SubjectKeyIdentifier::try_from(spk)?.to_extension(subject, &[])?);
        if self.issuer.is_some() {
            add(AuthorityKeyIdentifier::try_from(issuer_spk)?.to_extension(subject, &[])?);
        }
        if !self.sans.is_empty() {
            add(SubjectAltName(self.sans.clone()).to_extension(subject, &[])?);
        }
        Ok(extensions)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_of_a_wrong_clock_are_valid_after_its_correction() {
        let hour = Duration::from_secs(3600);
        let year = Duration::from_secs(365 * 86400);
        let right = FIRST_RELEASE + hour * 1000;
        for clock in [Duration::ZERO, hour, right - 20 * year, right, right + 12 * hour] {
            let times = ValidityPeriod::of_own(clock, year);
            for now in [clock, right] {
                assert!(times.begin <= now && now < times.end, "made at {clock:?}, looked at {now:?}: {times:?}");
            }
        }
    }
}
