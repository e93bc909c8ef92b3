//! Go's regular expressions, matched with Rust's `regex` crate.
//!
//! [`fault`] parses a pattern like Go and returns its error message. `translate` converts valid patterns to the syntax
//! of the `regex` crate.

mod alphabet;
mod syntax;
#[cfg(test)]
mod tests;
mod translate;

use std::borrow::Cow;
use std::ops::Range;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use regex_automata::meta;
use regex_automata::nfa::thompson::WhichCaptures;
use regex_syntax::hir::Hir;

use alphabet::RegexAlphabet;
pub use syntax::fault;

/// Size limit for a compiled pattern in bytes: several times a thousand letters of any script, which is how often Go
/// repeats at most.
const SIZE_MAX: usize = 8 << 20;
/// Larger patterns are compiled for a smaller alphabet.
const SIZE_USUAL: usize = 64 << 10;
/// Memory limit for the states of one search, in bytes.
const STATES_MAX: usize = 1 << 18;
/// The limits for a pattern's text, and for its Unicode classes, each of which takes kilobytes before it is compiled.
const TEXT_MAX: usize = 128 << 10;
const CLASSES_MAX: usize = 256;
/// The memory for all compiled patterns of the process. Beyond it, a pattern is compiled for each use.
const KEPT_MAX: usize = 64 << 20;

static KEPT: AtomicUsize = AtomicUsize::new(0);

/// A compiled pattern.
#[derive(Debug)]
pub(crate) struct Regex {
    regex: meta::Regex,
    alphabet: Option<RegexAlphabet>,
}

impl Regex {
    fn spelled<'t>(&self, text: &'t str) -> Cow<'t, str> {
        self.alphabet.as_ref().map_or(Cow::Borrowed(text), |alphabet| alphabet.spell(text))
    }

    pub fn is_match(&self, text: &str) -> bool {
        self.regex.is_match(&*self.spelled(text))
    }

    /// The places of the first `most` matches.
    pub fn find(&self, text: &str, most: usize) -> Vec<Range<usize>> {
        self.regex.find_iter(&*self.spelled(text)).take(most).map(|found| found.range()).collect()
    }

    /// Searches take about as much again.
    fn bytes(&self) -> usize {
        2 * self.regex.memory_usage() + self.alphabet.as_ref().map_or(0, RegexAlphabet::bytes)
    }
}

/// Why a pattern is invalid, in Go's words.
#[derive(Debug, PartialEq, thiserror::Error)]
#[error("{0}")]
pub struct InvalidPattern(Box<str>);

/// A pattern that is compiled when first used.
#[derive(Debug)]
pub struct Pattern {
    text: Box<str>,
    compiled: OnceLock<Result<Arc<Regex>, InvalidPattern>>,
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
    pub fn matches(&self, text: &str) -> Result<bool, &InvalidPattern> {
        self.regex().map(|regex| regex.is_match(text))
    }

    pub(crate) fn regex(&self) -> Result<Cow<'_, Arc<Regex>>, &InvalidPattern> {
        if self.compiled.get().is_none() {
            let compiled =
                compile(&self.text, SIZE_MAX).map(Arc::new).map_err(|why| InvalidPattern(why.to_string().into()));
            let bytes = compiled.as_ref().map_or(0, |regex| regex.bytes());
            match compiled {
                Ok(regex) if KEPT.load(Ordering::Relaxed) + bytes > KEPT_MAX => return Ok(Cow::Owned(regex)),
                // Another thread may have been faster.
                compiled => _ = self.compiled.set(compiled).map(|()| KEPT.fetch_add(bytes, Ordering::Relaxed)),
            }
        }
        self.compiled.wait().as_ref().map(Cow::Borrowed)
    }
}

impl Drop for Pattern {
    fn drop(&mut self) {
        if let Some(Ok(regex)) = self.compiled.get() {
            KEPT.fetch_sub(regex.bytes(), Ordering::Relaxed);
        }
    }
}

/// Why a pattern was not compiled.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RegexCompileError {
    #[error("{0}")]
    Fault(String),
    #[error("error parsing regexp: expression too large: `{0}`")]
    TooLarge(String),
    /// The crate supports 250 levels, Go a thousand.
    #[error("error parsing regexp: expression nests too deeply: `{0}`")]
    TooDeep(String),
}

/// Compiles a pattern, if that takes at most `size` bytes.
pub(crate) fn compile(pattern: &str, size: usize) -> Result<Regex, RegexCompileError> {
    let too_large = || RegexCompileError::TooLarge(pattern.to_owned());
    if pattern.len() > TEXT_MAX || pattern.matches("\\p").count() + pattern.matches("\\P").count() > CLASSES_MAX {
        return Err(too_large());
    }
    if let Some(fault) = fault(pattern) {
        return Err(RegexCompileError::Fault(fault));
    }
    let tree = regex_syntax::parse(&translate::translated(pattern))
        .map_err(|_| RegexCompileError::TooDeep(pattern.to_owned()))?;
    if let Some(regex) = build(&tree, size.min(SIZE_USUAL)) {
        return Ok(Regex { regex, alphabet: None });
    }
    let alphabet = RegexAlphabet::of(&tree);
    let regex = build(&alphabet.restrict(&tree), size).ok_or_else(too_large)?;
    Ok(Regex { regex, alphabet: Some(alphabet) })
}

/// `None` if the result is larger than `size`.
fn build(tree: &Hir, size: usize) -> Option<meta::Regex> {
    let config = meta::Config::new().nfa_size_limit(Some(size)).hybrid_cache_capacity(STATES_MAX);
    // Only whole matches are needed, and the tables for a full DFA or for groups take megabytes.
    let config = config.which_captures(WhichCaptures::Implicit).onepass(false).dfa(false);
    meta::Builder::new().configure(config).build_from_hir(tree).ok()
}
