//! Generated names: the prefix and five random characters.

use rand::RngExt as _;

/// No vowels, so that no words appear, and no characters that look alike.
const ALPHABET: &[u8] = b"bcdfghjklmnpqrstvwxz2456789";
const SUFFIX_LENGTH: usize = 5;
const NAME_LENGTH_MAX: usize = 63;

/// How many generated names are tried if they are taken.
pub const ATTEMPTS: usize = 8;

pub fn generate(prefix: &str) -> String {
    let mut keep = prefix.len().min(NAME_LENGTH_MAX - SUFFIX_LENGTH);
    while !prefix.is_char_boundary(keep) {
        keep -= 1;
    }
    let mut name = String::with_capacity(keep + SUFFIX_LENGTH);
    name.push_str(&prefix[..keep]);
    let mut random = rand::rng();
    name.extend((0..SUFFIX_LENGTH).map(|_| char::from(ALPHABET[random.random_range(0..ALPHABET.len())])));
    name
}
