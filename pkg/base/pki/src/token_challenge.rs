//! How a joining machine learns that a server knows its short token, before it sends that token.
//!
//! Each side shows an HMAC of a random number and of the CA that it sees, so a machine in between cannot put its own CA there.
//! The key is the token's hash, which is all that servers have. The joiner goes first: a server that answered everybody would
//! let anyone guess tokens offline.

use std::fmt;

use ring::hmac::{self, HMAC_SHA256, Key};

use crate::authority::fingerprint;
use crate::error::Error;
use crate::token::{random_secret, split_bootstrap};

const JOINER: &str = "joiner";
const SERVER: &str = "server";

pub struct TokenChallenge {
    /// The public half of a bootstrap token; empty for other tokens.
    pub bootstrap_id: String,
    nonce: String,
    /// The joiner's HMAC, in hex.
    tag: String,
}

impl TokenChallenge {
    /// The header of a request for the CA that carries it. The response is then the server's answer.
    pub const HEADER: &str = "x-coracle-token-challenge";

    pub fn new(secret: &str, ca_pem: &str) -> Result<Self, Error> {
        let bootstrap_id = split_bootstrap(secret).map_or("", |(id, _)| id).to_owned();
        let untagged = Self { bootstrap_id, nonce: random_secret()?, tag: String::new() };
        Ok(Self { tag: untagged.sign(JOINER, &fingerprint(secret.as_bytes()), ca_pem), ..untagged })
    }

    pub fn parse(text: &str) -> Option<Self> {
        let [bootstrap_id, nonce, tag] = Vec::from_iter(text.split(':').map(str::to_owned)).try_into().ok()?;
        Some(Self { bootstrap_id, nonce, tag })
    }

    /// The answer of a server with this CA, if the joiner has the token with this hash.
    pub fn answer(&self, hash: &str, ca_pem: &str) -> Option<String> {
        self.verifies(&self.tag, JOINER, hash, ca_pem).then(|| self.sign(SERVER, hash, ca_pem))
    }

    pub fn is_answered_by(&self, answer: &str, secret: &str, ca_pem: &str) -> bool {
        self.verifies(answer, SERVER, &fingerprint(secret.as_bytes()), ca_pem)
    }

    fn sign(&self, role: &str, hash: &str, ca_pem: &str) -> String {
        hex::encode(hmac::sign(&Key::new(HMAC_SHA256, hash.as_bytes()), self.message(role, ca_pem).as_bytes()))
    }

    fn verifies(&self, tag: &str, role: &str, hash: &str, ca_pem: &str) -> bool {
        let key = Key::new(HMAC_SHA256, hash.as_bytes());
        hex::decode(tag).is_ok_and(|tag| hmac::verify(&key, self.message(role, ca_pem).as_bytes(), &tag).is_ok())
    }

    fn message(&self, role: &str, ca_pem: &str) -> String {
        format!("{role}:{}:{}", self.nonce, fingerprint(ca_pem.as_bytes()))
    }
}

impl fmt::Display for TokenChallenge {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}:{}", self.bootstrap_id, self.nonce, self.tag)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_server_with_the_token_and_the_same_ca_can_answer() {
        let hash = fingerprint(b"sesame");
        let own = TokenChallenge::new("sesame", "ca").unwrap();
        assert!(!own.to_string().contains("sesame") && !own.to_string().contains(&hash));

        let received = TokenChallenge::parse(&own.to_string()).unwrap();
        let answer = received.answer(&hash, "ca").unwrap();
        assert!(own.is_answered_by(&answer, "sesame", "ca"));
        assert_eq!(received.answer(&fingerprint(b"other"), "ca"), None);
        assert_eq!(received.answer(&hash, "the real CA behind a relay"), None);

        let later = TokenChallenge::new("sesame", "ca").unwrap();
        for forged in [&answer, &later.tag, "ca", ""] {
            assert!(!later.is_answered_by(forged, "sesame", "ca"), "{forged}");
        }
    }
}
