//! Encryption in the format of age, so that its own program opens a backup too.
#![allow(deprecated)] // The library prefers post-quantum keys, which the age of current distributions cannot read.

use std::io::{self, Read, Write};
use std::str::FromStr;

use age::secrecy::ExposeSecret as _;
use age::x25519;
use backup::ArchiveError;
use sha2::{Digest as _, Sha256};

use crate::Error;

/// The public part of a recovery key: `age1…`.
#[derive(Clone, Debug)]
pub struct AgeRecipient(x25519::Recipient);

impl FromStr for AgeRecipient {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self, Error> {
        let why = "not a public key of age (age1…); `coracle backup setup` creates one";
        text.parse().map(Self).map_err(|_| Error::Key(why.to_owned()))
    }
}

impl AgeRecipient {
    /// Names the key in the bucket. With the public part itself, whoever can write there could forge a backup.
    pub fn fingerprint(&self) -> String {
        hex::encode(&Sha256::digest(self.to_string())[..8])
    }
}

impl std::fmt::Display for AgeRecipient {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.0.fmt(f)
    }
}

/// Encrypts everything that `fill` writes.
pub(crate) fn encrypt<W: Write>(
    recipients: &[AgeRecipient],
    output: W,
    fill: impl FnOnce(&mut dyn Write) -> io::Result<()>,
) -> io::Result<W> {
    let recipients = recipients.iter().map(|recipient| &recipient.0 as &dyn age::Recipient);
    let mut writer = age::Encryptor::with_recipients(recipients).map_err(io::Error::other)?.wrap_output(output)?;
    fill(&mut writer)?;
    writer.finish()
}

/// The first bytes of every encrypted file.
const MAGIC: &[u8] = b"age-encryption.org/v1\n";

/// The size of an encrypted file that begins with `start` and holds `plain` bytes. `None` if it has no whole header.
pub(crate) fn encrypted_size(start: &[u8], plain: u64) -> Option<u64> {
    const LAST_LINE: &[u8] = b"\n--- ";
    let last_line = start.windows(LAST_LINE.len()).position(|window| window == LAST_LINE)? + 1;
    let header = last_line + start[last_line..].iter().position(|byte| *byte == b'\n')? + 1;
    // A nonce follows the header, and a tag follows each chunk of 64 KiB.
    let overhead = header as u64 + 16 + 16 * plain.div_ceil(64 << 10).max(1);
    start.starts_with(MAGIC).then_some(plain.saturating_add(overhead))
}

/// The secret keys of a file from `coracle snapshot keygen` or `age-keygen`.
pub struct RecoveryKey(Vec<x25519::Identity>);

impl RecoveryKey {
    /// Returns the text of a new key's file, and its public part.
    pub fn generate() -> (String, AgeRecipient) {
        let key = x25519::Identity::generate();
        (
            format!("# public key: {}\n{}\n", key.to_public(), key.to_string().expose_secret()),
            AgeRecipient(key.to_public()),
        )
    }

    /// Takes only keys and comments, each on a line of its own, as age does.
    pub fn parse(text: &str) -> Result<Self, Error> {
        let lines = text.lines().map(str::trim).filter(|line| !line.is_empty() && !line.starts_with('#'));
        let keys = lines.map(str::parse).collect::<Result<Vec<_>, _>>().ok().filter(|keys| !keys.is_empty());
        keys.map(Self).ok_or_else(|| Error::Key("not a secret key of age (AGE-SECRET-KEY-1…)".to_owned()))
    }

    /// The public parts, for which a server encrypts.
    pub fn recipients(&self) -> Vec<AgeRecipient> {
        self.0.iter().map(|key| AgeRecipient(key.to_public())).collect()
    }

    /// Whether a file with this beginning needs a recovery key.
    pub fn is_needed_for(start: &[u8]) -> bool {
        start.starts_with(MAGIC)
    }

    /// Decrypts and checks a snapshot. `location` is for messages.
    pub fn open_snapshot(
        &self,
        location: String,
        encrypted: &[u8],
        filter: backup::KeyFilter<'_>,
    ) -> Result<backup::Archive, Error> {
        self.open(location, encrypted, |plain| backup::archive::read_part(plain, filter))
    }

    /// Decrypts the object at `location` while `read` reads it.
    pub(crate) fn open<T>(
        &self,
        location: String,
        encrypted: &[u8],
        read: impl FnOnce(&mut dyn Read) -> Result<T, ArchiveError>,
    ) -> Result<T, Error> {
        let damaged = |why: &dyn std::fmt::Display| ArchiveError::Damaged { offset: 0, detail: why.to_string() };
        let keys = self.0.iter().map(|key| key as &dyn age::Identity);
        let outcome = match age::Decryptor::new_buffered(encrypted).and_then(|decryptor| decryptor.decrypt(keys)) {
            Ok(mut plain) => read(&mut plain),
            Err(age::DecryptError::NoMatchingKeys) => return Err(Error::WrongKey(location)),
            Err(error) => Err(damaged(&error)),
        };
        outcome.map_err(|why| match why {
            // The data is in memory, so only the decryption can fail.
            ArchiveError::Io(error) => Error::Damaged { location, why: error.to_string() },
            why => Error::Unusable { location, why },
        })
    }
}
