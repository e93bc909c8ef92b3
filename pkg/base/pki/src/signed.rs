//! Short messages that carry their sender's certificate and signature, for connections that have no TLS of their own.

use rustls::pki_types::CertificateDer;
use x509_parser::prelude::{FromDer as _, X509Certificate};

use crate::error::Error;
use crate::roots::ALGORITHMS;
use crate::tls::TlsIdentity;
use crate::verify::{ClientSubject, ClientVerifier};

impl TlsIdentity {
    /// Returns the message with its signature and the certificates. `purpose` is signed too, so that the result cannot be
    /// used for anything else. Whoever reads the result can send it again.
    pub fn sign(&self, purpose: &str, message: &[u8]) -> Result<Vec<u8>, Error> {
        let own = self.current();
        let signer = own.key.choose_scheme(&ALGORITHMS.supported_schemes()).ok_or(Error::Key("it cannot sign"))?;
        let signature = signer.sign(&signed_text(purpose, message))?;
        let scheme = signer.scheme().to_array();

        let mut signed = Vec::new();
        for part in [message, &scheme, &signature].into_iter().chain(own.cert.iter().map(|it| it.as_ref())) {
            let length = u16::try_from(part.len()).map_err(|_| refusal("a signed message is too long"))?;
            signed.extend(length.to_be_bytes());
            signed.extend(part);
        }
        Ok(signed)
    }
}

impl ClientVerifier {
    /// Returns the sender and the message of a result of [`TlsIdentity::sign`].
    pub fn verify_signed<'a>(&self, purpose: &str, signed: &'a [u8]) -> Result<(ClientSubject, &'a [u8]), Error> {
        let parts = split(signed).unwrap_or_default();
        let [message, scheme, signature, certificates @ ..] = &parts[..] else {
            return Err(refusal("a signed message is incomplete"));
        };
        let chain: Vec<_> = certificates.iter().map(|bytes| CertificateDer::from(*bytes)).collect();
        let sender = self.verify(&chain)?;

        let (_, leaf) = X509Certificate::from_der(&chain[0]).map_err(|error| refusal(&error.to_string()))?;
        let key = &leaf.public_key().subject_public_key.data;
        let text = signed_text(purpose, message);
        let of_scheme = ALGORITHMS.mapping.iter().filter(|(known, _)| known.to_array() == **scheme);
        let mut algorithms = of_scheme.flat_map(|(_, algorithms)| *algorithms);
        if !algorithms.any(|algorithm| algorithm.verify_signature(key, &text, signature).is_ok()) {
            return Err(refusal("it has not signed this message"));
        }
        Ok((sender, message))
    }
}

fn signed_text(purpose: &str, message: &[u8]) -> Vec<u8> {
    [purpose.as_bytes(), &[0], message].concat()
}

/// Each part begins with its length in two bytes.
fn split(mut bytes: &[u8]) -> Option<Vec<&[u8]>> {
    let mut parts = Vec::new();
    while !bytes.is_empty() {
        let (length, rest) = bytes.split_first_chunk()?;
        let (part, rest) = rest.split_at_checked(u16::from_be_bytes(*length).into())?;
        parts.push(part);
        bytes = rest;
    }
    Some(parts)
}

fn refusal(why: &str) -> Error {
    Error::Certificate(why.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::CertificateAuthority;

    #[test]
    fn only_an_unchanged_message_of_the_cluster_passes() {
        let [own, other] = ["own", "other"].map(|name| CertificateAuthority::generate(name).unwrap());
        let verifier = ClientVerifier::new(crate::tls::roots([own.cert()]).unwrap());
        let [signed, foreign] = [own, other].map(|authority| {
            TlsIdentity::new(&authority.issue_client("alice", &[]).unwrap()).unwrap().sign("test", b"hello").unwrap()
        });

        let (sender, message) = verifier.verify_signed("test", &signed).unwrap();
        assert_eq!((&*sender.common_name, message), ("alice", &b"hello"[..]));
        assert!(verifier.verify_signed("test", &foreign).is_err());
        assert!(verifier.verify_signed("another purpose", &signed).is_err());
        for at in 0..signed.len() {
            let mut changed = signed.clone();
            changed[at] ^= 1;
            assert!(verifier.verify_signed("test", &changed).is_err(), "byte {at} is changed");
            assert!(verifier.verify_signed("test", &signed[..at]).is_err(), "it ends at byte {at}");
        }
    }
}
