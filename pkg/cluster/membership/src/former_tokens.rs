//! The hashes of the server tokens that `coracle token rotate` has replaced. They let nobody in, but a server that still has
//! such a token in its settings may start.

/// The key in the Secret of the join tokens.
pub const KEY: &str = "former";
const COUNT_MAX: usize = 64;

fn hashes(list: &[u8]) -> impl Iterator<Item = &[u8]> {
    list.split(|byte| *byte == b' ').filter(|hash| !hash.is_empty())
}

pub fn contains(list: &[u8], hash: &[u8]) -> bool {
    hashes(list).any(|former| former == hash)
}

/// The first token always stays, because a server's settings most likely have that one.
pub fn with(list: &[u8], hash: &[u8]) -> Vec<u8> {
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
        let list = (0..100).fold(Vec::new(), |list, number| with(&list, number.to_string().as_bytes()));
        assert_eq!(["0", "1", "99", ""].map(|hash| contains(&list, hash.as_bytes())), [true, false, true, false]);
    }
}
