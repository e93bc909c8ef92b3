//! The random numbers of a seed.

use std::hash::{DefaultHasher, Hash, Hasher as _};
use std::ops::Range;
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};

/// Random numbers that depend on nothing but the key. So a change of the product keeps the faults of a seed.
pub fn seeded(key: impl Hash) -> StdRng {
    let mut hasher = DefaultHasher::new();
    key.hash(&mut hasher);
    StdRng::seed_from_u64(hasher.finish())
}

/// Short times are as likely as long ones.
pub fn seconds(random: &mut StdRng, range: Range<f64>) -> Duration {
    Duration::from_secs_f64(range.start * (range.end / range.start).powf(random.random()))
}
