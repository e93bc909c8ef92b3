//! Go's regular expressions, matched with Rust's `regex` crate.
//!
//! [`fault`] parses a pattern like Go and returns its error message. `translate` converts valid patterns to the syntax
//! of the `regex` crate.

mod syntax;
#[cfg(test)]
mod tests;
mod translate;

use std::sync::OnceLock;

use regex::{Regex, RegexBuilder};

pub use syntax::fault;

/// Size limit for a compiled pattern in bytes: enough for a thousand letters of any script, which is how often Go
/// repeats at most.
const SIZE_MAX: usize = 48 << 20;
/// Memory limit for the states of one search, in bytes.
const STATES_MAX: usize = 1 << 18;

/// A pattern that is compiled when first used.
#[derive(Debug)]
pub struct Pattern {
    text: Box<str>,
    compiled: OnceLock<Result<Box<Regex>, Box<str>>>,
}

impl Pattern {
    #[must_use]
    pub fn new(text: &str) -> Self {
        Self { text: text.into(), compiled: OnceLock::new() }
    }

    #[must_use]
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether the text matches.
    ///
    /// # Errors
    ///
    /// Why the pattern is invalid, in Go's words.
    pub fn matches(&self, text: &str) -> Result<bool, &str> {
        self.regex().map(|regex| regex.is_match(text))
    }

    pub(crate) fn regex(&self) -> Result<&Regex, &str> {
        let compiled = self.compiled.get_or_init(|| {
            let compiled = compile(&self.text, SIZE_MAX);
            compiled.map(Box::new).map_err(|refusal| refusal.to_string().into())
        });
        compiled.as_deref().map_err(|why| &**why)
    }
}

/// Why a pattern was not compiled.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Refusal {
    #[error("{0}")]
    Fault(String),
    #[error("error parsing regexp: expression too large: `{0}`")]
    TooLarge(String),
    /// The crate supports 250 levels, Go a thousand.
    #[error("error parsing regexp: expression nests too deeply: `{0}`")]
    TooDeep(String),
}

/// Compiles a pattern, if that takes at most `size` bytes.
pub(crate) fn compile(pattern: &str, size: usize) -> Result<Regex, Refusal> {
    if let Some(fault) = fault(pattern) {
        return Err(Refusal::Fault(fault));
    }
    let mut builder = RegexBuilder::new(&translate::translated(pattern));
    let built = builder.size_limit(size).dfa_size_limit(STATES_MAX).build();
    built.map_err(|error| match error {
        regex::Error::CompiledTooBig(_) => Refusal::TooLarge(pattern.to_owned()),
        _ => Refusal::TooDeep(pattern.to_owned()),
    })
}
