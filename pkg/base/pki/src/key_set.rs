//! The keys that all servers share, as files by name, and the steps that replace them.
//!
//! A replacement has three steps: all servers learn the next key, then they use it, then they forget the previous one.
//! Servers that are one step apart understand each other, so a replacement may stop anywhere.
//!
//! | File | Contents |
//! |---|---|
//! | `CA.crt`, `CA.key` | The CA that signs, for each [`CaRole`] |
//! | `next-CA.crt`, `next-CA.key`, `previous-CA.crt` | CAs that are only trusted |
//! | `CA-chain.crt` | The CA as its predecessor has signed it, and so on |
//! | `service.key`, `next-service.key`, `previous-service.key` | The same for ServiceAccount tokens |
//! | `secrets.keys`, `next-secrets.key` | Lines of `ID KEY`, or `ID` for a key in the administrator's file. The first encrypts |
//! | `generation` | Grows with each step |
//! | `leaf-epoch`, `admin-epoch` | The generation at which servers renewed their certificates, and revoked the administrator's |

use std::collections::BTreeMap;
use std::path::Path;

use component_base::clock::{Clock as _, SystemClock};
use rustls::pki_types::CertificateDer;
use serde::{Deserialize, Serialize};

use crate::authority::CertificateAuthority;
use crate::error::Error;
use crate::file::{certificates_pem, to_pem};
use crate::inspect::{is_signed_by, pem_blocks};
use crate::key::KeyPair;
use crate::secrets::SecretKey;
use crate::secrets::SecretKeys;
use crate::tls::certs_from_pem;

/// The CAs of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CaRole {
    /// Signs serving certificates of API servers and kubelets.
    Server,
    /// Signs client certificates: users, nodes, control-plane components.
    Client,
    /// Signs the certificate that the API server presents to aggregated API servers.
    RequestHeader,
    /// Signs the certificates that servers present to each other, and nothing else.
    Peer,
}

impl CaRole {
    pub const ALL: [Self; 4] = [Self::Server, Self::Client, Self::RequestHeader, Self::Peer];

    pub fn name(self) -> &'static str {
        ["server-ca", "client-ca", "request-header-ca", "peer-ca"][self as usize]
    }
}

pub(crate) const SERVICE: &str = "service.key";
const NEXT_SERVICE: &str = "next-service.key";
const PREVIOUS_SERVICE: &str = "previous-service.key";
const SECRETS: &str = "secrets.keys";
const NEXT_SECRETS: &str = "next-secrets.key";
const GENERATION: &str = "generation";
const LEAF_EPOCH: &str = "leaf-epoch";
const ADMIN_EPOCH: &str = "admin-epoch";
/// The last line of `secrets.keys` after the servers have moved to the administrator's file by themselves. Earlier versions
/// refuse a set with another file, but take this line for the ID of a retired key.
const ADOPTED: &str = "adopted";
/// Programs keep their trust over this many replacements of a CA.
const CHAIN_MAX: usize = 3;

#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySet(pub(crate) BTreeMap<String, String>);

impl std::fmt::Debug for KeySet {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KeySet").field("generation", &self.generation()).finish_non_exhaustive()
    }
}

impl KeySet {
    /// The keys for Secrets among the shared files of a cluster. `key_file` is the administrator's file, if the cluster had one.
    pub fn secret_keys_in(files: &[(String, String)], key_file: Option<&Path>) -> Result<SecretKeys, Error> {
        let own = key_file.map(SecretKey::read_file).transpose()?.unwrap_or_default();
        let (active, others) = Self(files.iter().cloned().collect()).secret_keys(&own)?;
        let keys = SecretKeys::default();
        keys.set(active, others);
        Ok(keys)
    }

    pub(crate) fn required_names() -> impl Iterator<Item = String> {
        CaRole::ALL
            .into_iter()
            .flat_map(|ca| [format!("{}.crt", ca.name()), format!("{}.key", ca.name())])
            .chain([SERVICE.to_owned()])
    }

    pub(crate) fn names() -> impl Iterator<Item = String> {
        let of = |ca: &str| {
            [
                format!("next-{ca}.crt"),
                format!("next-{ca}.key"),
                format!("previous-{ca}.crt"),
                format!("{ca}-chain.crt"),
            ]
        };
        let others = [NEXT_SERVICE, PREVIOUS_SERVICE, SECRETS, NEXT_SECRETS, GENERATION, LEAF_EPOCH, ADMIN_EPOCH];
        Self::required_names()
            .chain(CaRole::ALL.into_iter().flat_map(move |ca| of(ca.name())))
            .chain(others.map(str::to_owned))
    }

    /// Refuses other file names.
    pub(crate) fn check_names(&self) -> Result<(), Error> {
        let is_complete = Self::required_names().all(|name| self.0.contains_key(&name));
        if is_complete && self.0.keys().all(|file| Self::names().any(|name| name == *file)) {
            return Ok(());
        }
        Err(Error::Certificate("the server sent an incomplete or unknown set of shared keys".to_owned()))
    }

    fn text(&self, name: &str) -> &str {
        self.0.get(name).map_or("", String::as_str)
    }

    fn put(&mut self, name: impl Into<String>, text: String) {
        self.0.insert(name.into(), text);
    }

    fn take(&mut self, name: &str) -> String {
        self.0.remove(name).unwrap_or_default()
    }

    fn certs(&self, name: &str) -> Vec<CertificateDer<'static>> {
        certs_from_pem(self.text(name).as_bytes()).unwrap_or_default()
    }

    fn authority_in(&self, name: &str) -> Result<CertificateAuthority, Error> {
        let key = KeyPair::from_pem(self.text(&format!("{name}.key")).as_bytes())?;
        CertificateAuthority::from_pem(self.text(&format!("{name}.crt")).as_bytes(), key)?
            .ok_or(Error::Key("it is not that of its certificate"))
    }

    pub(crate) fn authority(&self, ca: CaRole) -> Result<CertificateAuthority, Error> {
        self.authority_in(ca.name())
    }

    /// The CA that signs, and those that are trusted beside it.
    pub(crate) fn trusted(&self, ca: CaRole) -> Vec<CertificateDer<'static>> {
        let of = |stage: &str| self.certs(&format!("{stage}{}.crt", ca.name()));
        of("").into_iter().take(1).chain(of("next-")).chain(of("previous-")).collect()
    }

    pub(crate) fn chain(&self, ca: CaRole) -> Vec<CertificateDer<'static>> {
        self.certs(&format!("{}-chain.crt", ca.name()))
    }

    /// The key that signs tokens, and those that are trusted beside it.
    pub(crate) fn service_keys(&self) -> Result<(KeyPair, Vec<KeyPair>), Error> {
        let others = pem_blocks(&[self.text(NEXT_SERVICE), self.text(PREVIOUS_SERVICE)].concat());
        let others = others.iter().map(|block| KeyPair::from_pem(to_pem(&block.label, &block.der).as_bytes()));
        Ok((KeyPair::from_pem(self.text(SERVICE).as_bytes())?, others.collect::<Result<_, _>>()?))
    }

    /// The key that encrypts Secrets, and the others. `own` has the keys of the administrator's file, from which retired
    /// ones may have been removed.
    pub(crate) fn secret_keys(&self, own: &[SecretKey]) -> Result<(Option<SecretKey>, Vec<SecretKey>), Error> {
        let find = |line: &str| match line.split_once(' ') {
            Some((_, key)) => SecretKey::parse(key),
            None => {
                own.iter().find(|key| key.id() == line).cloned().ok_or_else(|| Error::SecretKeyMissing(line.to_owned()))
            }
        };
        let mut lines = self.text(SECRETS).lines();
        let active = lines.next().map(find).transpose()?;
        let next = self.text(NEXT_SECRETS).lines().next().map(find).transpose()?;
        Ok((active, next.into_iter().chain(lines.filter_map(|line| find(line).ok())).collect()))
    }

    pub fn generation(&self) -> u64 {
        self.text(GENERATION).trim().parse().unwrap_or(0)
    }

    pub(crate) fn leaf_epoch(&self) -> &str {
        self.text(LEAF_EPOCH)
    }

    /// The administrator's certificate has it as its organisational unit. Later epochs are greater texts.
    pub fn admin_epoch(&self) -> &str {
        self.text(ADMIN_EPOCH)
    }

    /// The ID of the key that encrypts Secrets, and whether that key is in the administrator's file.
    pub fn secrets_key(&self) -> Option<(&str, bool)> {
        self.text(SECRETS).lines().next().map(|line| line.split_once(' ').map_or((line, true), |(id, _)| (id, false)))
    }

    /// The IDs of the keys that only decrypt Secrets.
    pub fn previous_secrets_keys(&self) -> Vec<String> {
        let lines = self.text(SECRETS).lines().skip(1).filter(|line| *line != ADOPTED);
        lines.filter_map(|line| line.split(' ').next()).map(str::to_owned).collect()
    }

    /// Whether Secrets are encrypted, and the set itself holds no key that decrypts them.
    pub fn relies_on_key_file(&self) -> bool {
        self.secrets_key().is_some() && !self.text(SECRETS).contains(' ')
    }

    /// Whether [`Self::finish_adoption`] was the last change of the keys for Secrets.
    pub fn has_adopted_key_file(&self) -> bool {
        self.text(SECRETS).lines().nth(1) == Some(ADOPTED)
    }

    pub fn has_next_authorities(&self) -> bool {
        self.0.contains_key("next-server-ca.crt")
    }

    pub fn has_previous_authorities(&self) -> bool {
        self.0.contains_key("previous-server-ca.crt")
    }

    pub fn has_previous_service_keys(&self) -> bool {
        self.0.contains_key(PREVIOUS_SERVICE)
    }

    pub fn has_next_secrets_key(&self) -> bool {
        self.0.contains_key(NEXT_SECRETS)
    }

    /// The set after one step.
    pub fn after(&self, step: impl FnOnce(&mut Self) -> Result<(), Error>) -> Result<Self, Error> {
        let mut next = self.clone();
        next.put(GENERATION, format!("{}\n", self.generation() + 1));
        step(&mut next)?;
        Ok(next)
    }

    /// Every server gives its certificates new keys.
    pub fn renew_leaves(&mut self) -> Result<(), Error> {
        self.put(LEAF_EPOCH, self.generation().to_string());
        Ok(())
    }

    /// Refuses all certificates that a server has ever written to the administrator's kubeconfig. The API signs no others
    /// for `system:masters`, so their holder cannot have made a copy.
    pub fn revoke_admin(&mut self) -> Result<(), Error> {
        // A restore takes the generation back. The time also outranks the epochs that this set has never seen.
        self.raise_generation(SystemClock.wall().as_secs());
        self.put(ADMIN_EPOCH, format!("epoch-{:010}", self.generation()));
        self.renew_leaves()
    }

    fn raise_generation(&mut self, least: u64) {
        self.put(GENERATION, format!("{}\n", self.generation().max(least)));
    }

    /// Gives the `files` of a snapshot the CAs, the keys for ServiceAccount tokens and the administrator's epoch of the `later`
    /// ones, so that they accept nothing that was revoked in between. Returns whether that has changed any. The files of another
    /// cluster, and earlier ones, change nothing.
    pub fn keep_revocations(files: &mut Vec<(String, String)>, later: &[(String, String)]) -> Result<bool, Error> {
        let [own, mut later] = [files.as_slice(), later].map(|files| Self(files.iter().cloned().collect()));
        let Some(authority) = own.trusted(CaRole::Client).into_iter().next() else { return Ok(false) };
        let is_related = later.trusted(CaRole::Client).contains(&authority)
            || later.chain(CaRole::Client).iter().any(|cert| is_signed_by(cert, &authority));
        if !is_related || later.generation() <= own.generation() {
            return Ok(false);
        }

        later.service_keys()?;
        CaRole::ALL.into_iter().try_for_each(|ca| later.authority(ca).map(drop))?;
        if own.admin_epoch() > later.admin_epoch() {
            later.put(ADMIN_EPOCH, own.admin_epoch().to_owned());
        }

        // The snapshot's Secrets need its own keys.
        let is_replaced = |name: &str| Self::names().any(|it| it == name) && ![SECRETS, NEXT_SECRETS].contains(&name);
        files.retain(|(name, _)| !is_replaced(name));
        files.extend(
            later.0.iter().filter(|(name, _)| is_replaced(name)).map(|(name, text)| (name.clone(), text.clone())),
        );
        Ok(Self::names().any(|name| is_replaced(&name) && name != GENERATION && own.text(&name) != later.text(&name)))
    }

    /// The shared files in a server's directory of keys, which may be damaged or missing.
    pub fn files_in(dir: &Path) -> Result<Vec<(String, String)>, Error> {
        let mut found = Vec::new();
        for name in Self::names() {
            let bytes = crate::file::read_private(&dir.join(&name))?;
            found.extend(bytes.map(|bytes| (name, String::from_utf8_lossy_owned(bytes))));
        }
        Ok(found)
    }

    pub fn prepare_authorities(&mut self) -> Result<(), Error> {
        for name in CaRole::ALL.map(CaRole::name) {
            // Some clients find an issuer by its name alone.
            let next = CertificateAuthority::generate(&format!("coracle-{name}-{}", self.generation()))?;
            self.put(format!("next-{name}.crt"), next.cert_pem());
            self.put(format!("next-{name}.key"), next.key().to_pem());
        }
        Ok(())
    }

    pub fn switch_authorities(&mut self) -> Result<(), Error> {
        for (ca, name) in CaRole::ALL.map(|ca| (ca, ca.name())) {
            let old = self.authority(ca)?;
            let new = self.authority_in(&format!("next-{name}"))?;
            let chain: Vec<_> = [old.cross_sign(&new)?].into_iter().chain(self.chain(ca)).take(CHAIN_MAX).collect();
            self.put(format!("{name}-chain.crt"), certificates_pem(&chain));
            self.put(format!("previous-{name}.crt"), old.cert_pem());
            for file in [format!("{name}.crt"), format!("{name}.key")] {
                let next = self.take(&format!("next-{file}"));
                self.put(file, next);
            }
        }
        self.renew_leaves()
    }

    pub fn retire_authorities(&mut self) -> Result<(), Error> {
        self.0.retain(|name, _| !(name.starts_with("previous-") && name.ends_with(".crt")));
        Ok(())
    }

    /// The new key is of the kind of the present one, which outside verifiers are set up for.
    pub fn prepare_service_key(&mut self) -> Result<(), Error> {
        let algorithm = KeyPair::from_pem(self.text(SERVICE).as_bytes())?.algorithm();
        self.put(NEXT_SERVICE, KeyPair::generate_for(algorithm)?.to_pem());
        Ok(())
    }

    pub fn switch_service_key(&mut self) -> Result<(), Error> {
        let next = self.take(NEXT_SERVICE);
        let previous = [self.text(SERVICE), "\n", self.text(PREVIOUS_SERVICE)].concat();
        self.put(SERVICE, next);
        self.put(PREVIOUS_SERVICE, previous);
        Ok(())
    }

    pub fn retire_service_keys(&mut self) -> Result<(), Error> {
        self.take(PREVIOUS_SERVICE);
        Ok(())
    }

    /// `own` is a key of the administrator's file; without one, a key is generated and kept in the set.
    pub fn prepare_secrets_key(&mut self, own: Option<&SecretKey>) -> Result<(), Error> {
        let line = match own {
            Some(key) => format!("{}\n", key.id()),
            None => SecretKey::generate().map(|key| format!("{} {}\n", key.id(), key.to_base64()))?,
        };
        self.put(NEXT_SECRETS, line);
        Ok(())
    }

    pub fn switch_secrets_key(&mut self) -> Result<(), Error> {
        let keys = self.take(NEXT_SECRETS) + self.text(SECRETS);
        self.put(SECRETS, keys);
        Ok(())
    }

    /// No store may have a Secret with one of the previous keys any more.
    pub fn retire_secrets_keys(&mut self) -> Result<(), Error> {
        let kept = self.text(SECRETS).split_inclusive('\n').take(1).collect();
        self.put(SECRETS, kept);
        Ok(())
    }

    /// Like [`Self::retire_secrets_keys`], and notes that no command has asked for the present key.
    pub fn finish_adoption(&mut self) -> Result<(), Error> {
        self.retire_secrets_keys()?;
        self.put(SECRETS, format!("{}{ADOPTED}\n", self.text(SECRETS)));
        Ok(())
    }
}
