//! Failed verifications of server certificates.

use rustls::{CertificateError, Error};

/// Go's message for a failed handshake, which users search for.
pub fn go_text(error: &std::io::Error) -> String {
    let tls = error.get_ref().and_then(|inner| inner.downcast_ref::<Error>());
    let Some(Error::InvalidCertificate(fault)) = tls else { return error.to_string() };
    let why = match fault {
        CertificateError::UnknownIssuer | CertificateError::BadSignature => {
            "certificate signed by unknown authority".to_owned()
        }
        CertificateError::Expired | CertificateError::ExpiredContext { .. } | CertificateError::NotValidYet => {
            "certificate has expired or is not yet valid".to_owned()
        }
        CertificateError::NotValidForNameContext { expected, presented } => {
            // `DnsName("a.example")`
            let bare = |name: &String| name.split('(').next_back().unwrap_or(name).trim_matches([')', '"']).to_owned();
            let presented: Vec<String> = presented.iter().map(bare).collect();
            format!("certificate is valid for {}, not {}", presented.join(", "), expected.to_str())
        }
        other => format!("{other:?}"),
    };
    format!("tls: failed to verify certificate: x509: {why}")
}
