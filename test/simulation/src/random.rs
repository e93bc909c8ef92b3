//! The random numbers of a seed.

use std::hash::{DefaultHasher, Hash, Hasher as _};

use rand::SeedableRng as _;
use rand::rngs::StdRng;

/// Random numbers that depend on nothing but the key. So a change of the product keeps the faults of a seed.
pub fn seeded(key: impl Hash) -> StdRng {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    StdRng::seed_from_u64(hasher.finish())
}
