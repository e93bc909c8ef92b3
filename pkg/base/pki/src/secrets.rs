//! The keys that encrypt Secrets at rest, with AES-256-GCM.
//!
//! An encrypted text is the key's ID (8 bytes), a random nonce (12 bytes), the ciphertext and its tag (16 bytes). The
//! caller's name for the text is authenticated with it, so that one text cannot be passed off as another.

use std::path::Path;
use std::sync::Arc;

use arc_swap::ArcSwap;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use component_base::durable::write_private;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, NONCE_LEN, Nonce, UnboundKey};
use ring::rand::{SecureRandom as _, SystemRandom};

use crate::authority::fingerprint;
use crate::error::Error;
use crate::file::read_private;

const ID_LEN: usize = 8;

#[derive(Clone)]
pub struct SecretKey {
    /// The start of the key's SHA-256, in hex.
    id: String,
    bytes: [u8; 32],
    cipher: LessSafeKey,
}

impl std::fmt::Debug for SecretKey {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SecretKey").field("id", &self.id).finish_non_exhaustive()
    }
}

impl SecretKey {
    fn new(bytes: [u8; 32]) -> Result<Self, Error> {
        let cipher = LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &bytes)?);
        Ok(Self { id: fingerprint(&bytes)[..ID_LEN].to_owned(), bytes, cipher })
    }

    pub fn generate() -> Result<Self, Error> {
        let mut bytes = [0; 32];
        SystemRandom::new().fill(&mut bytes)?;
        Self::new(bytes)
    }

    pub(crate) fn parse(text: &str) -> Result<Self, Error> {
        let bytes = STANDARD.decode(text).ok().and_then(|bytes| bytes.try_into().ok());
        Self::new(bytes.ok_or(Error::Key("not 32 bytes in base64"))?)
    }

    pub(crate) fn to_base64(&self) -> String {
        STANDARD.encode(self.bytes)
    }

    pub fn id(&self) -> &str {
        &self.id
    }

    /// The key in a file of this machine alone. It is generated if the file is missing.
    pub fn load_or_create(path: &Path) -> Result<Self, Error> {
        if let Some(bytes) = read_private(path)? {
            return Self::parse(String::from_utf8_lossy(&bytes).trim()).map_err(|error| Error::Unreadable {
                path: path.to_owned(),
                what: "key",
                why: error.to_string(),
                remedy: "delete it",
            });
        }
        let key = Self::generate()?;
        write_private(path, key.to_base64().as_bytes())?;
        Ok(key)
    }

    /// Reads an administrator's file: one key on each line, the newest last.
    pub fn read_file(path: &Path) -> Result<Vec<Self>, Error> {
        const REMEDY: &str = "each line must be the output of `openssl rand -base64 32`";
        let unreadable =
            |why: String| Error::Unreadable { path: path.to_owned(), what: "list of keys", why, remedy: REMEDY };
        let bytes =
            std::fs::read(path).map_err(|source| Error::Io { action: "read", path: path.to_owned(), source })?;
        let (text, ..) = encoding_rs::UTF_8.decode(&bytes);
        let lines = text.lines().map(str::trim).zip(1..);
        let lines = lines.filter(|(line, _)| !line.is_empty() && !line.starts_with('#'));
        let keys =
            lines.map(|(line, number)| Self::parse(line).map_err(|_| unreadable(format!("line {number} is no key"))));
        let keys: Vec<Self> = keys.collect::<Result<_, _>>()?;
        if keys.is_empty() { Err(unreadable("it is empty".to_owned())) } else { Ok(keys) }
    }
}

#[derive(Debug, Default)]
struct EncryptionKeyRing {
    active: Option<SecretKey>,
    all: Vec<SecretKey>,
}

/// The keys of a process. Clones share them. By default there are none, and nothing is encrypted.
#[derive(Clone, Debug, Default)]
pub struct SecretKeys(Arc<ArcSwap<EncryptionKeyRing>>);

impl SecretKeys {
    /// Encrypts with `active` from now on. Earlier keys stay until the process ends, for the history in memory.
    pub fn set(&self, active: Option<SecretKey>, others: Vec<SecretKey>) {
        let mut all: Vec<SecretKey> =
            active.iter().cloned().chain(others).chain(self.0.load().all.iter().cloned()).collect();
        all.sort_by(|a, b| a.id.cmp(&b.id));
        all.dedup_by(|a, b| a.id == b.id);
        self.0.store(Arc::new(EncryptionKeyRing { active, all }));
    }

    /// The ID of the key that encrypts.
    pub fn active(&self) -> Option<String> {
        self.0.load().active.as_ref().map(|key| key.id.clone())
    }

    pub fn has(&self, id: &str) -> bool {
        self.0.load().all.iter().any(|key| key.id == id)
    }

    /// The ID of the key of an encrypted text.
    pub fn id_of(encrypted: &[u8]) -> &str {
        encrypted.get(..ID_LEN).and_then(|id| std::str::from_utf8(id).ok()).unwrap_or_default()
    }

    /// Encrypts the parts as one text; `None` if there is no active key.
    pub fn encrypt(&self, name: &[u8], parts: &[&[u8]]) -> Result<Option<Vec<u8>>, Error> {
        let known = self.0.load();
        let Some(key) = &known.active else { return Ok(None) };
        let mut nonce = [0; NONCE_LEN];
        SystemRandom::new().fill(&mut nonce)?;
        let mut text = [&[key.id.as_bytes(), &nonce], parts].concat().concat();
        let tag = key.cipher.seal_in_place_separate_tag(
            Nonce::assume_unique_for_key(nonce),
            Aad::from(name),
            &mut text[ID_LEN + NONCE_LEN..],
        )?;
        text.extend_from_slice(tag.as_ref());
        Ok(Some(text))
    }

    pub fn decrypt(&self, name: &[u8], encrypted: &[u8]) -> Result<Vec<u8>, Error> {
        let known = self.0.load();
        let id = Self::id_of(encrypted);
        let key = known.all.iter().find(|key| key.id == id).ok_or_else(|| Error::SecretKeyMissing(id.to_owned()))?;
        let damaged = || Error::Key("the encrypted text is damaged");
        let (nonce, text) = encrypted[ID_LEN..].split_first_chunk().ok_or_else(damaged)?;
        let mut text = text.to_vec();
        let opened = key.cipher.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(name), &mut text);
        let length = opened.map_err(|_| damaged())?.len();
        text.truncate(length);
        Ok(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_opens_only_unchanged_under_its_own_name() {
        let keys = SecretKeys::default();
        assert_eq!(keys.encrypt(b"a", &[b"canary"]).unwrap(), None);
        keys.set(Some(SecretKey::generate().unwrap()), Vec::new());
        let mut text = keys.encrypt(b"a", &[b"can", b"ary"]).unwrap().unwrap();
        keys.set(Some(SecretKey::generate().unwrap()), Vec::new());
        assert_eq!(keys.decrypt(b"a", &text).unwrap(), b"canary");
        assert!(keys.decrypt(b"b", &text).is_err());
        assert!(matches!(SecretKeys::default().decrypt(b"a", &text), Err(Error::SecretKeyMissing(_))));
        text[22] ^= 1;
        assert!((0..=text.len()).all(|length| keys.decrypt(b"a", &text[..length]).is_err()));
    }

    #[test]
    fn a_file_may_come_from_any_editor_and_errors_quote_nothing() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let key = SecretKey::generate().unwrap();
        std::fs::write(&file, format!("\u{feff}# keys\r\n\r\n{}\r\n", key.to_base64())).unwrap();
        assert_eq!(SecretKey::read_file(file.path()).unwrap()[0].id(), key.id());
        std::fs::write(&file, "\nhunter2\n").unwrap();
        let error = SecretKey::read_file(file.path()).unwrap_err().to_string();
        assert!(error.contains("line 2") && !error.contains("hunter2"), "{error}");
    }
}
