//! The regular expressions of users.

use regex::bytes::RegexBuilder;

/// A builder's own limit applies only after the text is parsed, which can take thousands of times its size.
const TEXT_BYTES_MAX: usize = 16 << 10;

/// A builder for a pattern of bytes that takes at most `size_max`, compiled and for matching. `None` if the text is too long.
pub fn builder(text: &str, size_max: usize) -> Option<RegexBuilder> {
    (text.len() <= TEXT_BYTES_MAX).then(|| {
        let mut builder = RegexBuilder::new(text);
        builder.unicode(false).size_limit(size_max).dfa_size_limit(size_max);
        builder
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_text_is_not_even_parsed() {
        assert!(builder(&"a.".repeat(100), 64 << 10).is_some_and(|builder| builder.build().is_ok()));
        assert!(builder(&"a.".repeat(10_000), 64 << 10).is_none());
    }
}
