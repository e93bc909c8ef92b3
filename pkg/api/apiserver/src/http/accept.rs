//! Parses an Accept header, with the order of upstream's library.
//! See <https://www.rfc-editor.org/rfc/rfc9110#section-12.5.1>.

/// More entries than any client sends; the rest is ignored.
const ENTRIES_MAX: usize = 64;

/// A media type with parameters.
#[derive(Debug, Default, PartialEq)]
pub struct AcceptEntry<'a> {
    type_: &'a str,
    subtype: &'a str,
    quality: f32,
    /// As written, after the first semicolon.
    parameters: &'a str,
}

impl<'a> AcceptEntry<'a> {
    fn parse(text: &'a str) -> Option<Self> {
        let (media, parameters) = text.split_once(';').unwrap_or((text, ""));
        let (type_, subtype) = match media.split_once('/') {
            Some((type_, subtype)) if !subtype.contains('/') => (trim(type_), trim(subtype)),
            None if trim(media) == "*" => ("*", "*"),
            _ => return None,
        };
        let mut entry = Self { type_, subtype, quality: 1.0, parameters };
        if let Some(quality) = entry.parameter("q") {
            entry.quality = quality.parse().unwrap_or(0.0);
        }
        Some(entry)
    }

    /// The last value of a parameter.
    pub fn parameter(&self, name: &str) -> Option<&'a str> {
        let mut pairs = self.parameters.split(';').filter_map(|part| part.split_once('='));
        pairs.rfind(|(key, value)| trim(key) == name && !value.contains('=')).map(|(_, value)| trim(value))
    }

    /// Returns true if the entry matches a media type, by name or wildcard.
    pub fn matches(&self, type_: &str, subtype: &str) -> bool {
        (self.type_ == type_ && (self.subtype == subtype || self.subtype == "*"))
            || (self.type_ == "*" && self.subtype == "*")
    }

    /// Returns true if this entry precedes one that was written before it.
    fn goes_before(&self, other: &Self) -> bool {
        self.quality > other.quality
            || (self.type_ != "*" && other.type_ == "*")
            || (self.subtype != "*" && other.subtype == "*")
    }
}

/// Trims only spaces; a tab is part of the word.
fn trim(text: &str) -> &str {
    text.trim_matches(' ')
}

/// The entries by quality, then wildcards last, then as written.
pub fn entries(accept: &str) -> Vec<AcceptEntry<'_>> {
    let mut entries: Vec<AcceptEntry<'_>> =
        accept.split(',').filter_map(AcceptEntry::parse).take(ENTRIES_MAX).collect();
    // Insertion sort, because the order is not transitive: a wildcard of higher quality and a name each precede the
    // other.
    for end in 1..entries.len() {
        for at in (1..=end).rev() {
            if !entries[at].goes_before(&entries[at - 1]) {
                break;
            }
            entries.swap(at, at - 1);
        }
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_are_sorted_by_quality_with_wildcards_last() {
        for (accept, want) in [
            ("application/json, application/yaml", "json yaml"),
            ("application/json;q=0.5, application/yaml", "yaml json"),
            ("*/*, application/json;q=0.1", "json *"),
            ("application/*, application/json", "json *"),
            ("*, application/yaml", "yaml *"),
            ("nonsense, a/b/c, application/json", "json"),
            ("application/json;q=x, application/yaml;q=0.1", "yaml json"),
            ("", ""),
        ] {
            let got: Vec<&str> = entries(accept).iter().map(|entry| entry.subtype).collect();
            assert_eq!(got.join(" "), want, "{accept}");
        }
    }

    #[test]
    fn parameters_are_trimmed() {
        let all = entries("application/json ; as=Table ;v= v1;broken;g=a=b");
        let found = ["as", "v", "g", "broken"].map(|name| all[0].parameter(name));
        assert_eq!(found, [Some("Table"), Some("v1"), None, None]);
    }
}
