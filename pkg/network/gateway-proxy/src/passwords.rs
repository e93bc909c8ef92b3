//! Basic authentication against the hashes of an `htpasswd` file.

use std::collections::{BTreeMap, HashSet};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use component_base::task::spawn_blocking;
use http::HeaderValue;
use parking_lot::Mutex;
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, SHA256, digest};
use sha_crypt::{PasswordVerifier as _, ShaCrypt};
use subtle::ConstantTimeEq as _;
use tokio::sync::Semaphore;

/// Hashes are slow on purpose, so guesses must not get more than one CPU.
static HASHING: Semaphore = Semaphore::const_new(1);
/// The highest costs, at which a check takes about a second.
const BCRYPT_COST_MAX: u32 = 14;
const SHA_ROUNDS_MAX: u32 = 1_000_000;
const HEADER_MAX: usize = 1024;
const ACCEPTED_MAX: usize = 1024;

#[derive(Debug, Default)]
pub struct BasicAuthPasswords {
    hashes: BTreeMap<String, String>,
    /// Digests of the headers that were right, so that only a user's first request waits for the hash.
    accepted: Mutex<HashSet<Vec<u8>>>,
}

impl BasicAuthPasswords {
    pub fn new(hashes: BTreeMap<String, String>) -> Self {
        Self { hashes, accepted: Mutex::default() }
    }

    /// Reads lines of the form `user:hash` or `user:hash:comment`.
    pub fn from_file(text: &str) -> Self {
        let lines = text.trim_start_matches('\u{feff}').lines().map(str::trim).filter(|line| !line.starts_with('#'));
        let entry = |line: &str| {
            let mut fields = line.split(':').map(str::to_owned);
            fields.next().zip(fields.next())
        };
        // The first line of a user counts.
        Self::new(lines.rev().filter_map(entry).collect())
    }

    pub fn has_usable_hash(&self) -> bool {
        self.hashes.values().any(|hash| is_supported(hash))
    }

    pub fn count_unusable(&self) -> usize {
        self.hashes.values().filter(|hash| !is_supported(hash)).count()
    }

    /// Whether the value of an `Authorization` header names a user and the right password.
    pub async fn accept(&self, header: &HeaderValue) -> bool {
        let seen = digest(&SHA256, header.as_bytes()).as_ref().to_vec();
        if self.accepted.lock().contains(&seen) {
            return true;
        }
        let Some((hash, password)) = self.find(header) else { return false };
        let Ok(turn) = HASHING.acquire().await else { return false };
        // The turn lasts as long as the work, also if the client leaves.
        let checked = spawn_blocking(move || (matches(&password, &hash), turn)).await;
        let is_right = matches!(checked, Ok((true, _)));
        if is_right {
            let mut accepted = self.accepted.lock();
            if accepted.len() >= ACCEPTED_MAX {
                accepted.clear();
            }
            accepted.insert(seen);
        }
        is_right
    }

    /// The user's hash and the password that was sent.
    fn find(&self, header: &HeaderValue) -> Option<(String, Vec<u8>)> {
        let (scheme, encoded) = header.to_str().ok().filter(|text| text.len() <= HEADER_MAX)?.split_once(' ')?;
        let decoded = STANDARD.decode(encoded.trim()).ok().filter(|_| scheme.eq_ignore_ascii_case("basic"))?;
        let colon = decoded.iter().position(|byte| *byte == b':')?;
        let hash = self.hashes.get(std::str::from_utf8(&decoded[..colon]).ok()?).filter(|hash| is_supported(hash))?;
        Some((hash.clone(), decoded[colon + 1..].to_vec()))
    }
}

fn is_supported(hash: &str) -> bool {
    let is_within = |number: &str, limit: u32| number.parse().is_ok_and(|number: u32| number <= limit);
    match hash.split('$').collect::<Vec<_>>()[..] {
        ["", "apr1" | "1" | "5" | "6", _, _] => true,
        ["", "2a" | "2b" | "2y", cost, _] => is_within(cost, BCRYPT_COST_MAX),
        ["", "5" | "6", rounds, _, _] => is_within(rounds.trim_start_matches("rounds="), SHA_ROUNDS_MAX),
        _ => hash.starts_with("{SHA}"),
    }
}

fn matches(password: &[u8], hash: &str) -> bool {
    let computed = match hash.split('$').collect::<Vec<_>>()[..] {
        ["", variant @ ("apr1" | "1"), salt, _] => md5_crypt(password, variant, salt),
        ["", "5" | "6", ..] => return ShaCrypt::default().verify_password(password, hash).is_ok(),
        ["", ..] => return bcrypt::verify(password, hash).unwrap_or(false),
        _ => format!("{{SHA}}{}", STANDARD.encode(digest(&SHA1_FOR_LEGACY_USE_ONLY, password))),
    };
    computed.as_bytes().ct_eq(hash.as_bytes()).into()
}

/// The default of `htpasswd`, `$apr1$`, and its model `$1$`. No maintained crate has the first.
fn md5_crypt(password: &[u8], variant: &str, salt: &str) -> String {
    const DIGITS: &[u8] = b"./0123456789ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz";
    let md5 = |parts: &[&[u8]]| md5::compute(parts.concat()).0;
    let mut hash = format!("${variant}${salt}$");
    let magic = format!("${variant}$");
    let salt = salt.as_bytes();
    let filler: Vec<u8> = md5(&[password, salt, password]).into_iter().cycle().take(password.len()).collect();
    let lengths = std::iter::successors(Some(password.len()), |length| Some(length >> 1)).take_while(|left| *left > 0);
    let bits: Vec<u8> = lengths.map(|length| if length & 1 == 1 { 0 } else { password[0] }).collect();
    let mut sum = md5(&[password, magic.as_bytes(), salt, &filler, &bits]);
    for round in 0..1000 {
        let (first, last) = if round % 2 == 1 { (password, &sum[..]) } else { (&sum[..], password) };
        sum = md5(&[first, if round % 3 == 0 { &[] } else { salt }, if round % 7 == 0 { &[] } else { password }, last]);
    }
    for group in [&[0, 6, 12][..], &[1, 7, 13], &[2, 8, 14], &[3, 9, 15], &[4, 10, 5], &[11]] {
        let bits = group.iter().fold(0, |bits, index| bits << 8 | usize::from(sum[*index]));
        hash.extend((0..=group.len()).map(|digit| char::from(DIGITS[bits >> (6 * digit) & 63])));
    }
    hash
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The hashes are from `openssl passwd` and the C library's `crypt`.
    #[tokio::test]
    async fn the_hashes_of_htpasswd_are_understood() {
        let file = "\u{feff}# users\r\n\
            apr:$apr1$Zx81abcd$YTuBQzbqC/woTZTa4maph.\r\n\
            md5:$1$Zx81abcd$q4CgqnWWePYcRuDENwGIS/\r\n\
            sha256:$5$Zx81abcd$yIA0Yq9wmRH3Cwtkw6v1tGc.Y4wqVx/l3dJkH60BsC6\r\n\
            sha512:$6$Zx81abcd$xuEzGu9v.jFr37B0mImBxD3O4fVgfJGv1smgpIZC.Ba8INgzzae/9K5DsO.ghk2xsmPOadTOYmkhEtQ7Ai3VS/\r\n\
            bcrypt:$2y$04$abcdefghijklmnopqrstuu2GbQLdjwBFdH8CcOE866nGziodmvO8K\r\n\
            sha1:{SHA}k5A+xr53n4Lxr/w+OtkhllTIZrk=:a comment\r\n\
            plain:text\r\n\
            costly:$2y$31$abcdefghijklmnopqrstuu2GbQLdjwBFdH8CcOE866nGziodmvO8K";
        let passwords = BasicAuthPasswords::from_file(file);
        assert_eq!(passwords.count_unusable(), 2);
        let accept = async |credentials: String| {
            passwords.accept(&format!("Basic {}", STANDARD.encode(credentials)).parse().unwrap()).await
        };
        for user in ["apr", "md5", "sha256", "sha512", "bcrypt", "sha1"] {
            assert!(accept(format!("{user}:open:sesame")).await, "{user}");
            assert!(!accept(format!("{user}:open")).await, "{user}");
            assert!(!accept(format!("{user}:")).await, "{user}");
        }
        for refused in ["plain:text", "costly:open:sesame", "nobody:open:sesame", "apr"] {
            assert!(!accept(refused.to_owned()).await, "{refused}");
        }
    }
}
