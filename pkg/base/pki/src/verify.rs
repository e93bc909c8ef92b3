//! Verifies client certificates and returns the user that they identify.

use std::time::{Duration, SystemTime, UNIX_EPOCH};

use component_base::clock;
use rustls::pki_types::{CertificateDer, UnixTime};
use x509_parser::prelude::{FromDer, X509Certificate};
use x509_parser::x509::X509Name;

use crate::authority::not_after;
use crate::error::Error;
use crate::roots::Roots;

/// The subject of the certificate in the administrator's kubeconfig.
pub(crate) const ADMIN: (&str, &str) = ("system:admin", "system:masters");

/// The subject of a verified client certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientSubject {
    /// The user.
    pub common_name: String,
    /// The user's groups.
    pub organizations: Vec<String>,
    /// The user's UID; empty if the certificate has none.
    pub uid: String,
    pub not_after: SystemTime,
}

/// Verifies client certificates against a set of CAs.
#[derive(Clone, Debug)]
pub struct ClientVerifier(Roots);

impl ClientVerifier {
    pub fn new(client_cas: Roots) -> Self {
        Self(client_cas)
    }

    pub fn roots(&self) -> &Roots {
        &self.0
    }

    /// A result of [`Self::verify`] may be kept while this stays the same.
    pub fn version(&self) -> u64 {
        self.0.current().version
    }

    /// Returns when a replacement of the CAs, a jump of the clock or its expiry leaves `chain` refused. The caller
    /// closes the connection then, so that the client can present a newer certificate. Never returns for a client
    /// without one.
    pub async fn until_refused(&self, chain: &[CertificateDer<'_>]) {
        let Some(leaf) = chain.first() else { return std::future::pending().await };
        let mut changes = self.0.changes();
        let mut jumps = clock::jumps();
        // The last second is still valid.
        let end = not_after(leaf).ok().map(|end| end + Duration::from_secs(1));
        loop {
            // A certificate that has expired before gets 401 for its requests.
            let end = end.filter(|end| *end > SystemTime::now());
            tokio::select! {
                Ok(()) = changes.changed() => {}
                _ = jumps.changed() => {}
                () = clock::sleep_until(end.unwrap_or(UNIX_EPOCH)), if end.is_some() => {}
            }
            if self.verify(chain).is_err() {
                return;
            }
        }
    }

    /// `chain` begins with the client's own certificate.
    pub fn verify(&self, chain: &[CertificateDer<'_>]) -> Result<ClientSubject, Error> {
        self.verify_at(chain, UnixTime::now())
    }

    /// The subject of a certificate whose only fault at the time `now` is that it has expired.
    pub fn expired_subject(&self, chain: &[CertificateDer<'_>], now: SystemTime) -> Option<ClientSubject> {
        let end = not_after(chain.first()?).ok().filter(|end| *end <= now)?;
        self.verify_at(chain, UnixTime::since_unix_epoch(end.duration_since(UNIX_EPOCH).ok()?)).ok()
    }

    fn verify_at(&self, chain: &[CertificateDer<'_>], time: UnixTime) -> Result<ClientSubject, Error> {
        let (leaf, intermediates) = chain.split_first().ok_or(Error::Certificate("no certificate".to_owned()))?;
        let trusted = self.0.current();
        trusted.clients.verify_client_cert(leaf, intermediates, time)?;
        let (_, parsed) = X509Certificate::from_der(leaf).map_err(|e| Error::Certificate(e.to_string()))?;
        let text = |value: &x509_parser::x509::AttributeTypeAndValue<'_>| value.as_str().unwrap_or("").to_owned();
        let subject = ClientSubject {
            common_name: parsed.subject().iter_common_name().next().map(text).unwrap_or_default(),
            organizations: parsed.subject().iter_organization().map(text).collect(),
            uid: uid_of(parsed.subject())?,
            not_after: not_after(leaf)?,
        };
        let is_admin = subject.common_name == ADMIN.0 && subject.organizations.iter().any(|group| group == ADMIN.1);
        let epoch = parsed.subject().iter_organizational_unit().next().map(text).unwrap_or_default();
        if is_admin && epoch < trusted.admin_epoch {
            return Err(Error::Certificate("the administrator's certificate was revoked".to_owned()));
        }
        Ok(subject)
    }
}

/// The object identifier for a user's UID in Kubernetes.
const UID: &str = "1.3.6.1.4.1.57683.2";

/// Reads the UID. A certificate with an invalid one is rejected.
fn uid_of(subject: &X509Name<'_>) -> Result<String, Error> {
    let wrong = |why: &str| Error::Certificate(why.to_owned());
    let mut found = subject.iter_attributes().filter(|attribute| attribute.attr_type().to_id_string() == UID);
    let Some(uid) = found.next() else { return Ok(String::new()) };
    if found.next().is_some() {
        return Err(wrong("expected 1 UID, but found multiple"));
    }
    match uid.as_str() {
        Ok("") => Err(wrong("UID cannot be an empty string")),
        Ok(uid) => Ok(uid.to_owned()),
        Err(_) => Err(wrong("unable to parse UID into a string")),
    }
}

#[cfg(test)]
mod tests {
    use der::asn1::{Any, SetOfVec, Utf8StringRef};
    use der::oid::ObjectIdentifier;
    use der::{Decode as _, Encode as _};
    use x509_cert::attr::AttributeTypeAndValue;
    use x509_cert::name::Name;

    use super::*;

    /// Reads a subject with these UIDs; `None` is a UID that is not text.
    fn read(uids: &[Option<&str>]) -> Result<String, String> {
        let entry = |uid: &Option<&str>| {
            let value = match uid {
                Some(text) => Any::encode_from(&Utf8StringRef::new(text).unwrap()).unwrap(),
                None => Any::encode_from(&7u8).unwrap(),
            };
            SetOfVec::try_from(vec![AttributeTypeAndValue { oid: ObjectIdentifier::new_unwrap(UID), value }]).unwrap()
        };
        let names: Vec<_> = uids.iter().map(entry).collect();
        let der = Name::from_der(&names.to_der().unwrap()).unwrap().to_der().unwrap();
        let (_, subject) = X509Name::from_der(&der).unwrap();
        uid_of(&subject).map_err(|error| error.to_string())
    }

    #[test]
    fn a_certificate_names_at_most_one_uid() {
        assert_eq!(read(&[]), Ok(String::new()));
        assert_eq!(read(&[Some("1042")]), Ok("1042".to_owned()));
        for (uids, why) in
            [(&[Some("a"), Some("b")][..], "found multiple"), (&[Some("")], "empty string"), (&[None], "into a string")]
        {
            assert!(read(uids).is_err_and(|error| error.contains(why)), "{why}");
        }
    }
}
