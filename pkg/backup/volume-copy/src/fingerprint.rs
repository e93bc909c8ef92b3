//! Tells whether a block of a file has changed, while pods are frozen. SHA-256 would make their pause ten times as long.
//!
//! This is NH with words of 64 bits, the first layer of VMAC. For any two blocks, at most one key in 2^64 gives both the
//! same value. Each job draws its own key, and neither that nor a value leaves the worker's memory.

pub(crate) const BLOCK_BYTES: usize = 16 << 10;
const WORDS: usize = BLOCK_BYTES / 8;

pub(crate) type Block = [u8; BLOCK_BYTES];
pub(crate) type Fingerprint = u128;

pub(crate) struct FingerprintKey(Box<[u64; WORDS]>);

impl FingerprintKey {
    pub fn random() -> Self {
        Self(Box::new(std::array::from_fn(|_| rand::random())))
    }

    /// It uses no iterator, because a build that is optimised for size would call that for each word.
    pub fn of(&self, block: &Block) -> Fingerprint {
        let (words, _) = block.as_chunks::<8>();
        let mut sum: u128 = 0;
        let mut at = 0;
        while at < WORDS {
            let first = u64::from_ne_bytes(words[at]).wrapping_add(self.0[at]);
            let second = u64::from_ne_bytes(words[at + 1]).wrapping_add(self.0[at + 1]);
            sum = sum.wrapping_add(u128::from(first).wrapping_mul(u128::from(second)));
            at += 2;
        }
        sum
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_word_and_its_place_count() {
        let key = FingerprintKey::random();
        let mut seen = std::collections::HashSet::from([key.of(&[0; BLOCK_BYTES])]);
        for word in 0..WORDS {
            let mut block = [0; BLOCK_BYTES];
            block[word * 8 + word % 8] = 0x80;
            assert!(seen.insert(key.of(&block)), "{word}");
        }
    }
}
