//! The keys and certificates in one directory (`server/tls`).

use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use arc_swap::ArcSwap;
use component_base::durable::write_private;
use rustls::pki_types::CertificateDer;
use rustls::{ClientConfig, ServerConfig};

use crate::authority::{CertificateAuthority, Leaf, Sans};
use crate::directory::{self, WantedCertificate};
use crate::error::Error;
use crate::file::{private_dir, read_private, remove};
use crate::key::{KeyPair, ServiceKeys};
use crate::key_set::{CaRole, KeySet};
use crate::roots::Roots;
use crate::secrets::{SecretKey, SecretKeys};
use crate::tls::{self, TlsIdentity};
use crate::usage::CertificateUsage;
use crate::verify::{ADMIN, ClientVerifier};

/// The names and addresses of the API server.
#[derive(Clone, Debug, Default)]
pub struct PkiOptions {
    pub hostnames: Vec<String>,
    pub ips: Vec<std::net::IpAddr>,
}

/// All keys of a server, loaded from one directory. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Pki(Arc<PkiState>);

#[derive(Debug)]
struct PkiState {
    dir: PathBuf,
    /// The administrator's file with keys for Secrets.
    key_file: Option<PathBuf>,
    current: ArcSwap<LoadedKeys>,
    /// By [`CaRole`].
    roots: [Roots; 4],
    service_keys: ServiceKeys,
    secret_keys: SecretKeys,
    serving: TlsIdentity,
    /// Held while files are written.
    writing: Mutex<()>,
}

/// A set whose keys are all usable.
#[derive(Debug)]
struct LoadedKeys {
    keys: KeySet,
    /// By [`CaRole`].
    authorities: [CertificateAuthority; 4],
    service: (KeyPair, Vec<KeyPair>),
    secrets: (Option<SecretKey>, Vec<SecretKey>),
}

impl LoadedKeys {
    fn of(keys: KeySet, key_file: Option<&Path>) -> Result<Self, Error> {
        keys.check_names()?;
        let [server, client, request_header, peer] = CaRole::ALL.map(|ca| keys.authority(ca));
        let secrets = keys.secret_keys(&key_file.map(SecretKey::read_file).transpose()?.unwrap_or_default())?;
        Ok(Self {
            authorities: [server?, client?, request_header?, peer?],
            service: keys.service_keys()?,
            secrets,
            keys,
        })
    }

    /// Loads a certificate, or issues one. In a new epoch it gets a new key.
    fn leaf(&self, dir: &Path, ca: CaRole, wanted: &WantedCertificate<'_>) -> Result<Leaf, Error> {
        let epoch = self.keys.leaf_epoch();
        let path = |end: &str| dir.join(format!("{}.{end}", wanted.file));
        if read_private(&path("epoch"))?.unwrap_or_default() != epoch.as_bytes() {
            // In this order, a crash leaves no certificate without its key.
            ["crt", "key"].into_iter().try_for_each(|end| remove(&path(end)))?;
            write_private(&path("epoch"), epoch.as_bytes())?;
        }
        directory::kept_leaf(dir, &self.authorities[ca as usize], wanted)
    }

    fn serving_leaf(&self, dir: &Path, options: &PkiOptions) -> Result<Leaf, Error> {
        let sans = &Sans { hostnames: options.hostnames.clone(), ips: options.ips.clone() };
        let wanted = WantedCertificate {
            file: "serving-kube-apiserver",
            usage: CertificateUsage::Server,
            common_name: "kube-apiserver",
            orgs: &[],
            unit: "",
            sans,
        };
        self.leaf(dir, CaRole::Server, &wanted)
    }
}

impl Pki {
    /// Loads the files in `dir` and creates those that are missing. The serving certificate is replaced if its names
    /// differ from `options` or if it expires soon.
    pub fn load_or_create(dir: &Path, options: &PkiOptions) -> Result<Self, Error> {
        Self::load_with_key_file(dir, options, None)
    }

    /// The same with the administrator's file of keys for Secrets.
    pub fn load_with_key_file(dir: &Path, options: &PkiOptions, key_file: Option<&Path>) -> Result<Self, Error> {
        private_dir(dir)?;
        let loaded = LoadedKeys::of(directory::load_or_create(dir)?, key_file)?;
        let [server, client, request_header, peer] = CaRole::ALL.map(|ca| Roots::new(loaded.keys.trusted(ca)));
        let pki = Self(Arc::new(PkiState {
            dir: dir.to_owned(),
            key_file: key_file.map(Path::to_owned),
            roots: [server?, client?, request_header?, peer?],
            service_keys: loaded.service.0.clone().into(),
            secret_keys: SecretKeys::default(),
            serving: TlsIdentity::new(&loaded.serving_leaf(dir, options)?)?,
            current: ArcSwap::from_pointee(loaded),
            writing: Mutex::default(),
        }));
        pki.publish()?;
        pki.refresh_serving(options)?;
        Ok(pki)
    }

    /// Passes the current keys to everything that follows them.
    fn publish(&self) -> Result<(), Error> {
        let LoadedKeys { keys, service, secrets, .. } = &**self.0.current.load();
        self.0.service_keys.replace(service.0.clone(), service.1.clone());
        self.0.secret_keys.set(secrets.0.clone(), secrets.1.clone());
        let epoch = |ca| if ca == CaRole::Client { keys.admin_epoch() } else { "" };
        CaRole::ALL.into_iter().try_for_each(|ca| self.roots(ca).replace(keys.trusted(ca), epoch(ca)))
    }

    pub fn dir(&self) -> &Path {
        &self.0.dir
    }

    /// The keys that all servers share. They include private keys.
    pub fn keys(&self) -> KeySet {
        self.0.current.load().keys.clone()
    }

    /// The newest key in the administrator's file, if there is such a file.
    pub fn newest_own_key(&self) -> Result<Option<SecretKey>, Error> {
        Ok(self.0.key_file.as_deref().map(SecretKey::read_file).transpose()?.and_then(|mut keys| keys.pop()))
    }

    /// Checks that this server could use `keys` after its own.
    pub fn check(&self, keys: &KeySet) -> Result<(), Error> {
        self.successor(keys).map(drop)
    }

    fn successor(&self, keys: &KeySet) -> Result<LoadedKeys, Error> {
        let own = self.keys();
        if keys.generation() <= own.generation() && *keys != own {
            return Err(Error::Outdated);
        }
        LoadedKeys::of(keys.clone(), self.0.key_file.as_deref())
    }

    /// Saves a later set and uses it. The caller renews the certificates afterwards.
    pub fn install(&self, keys: &KeySet) -> Result<(), Error> {
        let _writing = self.0.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let loaded = self.successor(keys)?;
        directory::write(&self.0.dir, keys)?;
        self.0.current.store(Arc::new(loaded));
        self.publish()
    }

    /// The CA that signs now.
    pub fn authority(&self, ca: CaRole) -> CertificateAuthority {
        self.0.current.load().authorities[ca as usize].clone()
    }

    pub fn server_ca(&self) -> CertificateAuthority {
        self.authority(CaRole::Server)
    }

    pub fn client_ca(&self) -> CertificateAuthority {
        self.authority(CaRole::Client)
    }

    /// The trusted CAs of one kind, now and after replacements.
    pub fn roots(&self, ca: CaRole) -> Roots {
        self.0.roots[ca as usize].clone()
    }

    pub fn client_verifier(&self) -> ClientVerifier {
        ClientVerifier::new(self.roots(CaRole::Client))
    }

    pub fn service_keys(&self) -> ServiceKeys {
        self.0.service_keys.clone()
    }

    /// When this server got the key that signs tokens.
    pub fn service_key_written(&self) -> Option<std::time::SystemTime> {
        self.0.dir.join(crate::key_set::SERVICE).metadata().and_then(|file| file.modified()).ok()
    }

    pub fn secret_keys(&self) -> SecretKeys {
        self.0.secret_keys.clone()
    }

    /// [`Self::keys`] as names and contents, for a server that joins and for snapshots.
    pub fn shared_files(&self) -> Vec<(String, String)> {
        self.keys().0.into_iter().collect()
    }

    /// The servers' CAs that the server with the directory `dir` trusts, PEM.
    pub fn server_authorities_in(dir: &Path) -> Result<String, Error> {
        Ok(crate::file::certificates_pem(&directory::load_or_create(dir)?.trusted(CaRole::Server)))
    }

    /// The keys for Secrets of the server with the directory `dir`. It changes nothing, so the server may run.
    pub fn secret_keys_in(dir: &Path, key_file: Option<&Path>) -> Result<SecretKeys, Error> {
        KeySet::secret_keys_in(&Vec::from_iter(directory::read(dir)?.0), key_file)
    }

    /// Writes another server's [`Self::shared_files`] to `dir`. Other file names are refused.
    pub fn write_shared(dir: &Path, files: &[(String, String)]) -> Result<(), Error> {
        let keys = KeySet(files.iter().cloned().collect());
        keys.check_names()?;
        private_dir(dir)?;
        directory::write(dir, &keys)
    }

    /// TLS configurations for both sides of connections between servers.
    pub fn peer_configs(&self, own: &TlsIdentity) -> Result<(ServerConfig, ClientConfig), Error> {
        tls::peer_configs(own, self.roots(CaRole::Peer))
    }

    /// The identity that the API server presents.
    pub fn serving(&self) -> &TlsIdentity {
        &self.0.serving
    }

    /// Replaces the serving certificate if its names have changed or it expires soon. Running servers use the new one.
    pub fn refresh_serving(&self, options: &PkiOptions) -> Result<(), Error> {
        let _writing = self.0.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let loaded = self.0.current.load();
        self.0
            .serving
            .replace_with_chain(&loaded.serving_leaf(&self.0.dir, options)?, &loaded.keys.chain(CaRole::Server))
    }

    /// The API server's TLS configuration. It leaves client certificates to [`Self::client_verifier`].
    pub fn server_config(&self) -> Result<ServerConfig, Error> {
        tls::api_server_config(&self.0.serving)
    }

    /// TLS for a client of the API server or of a kubelet that presents `leaf`.
    pub fn client_config(&self, leaf: &Leaf) -> Result<ClientConfig, Error> {
        tls::client_config(self.roots(CaRole::Server), Some(&TlsIdentity::new(leaf)?))
    }

    /// A certificate that is kept on disk, with the chain of its CA. It is replaced if its subject or CA
    /// differs or it expires soon.
    pub(crate) fn leaf(
        &self,
        ca: CaRole,
        wanted: &WantedCertificate<'_>,
    ) -> Result<(Leaf, Vec<CertificateDer<'static>>), Error> {
        let _writing = self.0.writing.lock().unwrap_or_else(PoisonError::into_inner);
        let loaded = self.0.current.load();
        Ok((loaded.leaf(&self.0.dir, ca, wanted)?, loaded.keys.chain(ca)))
    }

    /// A client certificate, kept in `<file>.crt` and `<file>.key`.
    pub fn client_leaf(&self, file: &str, common_name: &str, orgs: &[&str]) -> Result<Leaf, Error> {
        let wanted = WantedCertificate {
            file,
            usage: CertificateUsage::Client,
            common_name,
            orgs,
            unit: "",
            sans: &Sans::default(),
        };
        Ok(self.leaf(CaRole::Client, &wanted)?.0)
    }

    /// The certificate for the administrator's kubeconfig.
    pub fn admin_leaf(&self) -> Result<Leaf, Error> {
        let keys = self.keys();
        let sans = &Sans::default();
        let wanted = WantedCertificate {
            file: "client-admin",
            usage: CertificateUsage::Client,
            common_name: ADMIN.0,
            orgs: &[ADMIN.1],
            unit: keys.admin_epoch(),
            sans,
        };
        Ok(self.leaf(CaRole::Client, &wanted)?.0)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::PermissionsExt;

    use super::*;

    fn options(host: &str) -> PkiOptions {
        PkiOptions { hostnames: vec!["localhost".into(), host.into()], ips: vec!["127.0.0.1".parse().unwrap()] }
    }

    fn serving(dir: &Path) -> Vec<u8> {
        fs::read(dir.join("serving-kube-apiserver.crt")).unwrap()
    }

    #[test]
    fn files_are_private_and_stay() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path().join("server/tls");
        let first = Pki::load_or_create(&dir, &options("a")).unwrap();
        assert_eq!(fs::metadata(&dir).unwrap().permissions().mode() & 0o777, 0o700);
        for entry in fs::read_dir(&dir).unwrap() {
            let entry = entry.unwrap();
            assert_eq!(entry.metadata().unwrap().permissions().mode() & 0o777, 0o600, "{:?}", entry.path());
        }
        let before = serving(&dir);
        let second = Pki::load_or_create(&dir, &options("a")).unwrap();
        assert_eq!(first.server_ca().cert(), second.server_ca().cert());
        assert_eq!(first.service_keys().current().0.public_key(), second.service_keys().current().0.public_key());
        assert_eq!(before, serving(&dir));
        Pki::load_or_create(&dir, &options("b")).unwrap();
        assert_ne!(before, serving(&dir), "other names, other certificate");
        let leaf = second.client_leaf("admin", "system:admin", &["system:masters"]).unwrap();
        assert_eq!(leaf.cert, second.client_leaf("admin", "system:admin", &["system:masters"]).unwrap().cert);
        assert_ne!(leaf.cert, second.client_leaf("admin", "system:admin", &["x"]).unwrap().cert);
    }

    #[test]
    fn unusable_files_are_named_and_left_alone() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path();
        Pki::load_or_create(dir, &options("a")).unwrap();
        let other = KeyPair::generate().unwrap().to_pem();
        let cases: [(&str, &str, Option<&[u8]>, &str); 6] = [
            ("server-ca.key", "do not match", Some(other.as_bytes()), "move the whole directory away"),
            ("server-ca.key", "is missing", None, "move the whole directory away"),
            ("client-ca.crt", "is not a usable certificate", Some(b"junk"), "move the whole directory away"),
            ("service.key", "is not a usable private key", Some(b"junk"), "delete it"),
            ("serving-kube-apiserver.crt", "is not a certificate", Some(b"junk"), "delete both files"),
            ("serving-kube-apiserver.key", "do not match", Some(other.as_bytes()), "delete both files"),
        ];
        for (file, problem, contents, remedy) in cases {
            let path = dir.join(file);
            let good = fs::read(&path).unwrap();
            match contents {
                Some(contents) => fs::write(&path, contents).unwrap(),
                None => fs::remove_file(&path).unwrap(),
            }
            let error = Pki::load_or_create(dir, &options("a")).unwrap_err().to_string();
            assert!(error.contains(file) && error.contains(problem) && error.contains(remedy), "{file}: {error}");
            if let Some(contents) = contents {
                assert_eq!(fs::read(&path).unwrap(), contents, "{file} was overwritten");
            }
            fs::write(&path, good).unwrap();
        }
        Pki::load_or_create(dir, &options("a")).unwrap();
    }

    #[test]
    fn a_crash_between_key_and_certificate_is_repaired() {
        let root = tempfile::tempdir().unwrap();
        let dir = root.path();
        let first = Pki::load_or_create(dir, &options("a")).unwrap();
        fs::remove_file(dir.join("serving-kube-apiserver.crt")).unwrap();
        fs::remove_file(dir.join("client-ca.crt")).unwrap();
        let second = Pki::load_or_create(dir, &options("a")).unwrap();
        assert_eq!(first.client_ca().key().public_key(), second.client_ca().key().public_key());
    }

    #[test]
    fn a_new_cluster_signs_tokens_with_rsa_and_a_rotation_keeps_the_kind_of_key() {
        for (earlier_key, algorithm) in
            [(None, crate::Algorithm::Rs256), (KeyPair::generate().ok(), crate::Algorithm::Es256)]
        {
            let dir = tempfile::tempdir().unwrap();
            if let Some(key) = earlier_key {
                component_base::durable::write_private(&dir.path().join("service.key"), key.to_pem().as_bytes())
                    .unwrap();
            }

            let mut keys = Pki::load_or_create(dir.path(), &options("a")).unwrap().keys();
            keys.prepare_service_key().unwrap();
            keys.switch_service_key().unwrap();

            let (signing, previous) = keys.service_keys().unwrap();
            assert_eq!([signing.algorithm(), previous[0].algorithm()], [algorithm; 2]);
            assert_ne!(signing.public_key(), previous[0].public_key());
        }
    }

    #[test]
    fn another_server_has_the_same_authorities() {
        let root = tempfile::tempdir().unwrap();
        let first = root.path().join("a");
        let second = root.path().join("b");
        let one = Pki::load_or_create(&first, &options("a")).unwrap();
        let mut files = one.shared_files();
        Pki::write_shared(&second, &files).unwrap();
        let other = Pki::load_or_create(&second, &options("b")).unwrap();
        assert_eq!(one.server_ca().cert(), other.server_ca().cert());
        assert_eq!(one.service_keys().current().0.spki(), other.service_keys().current().0.spki());
        assert_eq!(fs::metadata(second.join("client-ca.key")).unwrap().permissions().mode() & 0o777, 0o600);
        one.peer_configs(
            &TlsIdentity::new(&one.authority(CaRole::Peer).issue_client("coracle-peer", &[]).unwrap()).unwrap(),
        )
        .unwrap();
        files.push(("../evil".to_owned(), String::new()));
        assert!(Pki::write_shared(&root.path().join("c"), &files).is_err());
        files.truncate(3);
        assert!(Pki::write_shared(&root.path().join("c"), &files).is_err());
    }
}
