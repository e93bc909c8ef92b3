//! The hashes of the server tokens that `coracle token rotate` has replaced. They let nobody in, but a server that still has
//! such a token in its settings may start.

use std::collections::BTreeMap;

use k8s_openapi::ByteString;

use super::join_token;

/// The `data` of the Secret of the join tokens.
pub type SecretData = BTreeMap<String, ByteString>;

/// The key in that Secret.
const KEY: &str = "former";
const COUNT_MAX: usize = 64;

fn hashes(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    list.split(|byte| *byte == b' ').filter(|hash| !hash.is_empty())
}

/// Whether the token with this secret was replaced.
pub fn contains(data: &SecretData, secret: &str) -> bool {
    data.get(KEY).is_some_and(|list| hashes(&list.0).any(|former| former == join_token::hash(secret).as_bytes()))
}

/// Makes this the server token, and the present one a former one.
pub fn replace(data: &mut SecretData, secret: &str) {
    if let Some(old) = data.insert(join_token::SERVER.to_owned(), ByteString(join_token::hash(secret).into_bytes())) {
        let former = data.entry(KEY.to_owned()).or_default();
        former.0 = with(&former.0, &old.0);
    }
}

/// The first token always stays, because a server's settings most likely have that one.
fn with(list: &[u8], hash: &[u8]) -> Vec<u8> {
    let mut all: Vec<&[u8]> = hashes(list).chain([hash]).collect();
    if all.len() > COUNT_MAX {
        all.remove(1);
    }
    all.join(&b' ')
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_and_the_newest_tokens_stay() {
        let mut data = SecretData::new();
        (0..=100).for_each(|number| replace(&mut data, &number.to_string()));
        assert_eq!(["0", "1", "99", "100"].map(|secret| contains(&data, secret)), [true, false, true, false]);
    }
}
