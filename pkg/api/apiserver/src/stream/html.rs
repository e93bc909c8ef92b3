//! Rewrites links in HTML pages. Parses only tags and leaves everything else unchanged.

/// Attributes that contain URLs, from upstream's proxy.
const LINKS: &[(&str, &[&str])] = &[
    ("a", &["href"]),
    ("applet", &["codebase"]),
    ("area", &["href"]),
    ("audio", &["src"]),
    ("base", &["href"]),
    ("blockquote", &["cite"]),
    ("body", &["background"]),
    ("button", &["formaction"]),
    ("command", &["icon"]),
    ("del", &["cite"]),
    ("embed", &["src"]),
    ("form", &["action"]),
    ("frame", &["longdesc", "src"]),
    ("head", &["profile"]),
    ("html", &["manifest"]),
    ("iframe", &["longdesc", "src"]),
    ("img", &["longdesc", "src", "usemap"]),
    ("input", &["src", "usemap", "formaction"]),
    ("ins", &["cite"]),
    ("link", &["href"]),
    ("object", &["classid", "codebase", "data", "usemap"]),
    ("q", &["cite"]),
    ("script", &["src"]),
    ("source", &["src"]),
    ("video", &["poster", "src"]),
];

/// Elements with raw text content.
const TEXTS: [&str; 8] = ["iframe", "noembed", "noframes", "script", "style", "textarea", "title", "xmp"];

/// Replaces each link for which `change` returns a new value.
pub fn rewrite(page: &str, change: impl Fn(&str) -> Option<String>) -> String {
    let mut out = String::with_capacity(page.len() + page.len() / 16);
    let mut reader = Reader { page, at: 0 };
    let mut copied = 0;
    while let Some(name) = reader.tag() {
        let links = LINKS.iter().find(|(tag, _)| *tag == name).map_or(&[][..], |(_, links)| links);
        while let Some((attribute, start, end)) = reader.attribute() {
            if !links.contains(&&*attribute) {
                continue;
            }
            if let Some(new) = change(&page[start..end]) {
                out.push_str(&page[copied..start]);
                out.push_str(&new);
                copied = end;
            }
        }
        if TEXTS.contains(&&*name) {
            reader.skip_text(&name);
        }
    }
    out.push_str(&page[copied..]);
    out
}

struct Reader<'a> {
    page: &'a str,
    at: usize,
}

impl Reader<'_> {
    fn byte(&self) -> Option<u8> {
        self.page.as_bytes().get(self.at).copied()
    }

    /// Advances to the first byte that matches `wanted`, or to the end.
    fn skip_to(&mut self, wanted: impl Fn(u8) -> bool) {
        let rest = &self.page.as_bytes()[self.at..];
        self.at += rest.iter().position(|byte| wanted(*byte)).unwrap_or(rest.len());
    }

    fn word(&mut self, ends: impl Fn(u8) -> bool) -> String {
        let start = self.at;
        self.skip_to(ends);
        self.page[start..self.at].to_ascii_lowercase()
    }

    /// Advances into the next start tag and returns its name.
    fn tag(&mut self) -> Option<String> {
        loop {
            self.skip_to(|byte| byte == b'<');
            let rest = &self.page[self.at..];
            if rest.is_empty() {
                return None;
            }
            if rest.starts_with("<!--") {
                self.at += rest.find("-->").map_or(rest.len(), |end| end + 3);
                continue;
            }
            self.at += 1;
            if self.byte().is_some_and(|byte| byte.is_ascii_alphabetic()) {
                return Some(self.word(|byte| byte.is_ascii_whitespace() || matches!(byte, b'/' | b'>')));
            }
        }
    }

    /// The next attribute with a value: its name, and the start and end of the value.
    fn attribute(&mut self) -> Option<(String, usize, usize)> {
        loop {
            self.skip_to(|byte| !byte.is_ascii_whitespace() && byte != b'/');
            if self.byte().is_none_or(|byte| byte == b'>') {
                return None;
            }
            let start = self.at;
            // A name may begin with `=`.
            self.at += self.page[start..].chars().next().map_or(0, char::len_utf8);
            self.skip_to(|byte| byte.is_ascii_whitespace() || matches!(byte, b'/' | b'>' | b'='));
            let name = self.page[start..self.at].to_ascii_lowercase();
            self.skip_to(|byte| !byte.is_ascii_whitespace());
            if self.byte() != Some(b'=') {
                continue;
            }
            self.at += 1;
            self.skip_to(|byte| !byte.is_ascii_whitespace());
            let Some(quote) = self.byte().filter(|byte| matches!(byte, b'"' | b'\'')) else {
                let start = self.at;
                self.skip_to(|byte| byte.is_ascii_whitespace() || byte == b'>');
                return Some((name, start, self.at));
            };
            self.at += 1;
            let start = self.at;
            self.skip_to(|byte| byte == quote);
            let end = self.at;
            self.at = self.page.len().min(end + 1);
            return Some((name, start, end));
        }
    }

    /// Advances to the end tag of an element with raw text.
    fn skip_text(&mut self, name: &str) {
        loop {
            self.skip_to(|byte| byte == b'<');
            let rest = &self.page.as_bytes()[self.at..];
            let ends = rest.get(2..2 + name.len()).is_some_and(|end| end.eq_ignore_ascii_case(name.as_bytes()));
            if rest.is_empty() || (rest[1..].starts_with(b"/") && ends) {
                return;
            }
            self.at += 1;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_links_are_rewritten() {
        let change = |url: &str| url.strip_prefix('/').map(|rest| format!("/proxy/{rest}"));
        for (page, want) in [
            (r#"<a href="/x">/x</a>"#, r#"<a href="/proxy/x">/x</a>"#),
            ("<A\n HREF = '/x' id=/y>", "<A\n HREF = '/proxy/x' id=/y>"),
            ("<img src=/x><img src=x/>", "<img src=/proxy/x><img src=x/>"),
            (
                r#"<link rel=icon href="/a"/><base href="/">"#,
                r#"<link rel=icon href="/proxy/a"/><base href="/proxy/">"#,
            ),
            (r#"<!-- <a href="/x"> --><a href="/y">"#, r#"<!-- <a href="/x"> --><a href="/proxy/y">"#),
            (
                r#"<script src="/a">"<a href='/x'>"</Script><a href="/b">"#,
                r#"<script src="/proxy/a">"<a href='/x'>"</Script><a href="/proxy/b">"#,
            ),
            (
                r#"<div href="/x"> 1 < 2 <a title=">" href="/é?a=/b">"#,
                r#"<div href="/x"> 1 < 2 <a title=">" href="/proxy/é?a=/b">"#,
            ),
            (r#"<a é href="/x" é="/y">"#, r#"<a é href="/proxy/x" é="/y">"#),
            (r#"<a href="/x"#, r#"<a href="/proxy/x"#),
            ("<", "<"),
            ("<a", "<a"),
            ("<script><", "<script><"),
            ("<a href=", "<a href="),
            ("", ""),
        ] {
            assert_eq!(rewrite(page, change), want, "{page}");
        }
    }
}
