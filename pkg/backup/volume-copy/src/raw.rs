//! The files of a repository without rustic, which takes no locks and gives up at the first damaged file.
//! See <https://restic.readthedocs.io/en/stable/100_references.html#keys-encryption-and-mac>.

use std::collections::HashMap;
use std::io::Read as _;
use std::sync::Arc;

use aes256ctr_poly1305aes::aead::Aead as _;
use aes256ctr_poly1305aes::{Aes256CtrPoly1305Aes, Key};
use bytes::Bytes;
use ring::digest::{Digest, SHA256, SHA512, digest};
use rustic_core::repofile::MasterKey;
use serde::Serialize;
use serde::de::DeserializeOwned;
use volume_api::files::{FileAction, FileError, FileKind, FileReply, FileRequest};
use volume_api::keys::Password;

use crate::backend::RepositoryFiles;
use crate::error::{Error, Result};
use crate::shadow::ShadowFiles;

const NONCE_BYTES: usize = 16;
/// The first byte of a compressed document.
const COMPRESSED: u8 = 2;
const DOCUMENT_BYTES_MAX: u64 = 256 << 20;

#[derive(Clone)]
pub(crate) struct RawRepository {
    pub files: Arc<dyn RepositoryFiles>,
    pub name: String,
    key: Digest,
}

/// Each file but the config is named after its hash.
pub(crate) fn id_of(contents: &[u8]) -> String {
    hex::encode(digest(&SHA256, contents))
}

impl RawRepository {
    /// The password is random, so it needs no scrypt, which takes 128 MB. restic finds the same key in the key file.
    pub fn new(files: Arc<dyn RepositoryFiles>, name: &str, password: &Password) -> Self {
        Self { files, name: name.to_owned(), key: digest(&SHA512, password.0.as_bytes()) }
    }

    pub fn master_key(&self) -> MasterKey {
        let mut key = MasterKey::new();
        key.encrypt = self.key.as_ref()[..32].to_vec();
        key.mac.k = self.key.as_ref()[32..48].to_vec();
        key.mac.r = self.key.as_ref()[48..].to_vec();
        key
    }

    /// The same repository, but changes to files of this kind stay in memory.
    pub fn shadowing(&self, kind: FileKind) -> Self {
        Self { files: Arc::new(ShadowFiles::new(self.files.clone(), kind)), ..self.clone() }
    }

    fn cipher(&self) -> Aes256CtrPoly1305Aes {
        Aes256CtrPoly1305Aes::new(Key::from_slice(self.key.as_ref()))
    }

    pub fn encrypt(&self, plain: &[u8]) -> Result<Vec<u8>> {
        let nonce: [u8; NONCE_BYTES] = rand::random();
        let encrypted = self.cipher().encrypt(&nonce.into(), plain).map_err(|_| Error::Encoding)?;
        Ok([&nonce[..], &encrypted].concat())
    }

    /// `None` if the bytes are damaged, or have another key.
    pub fn decrypt(&self, encrypted: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = encrypted.split_at_checked(NONCE_BYTES)?;
        self.cipher().decrypt(nonce.into(), rest).ok()
    }

    pub fn parse<T: DeserializeOwned>(&self, encrypted: &[u8]) -> Option<T> {
        let mut plain = self.decrypt(encrypted)?;
        if let [COMPRESSED, compressed @ ..] = &plain[..] {
            let mut json = Vec::new();
            zstd::Decoder::new(compressed).ok()?.take(DOCUMENT_BYTES_MAX).read_to_end(&mut json).ok()?;
            plain = json;
        }
        serde_json::from_slice(&plain).ok()
    }

    /// `None` if the file does not exist.
    pub fn request(&self, kind: FileKind, id: &str, action: FileAction) -> Result<Option<FileReply>> {
        match self.files.request(FileRequest::new(&self.name, kind, id, action)) {
            Err(FileError::NotFound(_)) => Ok(None),
            reply => Ok(Some(reply?)),
        }
    }

    /// The sizes by ID.
    pub fn list(&self, kind: FileKind) -> Result<HashMap<String, u64>> {
        Ok(self.request(kind, "", FileAction::List)?.unwrap_or_default().files.into_iter().collect())
    }

    pub fn read(&self, kind: FileKind, id: &str) -> Result<Option<Bytes>> {
        Ok(self.request(kind, id, FileAction::Read)?.map(|reply| reply.contents))
    }

    /// Returns the contents of a file that does not match its name. It reads such a file twice, because a fault in
    /// transit must not cost a good one.
    pub fn read_if_damaged(&self, kind: FileKind, id: &str) -> Result<Option<Bytes>> {
        let read = || Ok(self.read(kind, id)?.filter(|contents| id_of(contents) != id));
        match read() {
            Ok(Some(_)) => read(),
            other => other,
        }
    }

    /// Returns the ID.
    pub fn write(&self, kind: FileKind, contents: Bytes) -> Result<String> {
        let id = id_of(&contents);
        self.files.request(FileRequest { contents, ..FileRequest::new(&self.name, kind, &id, FileAction::Write) })?;
        Ok(id)
    }

    pub fn write_document(&self, kind: FileKind, document: &impl Serialize) -> Result<String> {
        self.write(kind, self.encrypt(&serde_json::to_vec(document).map_err(|_| Error::Encoding)?)?.into())
    }

    pub fn remove(&self, kind: FileKind, id: &str) -> Result<()> {
        self.request(kind, id, FileAction::Remove).map(drop)
    }
}
