//! The variable `SEED`, which is `N` or `FIRST-LAST`. A test prints `SEED=N`, and the record of its failure has the last such number.

use std::ops::RangeInclusive;

/// The variable's name, for a parent that gives each child process a seed.
pub const SEED: &str = "SEED";

/// The seeds that the caller has asked for. Panics if the variable has no seed.
pub fn chosen_seeds() -> Option<RangeInclusive<u64>> {
    let text = std::env::var(SEED).ok().filter(|text| !text.is_empty())?;
    Some(parse(&text).unwrap_or_else(|| panic!("{SEED} must be N or FIRST-LAST, not {text:?}")))
}

/// Yields the chosen seeds, or else these, and prints each.
pub fn seeds(default: RangeInclusive<u64>) -> impl Iterator<Item = u64> {
    chosen_seeds().unwrap_or(default).inspect(|seed| println!("{SEED}={seed}"))
}

/// Returns and prints the seed of a test that plays only one. Panics for several, lest they seem to have passed.
pub fn seed(default: u64) -> u64 {
    let (first, last) = chosen_seeds().map_or((default, default), RangeInclusive::into_inner);
    assert!(first == last, "this test plays one seed, but {SEED} is {first}-{last}");
    println!("{SEED}={first}");
    first
}

fn parse(text: &str) -> Option<RangeInclusive<u64>> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let seeds = first.parse().ok()?..=last.parse().ok()?;
    (!seeds.is_empty()).then_some(seeds)
}

/// The value of the last `SEED=` in a text.
pub(crate) fn last_named(text: &str) -> Option<&str> {
    let (_, rest) = text.rsplit_once("SEED=")?;
    rest.split(|letter: char| !letter.is_ascii_digit() && letter != '-').next().filter(|value| !value.is_empty())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn seeds_are_a_number_or_a_range() {
        assert_eq!(parse("7"), Some(7..=7));
        assert_eq!(parse("0-20"), Some(0..=20));
        for text in ["3-2", "-1", "1-", "1-2-3", "one"] {
            assert_eq!(parse(text), None, "{text}");
        }
    }
}
