//! Patterns that upstream's server accepted or refused.

use proptest::prelude::*;

use super::{Pattern, RegexCompileError, compile, fault};

/// Patterns with Go's errors.
const FAULTS: &[(&str, &str)] = &[
    ("(", "missing closing ): `(`"),
    ("a**", "invalid nested repetition operator: `**`"),
    ("[a", "missing closing ]: `[a`"),
    ("(?!a)b", "invalid or unsupported Perl syntax: `(?!`"),
    (r"\q", r"invalid escape sequence: `\q`"),
    ("[b-a]", "invalid character class range: `b-a`"),
    ("a{1001}", "invalid repeat count: `{1001}`"),
    ("(a{1000}){1000}", "invalid repeat count: `{1000}`"),
    (")", "unexpected ): `)`"),
    ("*a", "missing argument to repetition operator: `*`"),
    (r"a\", "trailing backslash at end of expression: ``"),
    (r"\pX", r"invalid character class range: `\pX`"),
    ("[[:foo:]]", "invalid character class range: `[:foo:]`"),
    ("(?P<n", "invalid named capture: `(?P<n`"),
    ("(?<=a)b", "invalid named capture: `(?<=a)b`"),
    ("(?z)", "invalid or unsupported Perl syntax: `(?z`"),
    ("a{2}{3}", "invalid nested repetition operator: `{2}{3}`"),
    ("(?:a", "missing closing ): `(?:a`"),
    (r"\8", r"invalid escape sequence: `\8`"),
    (r"[a-\w]", r"invalid escape sequence: `\w`"),
    (r"[a-\d]x", r"invalid escape sequence: `\d`"),
    ("a{3,2}", "invalid repeat count: `{3,2}`"),
    ("x{2}{3}?", "invalid nested repetition operator: `{2}{3}?`"),
    ("(?i", "invalid or unsupported Perl syntax: `(?i`"),
    ("(?i-)", "invalid or unsupported Perl syntax: `(?i-)`"),
    ("(?P<n>a", "missing closing ): `(?P<n>a`"),
    ("(((a{100}){100}))", "invalid repeat count: `{100}`"),
    (r"\C", r"invalid escape sequence: `\C`"),
    ("|*", "missing argument to repetition operator: `*`"),
    ("a|*", "missing argument to repetition operator: `*`"),
    ("((((", "missing closing ): `((((`"),
    ("[]", "missing closing ]: `[]`"),
    ("[^]", "missing closing ]: `[^]`"),
    (r"[\q]", r"invalid escape sequence: `\q`"),
    (r"\x{110000}", r"invalid escape sequence: `\x{110000`"),
    (r"a\x\B", r"invalid escape sequence: `\x\B`"),
    ("*?a", "missing argument to repetition operator: `*?`"),
    (r"\x4", r"invalid escape sequence: `\x4`"),
    (r"\p{Foo}", r"invalid character class range: `\p{Foo}`"),
    (r"\p{L", r"invalid character class range: `\p{L`"),
    ("[[:alpha:]", "missing closing ]: `[[:alpha:]`"),
    ("a{0}{2000}", "invalid repeat count: `{2000}`"),
    ("(?i)*", "missing argument to repetition operator: `*`"),
    ("[a-", "missing closing ]: `[a-`"),
    (r"[a-\", "trailing backslash at end of expression: ``"),
    (r"\u0041", r"invalid escape sequence: `\u`"),
    (r"\é", r"invalid escape sequence: `\é`"),
    ("é**", "invalid nested repetition operator: `**`"),
    ("(?i)*a", "missing argument to repetition operator: `*`"),
    ("x{2}*", "invalid nested repetition operator: `{2}*`"),
    ("(a{2}){501}", "invalid repeat count: `{501}`"),
    ("(a{2}b{3}){334}", "invalid repeat count: `{334}`"),
    ("(a*){1001}", "invalid repeat count: `{1001}`"),
    ("a{1000}{1}", "invalid nested repetition operator: `{1000}{1}`"),
    ("(?P<>a)", "invalid named capture: `(?P<>`"),
    ("(?P<a-b>a)", "invalid named capture: `(?P<a-b>`"),
    ("(?P=n)", "invalid or unsupported Perl syntax: `(?P`"),
    ("(?#c)", "invalid or unsupported Perl syntax: `(?#`"),
    ("[a-z", "missing closing ]: `[a-z`"),
    ("[z-a]", "invalid character class range: `z-a`"),
    ("[a--]", "invalid character class range: `a--`"),
    ("a)b", "unexpected ): `a)b`"),
    ("(a))", "unexpected ): `(a))`"),
    (r"\Q\E*", "missing argument to repetition operator: `*`"),
    (r"\1", r"invalid escape sequence: `\1`"),
    (r"\18", r"invalid escape sequence: `\1`"),
    (r"\x{}", r"invalid escape sequence: `\x{}`"),
    (r"\x{41", r"invalid escape sequence: `\x{41`"),
    (r"\p", r"invalid character class range: `\p`"),
    (r"\p{^Foo}", r"invalid character class range: `\p{^Foo}`"),
    (r"[\pX]", r"invalid character class range: `\pX`"),
    ("[[:^foo:]]", "invalid character class range: `[:^foo:]`"),
    ("(?)*", "missing argument to repetition operator: `*`"),
    ("a*??", "invalid nested repetition operator: `*??`"),
    ("(a{0}){1001}", "invalid repeat count: `{1001}`"),
    ("(?i:", "missing closing ): `(?i:`"),
    ("(?--i)", "invalid or unsupported Perl syntax: `(?--`"),
    (r"\Z", r"invalid escape sequence: `\Z`"),
    (r"\G", r"invalid escape sequence: `\G`"),
    ("a(?i)*", "missing argument to repetition operator: `*`"),
    ("(?>a)", "invalid or unsupported Perl syntax: `(?>`"),
    ("a???", "invalid nested repetition operator: `???`"),
    (r"[\", "trailing backslash at end of expression: ``"),
    ("(((a{1000}){1000}){1000})", "invalid repeat count: `{1000}`"),
];
const SOUND: &[&str] = &[
    "(?P<n>a)(?P<n>b)",
    r"[\w-a]",
    "^*",
    "(?:)*",
    "$*",
    r"\b+",
    "(|a)*",
    "(?<n>a)",
    r"\z*",
    r"\Q(",
    r"\/",
    r"\_",
    "(?P<n>a)(?<n>b)",
    "(?s:a)*",
    "a{,2}*",
    r"[\d-a]",
    r"[a\-z]",
    "[--a]",
    "[+--]",
    r"\Qa\E*",
    r"\12",
    r"\pL*",
    r"\PL",
    "[[:^alpha:]]",
    "(?i-s:a)",
    "(?i-s)a",
    "(?-i)a",
    "(?:)",
    "(?)",
    "a??",
    "a*?",
    r"\A+",
    "(?im)^a",
    "(?i:)",
    "(?ii)",
    r"\<",
    r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?(\.[a-z]+)*$",
    "a{,2}{a}]}[]a][^]a][a-][-a]",
    "[KMGTPE]i?[dp]+[SDW]",
    "a{2,}",
    r"[\]]",
    "a|",
    "()*",
    "]}{",
];

#[test]
fn faults_are_told_as_go_tells_them() {
    for (pattern, why) in FAULTS {
        assert_eq!(fault(pattern), Some(format!("error parsing regexp: {why}")), "{pattern}");
    }
    for pattern in SOUND {
        assert_eq!(fault(pattern), None, "{pattern}");
    }
}

#[test]
fn patterns_are_read_as_go_reads_them() {
    for (pattern, good, bad) in [
        (r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$", "a-1", "a-"),
        (r"^\d+$", "12", "\u{664}"),
        (r"^\w+\s\S$", "a_1 \u{e4}", "\u{e4} a"),
        (r"^[\w.-]+$", "a.b-c", "a b"),
        (r"^[\w-.]+$", "a.b-c", "a/b"),
        (r"^[^\W_]+$", "ab", "a_"),
        (r"^[a-c-e]+$", "a-e", "d"),
        (r"^[]a]+$", "]a", "b"),
        (r"^[[a&&b~~]+$", "[&~ab", "c"),
        (r"^[[:alpha:]-]+$", "a-", "1"),
        (r"^[+\--/]$", ".", ","),
        (r"^[\pN-z]+$", "1-z", "a"),
        (r"^a{2}$", "aa", "a"),
        (r"^a{,2}$", "a{,2}", "a"),
        (r"^{a}$", "{a}", "a"),
        (r"^\$\{\w+\}$", "${a}", "$a"),
        (r"^\<\_\/\>$", "<_/>", "_"),
        (r"^\Qa.b\E.$", "a.b!", "axb!"),
        (r"^\x41\101$", "AA", "A"),
        (r"^\x{4A}[\x{4A}-\x{4B}]$", "JK", "JL"),
        (r"\bfoo\b", "a foo", "afoo"),
        (r"^\B\pL$", "\u{e4}", "a"),
        (r"^\p{L}{1,255}$", "\u{e4}a", "1"),
        (r"^\p{^Greek}\pL$", "a\u{3b1}", "\u{3b1}a"),
        (r"^(?i)abc$", "ABC", "AB"),
        (r"^.{1,3}$", "\u{e4}\u{f6}\u{fc}", "abcd"),
        (r"^$|^a$", "", "b"),
        (r"^[^\w]+$", "-", "a"),
        (r"^[\D]$", "a", "1"),
        (r"a$", "a", "a\n"),
    ] {
        let compiled = Pattern::new(pattern);
        assert_eq!((compiled.matches(good), compiled.matches(bad)), (Ok(true), Ok(false)), "{pattern}");
    }
    for pattern in ["(", "[b-a]", r"\8", "[a"] {
        assert!(Pattern::new(pattern).matches("a").is_err(), "{pattern}");
    }
}

#[test]
fn patterns_have_bounds() {
    let nested = |depth: usize| format!("{}x{}", "(a|b".repeat(depth), "c)+".repeat(depth));
    assert_eq!(Pattern::new(&nested(60)).matches("abc"), Ok(true));
    let why = format!("error parsing regexp: expression nests too deeply: `{}`", nested(2_000));
    assert_eq!(Pattern::new(&nested(2_000)).matches("abc").unwrap_err().to_string(), why);

    let large = r"^\pL{1,255}$";
    assert!(matches!(compile(large, 1 << 12), Err(RegexCompileError::TooLarge(_))));
    assert_eq!(Pattern::new(large).matches("\u{e4}b"), Ok(true));
    assert_eq!(Pattern::new(r"(\pL{1000}){1}\pL{1000}\pL{1000}").matches("a"), Ok(false));
    let huge = r"\pL{1000}".repeat(200);
    assert_eq!(
        Pattern::new(&huge).matches("a").unwrap_err().to_string(),
        format!("error parsing regexp: expression too large: `{huge}`")
    );
}

const PARTS: &[&str] = &[
    "a",
    "-",
    "^",
    "$",
    ".",
    "|",
    "(",
    ")",
    "(?:",
    "(?i)",
    "(?s-U:",
    "(?P<n>",
    "[",
    "]",
    "[^",
    "[:alpha:]",
    "[:^digit:]",
    "*",
    "+",
    "?",
    "{",
    "}",
    "{2}",
    "{1,3}",
    "{,2}",
    ",",
    "\\",
    "\\d",
    "\\W",
    "\\b",
    "\\B",
    "\\A",
    "\\z",
    "\\Q",
    "\\E",
    "\\pL",
    "\\p{^Greek}",
    "\\PN",
    "\\x41",
    "\\x{e4}",
    "\\012",
    "\\-",
    "&&",
    "~~",
    "--",
    "#",
    " ",
    "\u{e4}",
    "\n",
    "/",
    "<",
    ">",
    "z-a",
    "a-z",
];

proptest! {
    #![proptest_config(ProptestConfig { failure_persistence: None, ..ProptestConfig::default() })]

    /// Every valid pattern can be converted to the crate's syntax.
    #[test]
    fn sound_patterns_compile(parts in prop::collection::vec(prop::sample::select(PARTS), 0..12)) {
        let pattern = parts.concat();
        if fault(&pattern).is_none() {
            let refusal = compile(&pattern, 1 << 20).err();
            prop_assert!(matches!(refusal, None | Some(RegexCompileError::TooLarge(_))), "{pattern}: {refusal:?}");
        }
    }
}
