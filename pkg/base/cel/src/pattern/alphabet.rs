//! A small alphabet for a pattern with large classes.
//!
//! The `regex` crate compiles a class to an automaton for its UTF-8 bytes, once for each repetition: `\pL{1,255}` takes
//! 14 MB. But a pattern tells only a few kinds of characters apart. So one character stands in for each kind, both in
//! the pattern and in the text. A stand-in is as long in UTF-8 as the characters of its kind, which keeps all offsets.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};

use regex_syntax::hir::{Capture, Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind, Repetition};

/// The first characters with two, three and four bytes.
const LENGTHS: [char; 3] = ['\u{80}', '\u{800}', '\u{10000}'];

/// The first character of each run of one kind, ascending, with its stand-in. ASCII stands for itself.
#[derive(Debug)]
pub struct RegexAlphabet(Vec<(char, char)>);

type Ranges = Vec<(char, char)>;

impl RegexAlphabet {
    pub fn of(pattern: &Hir) -> Self {
        let mut classes = BTreeSet::new();
        collect(pattern, &mut classes);
        let after = |last: char| (last..=char::MAX).nth(1);
        let bounds = classes.iter().flatten().flat_map(|(first, last)| [Some(*first), after(*last)]).flatten();
        let starts: BTreeSet<char> = bounds.filter(|start| !start.is_ascii()).chain(LENGTHS).collect();
        let starts: Vec<char> = starts.into_iter().collect();

        // Each class splits the kinds of the runs within it from those outside.
        let mut kinds: Vec<usize> = starts.iter().map(|start| start.len_utf8()).collect();
        let mut unused = 5;
        for class in &classes {
            let mut split = HashMap::new();
            for (first, last) in class {
                let within =
                    starts.partition_point(|start| start < first)..starts.partition_point(|start| start <= last);
                for kind in &mut kinds[within] {
                    let next = unused + split.len();
                    *kind = *split.entry(*kind).or_insert(next);
                }
            }
            unused += split.len();
        }
        let mut stand_ins = HashMap::new();
        Self(
            starts
                .into_iter()
                .zip(kinds)
                .map(|(start, kind)| (start, *stand_ins.entry(kind).or_insert(start)))
                .collect(),
        )
    }

    pub fn bytes(&self) -> usize {
        size_of_val(&*self.0)
    }

    /// Replaces each character by its stand-in.
    pub fn spell<'t>(&self, text: &'t str) -> Cow<'t, str> {
        let stand_in =
            |sign: char| self.0[..self.0.partition_point(|run| run.0 <= sign)].last().map_or(sign, |run| run.1);
        if text.is_ascii() { Cow::Borrowed(text) } else { Cow::Owned(text.chars().map(stand_in).collect()) }
    }

    /// Removes all characters from the classes of `pattern` that no spelled text has.
    pub fn restrict(&self, pattern: &Hir) -> Hir {
        let stand_ins = self.0.iter().map(|(_, stand_in)| ClassUnicodeRange::new(*stand_in, *stand_in));
        restricted(pattern, &ClassUnicode::new(stand_ins.chain([ClassUnicodeRange::new('\0', '\x7f')])))
    }
}

/// Finds the classes of a pattern. A literal character is a class of its own. The parser has limited the depth.
fn collect(pattern: &Hir, classes: &mut BTreeSet<Ranges>) {
    match pattern.kind() {
        HirKind::Class(Class::Unicode(class)) => {
            classes.insert(class.iter().map(|range| (range.start(), range.end())).collect());
        }
        HirKind::Literal(literal) => {
            classes.extend(String::from_utf8_lossy(&literal.0).chars().map(|sign| vec![(sign, sign)]))
        }
        other => other.subs().iter().for_each(|part| collect(part, classes)),
    }
}

fn restricted(pattern: &Hir, kept: &ClassUnicode) -> Hir {
    let all = |parts: &[Hir]| parts.iter().map(|part| restricted(part, kept)).collect();
    match pattern.kind() {
        HirKind::Class(Class::Unicode(class)) => {
            let mut class = class.clone();
            class.intersect(kept);
            Hir::class(Class::Unicode(class))
        }
        HirKind::Repetition(repeated) => Hir::repetition(Repetition::with(repeated, restricted(&repeated.sub, kept))),
        HirKind::Capture(Capture { sub, .. }) => restricted(sub, kept),
        HirKind::Concat(parts) => Hir::concat(all(parts)),
        HirKind::Alternation(parts) => Hir::alternation(all(parts)),
        _ => pattern.clone(),
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::super::{Regex, build, compile};
    use super::*;

    #[test]
    fn a_repeated_unicode_class_takes_little_memory() {
        let regex = compile(r"^[\p{L}\p{Z}\p{N}_.:/=+\-@]{1,256}$", 8 << 20).unwrap();
        assert!(regex.bytes() < 512 << 10, "{}", regex.bytes());
        assert!(regex.is_match("Größe 東京 ٣") && !regex.is_match("a€"));
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 64, failure_persistence: None, ..ProptestConfig::default() })]

        #[test]
        fn the_small_alphabet_finds_the_same_places(
            parts in prop::collection::vec(prop::sample::select(&[r"\p{Greek}", r"\PN+", "ß", "(?i:é)", "[^東]", ".?", "|", "[à-ÿ]*"][..]), 1..5),
            text in "[a1ßéÉàλΩ東京٣€😀]{0,8}",
        ) {
            let tree = regex_syntax::parse(&parts.concat()).unwrap();
            let whole = Regex { regex: build(&tree, 8 << 20).unwrap(), alphabet: None };
            let alphabet = RegexAlphabet::of(&tree);
            let small = Regex { regex: build(&alphabet.restrict(&tree), 8 << 20).unwrap(), alphabet: Some(alphabet) };
            prop_assert_eq!(small.find(&text, 99), whole.find(&text, 99));
        }
    }
}
