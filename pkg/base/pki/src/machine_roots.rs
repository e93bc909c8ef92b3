//! The CAs that this machine trusts, for servers outside the cluster. A handshake reads them again if their files have changed.

use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;
use std::sync::Arc;

use arc_swap::ArcSwapOption;
use rustls::CertificateError;
use rustls::pki_types::CertificateDer;

use crate::bundle::CaBundle;

/// The places that the tools of Debian, Red Hat, SUSE and Alpine rewrite.
const USUAL_PLACES: [&str; 5] = [
    "/etc/ssl/certs",
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/ca-trust/extracted/pem/tls-ca-bundle.pem",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Returns a text that changes whenever the machine's CAs do.
pub fn machine_roots_version() -> String {
    let mut places = USUAL_PLACES.map(PathBuf::from).to_vec();
    for named in ["SSL_CERT_FILE", "SSL_CERT_DIR"].into_iter().filter_map(std::env::var_os) {
        places.extend(std::env::split_paths(&named));
    }

    let found = places.iter().filter_map(|place| place.metadata().ok());
    found.map(|file| format!("{} {} {}.{}\n", file.ino(), file.len(), file.mtime(), file.mtime_nsec())).collect()
}

#[derive(Debug)]
pub(crate) struct MachineRoots {
    further: Vec<CertificateDer<'static>>,
    /// The bundle, with the version of the files that it was made from.
    loaded: ArcSwapOption<(String, Arc<CaBundle>)>,
}

impl MachineRoots {
    pub fn with(further: Vec<CertificateDer<'static>>) -> Self {
        Self { further, loaded: ArcSwapOption::empty() }
    }

    pub fn bundle(&self) -> Result<Arc<CaBundle>, CertificateError> {
        self.bundle_at(machine_roots_version(), || rustls_native_certs::load_native_certs().certs)
    }

    fn bundle_at(
        &self,
        version: String,
        read: impl FnOnce() -> Vec<CertificateDer<'static>>,
    ) -> Result<Arc<CaBundle>, CertificateError> {
        if let Some((known, bundle)) = self.loaded.load().as_deref()
            && *known == version
        {
            return Ok(bundle.clone());
        }

        let certs = self.further.iter().cloned().chain(read()).collect();
        let bundle = Arc::new(CaBundle::new(certs).map_err(|_| CertificateError::UnknownIssuer)?);
        self.loaded.store(Some(Arc::new((version, bundle.clone()))));
        Ok(bundle)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_files_are_read_again_only_after_a_change() {
        let pem = crate::CertificateAuthority::generate("office").unwrap().cert_pem();
        let roots = MachineRoots::with(Vec::new());
        assert!(roots.bundle_at("empty".into(), Vec::new).is_err());
        assert!(roots.bundle_at("added".into(), || crate::tls::certs_from_pem(pem.as_bytes()).unwrap()).is_ok());
        assert!(roots.bundle_at("added".into(), Vec::new).is_ok());
        assert!(roots.bundle_at("removed".into(), Vec::new).is_err());
    }
}
