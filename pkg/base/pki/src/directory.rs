//! The files in `server/tls`. If one is unusable, the error names it and the remedy, and nothing is overwritten.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use component_base::durable::write_private;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

use crate::authority::{CertificateAuthority, Leaf, Sans, name_in_unit, not_after};
use crate::csr::sans_of;
use crate::error::Error;
use crate::file::{read_private, remove};
use crate::key::{Algorithm, KeyPair};
use crate::key_set::{CaRole, KeySet, SERVICE};
use crate::usage::{self, CertificateUsage, RENEW_BEFORE};

/// A whole set as JSON, while its files are written. After a crash, the next start writes them again.
const PENDING: &str = "keys.pending";
const REMEDY_CA: &str = "run `coracle machine rejoin` if the cluster has other servers. On the only server, move the whole \
    directory away to create a new CA; all kubeconfigs and joined nodes then need new credentials";
const REMEDY_LEAF: &str = "delete both files, and new ones are created";
const REMEDY_SERVICE: &str = "run `coracle machine rejoin` if the cluster has other servers. On the only server, delete it \
    to create a new key; all ServiceAccount tokens then become invalid";

/// Reads the shared keys, and creates those that are missing.
pub(crate) fn load_or_create(dir: &Path) -> Result<KeySet, Error> {
    if let Some(pending) = read_private(&dir.join(PENDING))? {
        let keys = serde_json::from_slice(&pending).map_err(|_| Error::Key("keys.pending is damaged"))?;
        write_files(dir, &keys)?;
    }
    for name in CaRole::ALL.map(CaRole::name) {
        load_or_create_ca(dir, name, &format!("coracle-{name}"))?;
    }
    load_or_create_key(&dir.join(SERVICE), None, REMEDY_SERVICE, Algorithm::Rs256)?;
    read(dir)
}

/// Reads the shared keys that exist.
pub(crate) fn read(dir: &Path) -> Result<KeySet, Error> {
    let mut files = BTreeMap::new();
    for name in KeySet::names() {
        files.extend(read_private(&dir.join(&name))?.map(|bytes| (name, String::from_utf8_lossy(&bytes).into_owned())));
    }
    Ok(KeySet(files))
}

/// Replaces the shared keys, all or none.
pub(crate) fn write(dir: &Path, keys: &KeySet) -> Result<(), Error> {
    keys.check_names()?;
    write_private(&dir.join(PENDING), &serde_json::to_vec(keys).unwrap_or_default())?;
    write_files(dir, keys)
}

fn write_files(dir: &Path, keys: &KeySet) -> Result<(), Error> {
    for name in KeySet::names() {
        let path = dir.join(&name);
        match keys.0.get(&name) {
            Some(text) if read_private(&path)?.as_deref() == Some(text.as_bytes()) => {}
            Some(text) => write_private(&path, text.as_bytes())?,
            None => remove(&path)?,
        }
    }
    remove(&dir.join(PENDING))
}

/// A certificate that is kept in `<file>.crt` and `<file>.key`.
pub(crate) struct WantedCertificate<'a> {
    pub file: &'a str,
    pub usage: CertificateUsage,
    pub common_name: &'a str,
    pub orgs: &'a [&'a str],
    pub unit: &'a str,
    pub sans: &'a Sans,
}

fn load_or_create_ca(dir: &Path, file: &str, common_name: &str) -> Result<CertificateAuthority, Error> {
    let cert_path = dir.join(format!("{file}.crt"));
    let key_path = dir.join(format!("{file}.key"));
    let cert = read_private(&cert_path)?;
    let key = load_or_create_key(&key_path, cert.is_some().then_some(&cert_path), REMEDY_CA, Algorithm::Es256)?;
    let Some(cert) = cert else {
        let authority = CertificateAuthority::with_key(common_name, key)?;
        write_private(&cert_path, authority.cert_pem().as_bytes())?;
        return Ok(authority);
    };
    let authority = CertificateAuthority::from_pem(&cert, key)
        .map_err(|error| Error::Unreadable {
            path: cert_path.clone(),
            what: "usable certificate",
            why: error.to_string(),
            remedy: REMEDY_CA,
        })?
        .ok_or(Error::Mismatch { cert: cert_path.clone(), key: key_path, remedy: REMEDY_CA })?;
    let end = not_after(authority.cert())?;
    if end <= SystemTime::now() {
        let at = x509_cert::time::Time::try_from(end)?.to_string();
        return Err(Error::Expired { path: cert_path, at, remedy: REMEDY_CA });
    }
    Ok(authority)
}

/// Loads a key, or creates one. If `cert` exists, its missing key is an error, since a new key would not match.
fn load_or_create_key(
    path: &Path,
    cert: Option<&PathBuf>,
    remedy: &'static str,
    algorithm: Algorithm,
) -> Result<KeyPair, Error> {
    match (read_private(path)?, cert) {
        (Some(pem), _) => KeyPair::from_pem(&pem).map_err(|error| Error::Unreadable {
            path: path.to_owned(),
            what: "usable private key",
            why: error.to_string(),
            remedy,
        }),
        (None, Some(cert)) => Err(Error::KeyMissing { cert: cert.clone(), key: path.to_owned(), remedy }),
        (None, None) => {
            let key = KeyPair::generate_for(algorithm)?;
            write_private(path, key.to_pem().as_bytes())?;
            Ok(key)
        }
    }
}

/// Writes the key before the certificate and keeps it when the certificate is renewed, so that a crash in between does
/// no harm.
pub(crate) fn kept_leaf(dir: &Path, ca: &CertificateAuthority, wanted: &WantedCertificate<'_>) -> Result<Leaf, Error> {
    let WantedCertificate { file, usage, common_name, orgs, unit, sans } = *wanted;
    let cert_path = dir.join(format!("{file}.crt"));
    let key_path = dir.join(format!("{file}.key"));
    let existing = read_private(&cert_path)?;
    let key = load_or_create_key(&key_path, existing.is_some().then_some(&cert_path), REMEDY_LEAF, Algorithm::Es256)?;
    if let Some(pem) = existing {
        let cert = CertificateDer::from_pem_slice(&pem).map_err(|error| Error::Unreadable {
            path: cert_path.clone(),
            what: "certificate",
            why: error.to_string(),
            remedy: REMEDY_LEAF,
        })?;
        if matches_key(&cert, &key) == Some(false) {
            return Err(Error::Mismatch { cert: cert_path, key: key_path, remedy: REMEDY_LEAF });
        }
        if is_fresh(&cert, ca, wanted) {
            return Ok(Leaf { cert, key });
        }
    }
    let leaf = ca.issue_to(usage, name_in_unit(common_name, orgs, unit)?, &sans.clone().normalized(), key)?;
    write_private(&cert_path, leaf.cert_pem().as_bytes())?;
    Ok(leaf)
}

fn matches_key(cert: &CertificateDer<'_>, key: &KeyPair) -> Option<bool> {
    use x509_parser::prelude::{FromDer, X509Certificate};
    let (_, parsed) = X509Certificate::from_der(cert).ok()?;
    Some(parsed.public_key().raw == key.spki())
}

/// Returns false if a new certificate is needed: the CA, the subject or the names differ, it expires soon, or it
/// is not valid yet because the clock was wrong.
fn is_fresh(cert: &CertificateDer<'_>, ca: &CertificateAuthority, wanted: &WantedCertificate<'_>) -> bool {
    use x509_parser::prelude::{FromDer, X509Certificate};
    let WantedCertificate { common_name, orgs, unit, sans, .. } = *wanted;
    let Ok((_, parsed)) = X509Certificate::from_der(cert) else { return false };
    let Ok((_, ca_cert)) = X509Certificate::from_der(ca.cert()) else { return false };
    let text = |value: &x509_parser::x509::AttributeTypeAndValue<'_>| value.as_str().unwrap_or("").to_owned();
    let subject = parsed.subject();
    let end_is_far = not_after(cert).is_ok_and(|end| end > SystemTime::now() + RENEW_BEFORE);
    end_is_far
        && parsed.validity().not_before.timestamp() <= i64::try_from(usage::now().as_secs()).unwrap_or(i64::MAX)
        && subject.iter_common_name().map(text).eq([common_name.to_owned()])
        && subject.iter_organization().map(text).eq(orgs.iter().map(|o| (*o).to_owned()))
        && subject.iter_organizational_unit().next().map(text).unwrap_or_default() == unit
        && sans_of(cert).is_ok_and(|have| have.normalized() == sans.clone().normalized())
        && parsed.verify_signature(Some(ca_cert.public_key())).is_ok()
}
