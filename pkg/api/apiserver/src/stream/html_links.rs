//! Rewrites links in HTML pages. Parses only tags and leaves everything else unchanged.
//! Follows `k8s.io/apimachinery/pkg/util/proxy`.

use std::ops::Range;

use html5gum::emitters::callback::{CallbackEmitter, CallbackEvent};
use html5gum::{Span, Tokenizer};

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

/// Replaces each link for which `change` returns a new value. Links are passed as they are written, with their entities.
pub fn rewrite(page: &str, change: &dyn Fn(&str) -> Option<String>) -> String {
    let mut out = String::with_capacity(page.len() + page.len() / 16);
    let mut copied = 0;
    for link in links(page) {
        let (Some(before), Some(old)) = (page.get(copied..link.start), page.get(link.clone())) else { continue };
        if let Some(new) = change(old) {
            out.push_str(before);
            out.push_str(&new);
            copied = link.end;
        }
    }
    out.push_str(&page[copied..]);
    out
}

/// The positions of the values of all attributes in [`LINKS`].
fn links(page: &str) -> impl Iterator<Item = Range<usize>> {
    let mut wanted: &[&str] = &[];
    let mut is_link: bool = false;
    let mut emitter = CallbackEmitter::new(move |event: CallbackEvent<'_>, span: Span<usize>| {
        match event {
            CallbackEvent::OpenStartTag { name } => {
                wanted = LINKS.iter().find(|(tag, _)| tag.as_bytes() == name).map_or(&[], |(_, names)| names);
            }
            CallbackEvent::AttributeName { name } => is_link = wanted.iter().any(|link| link.as_bytes() == name),
            CallbackEvent::AttributeValue { .. } if is_link => return Some(span.start..span.end),
            CallbackEvent::CloseStartTag { .. } => wanted = &[],
            _ => {}
        }
        None
    });
    // Scripts and styles are text, not tags.
    emitter.naively_switch_states(true);
    Tokenizer::new_with_emitter(page, emitter).flatten()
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
            (r#"<a href="/x?a&amp;b&lt;">"#, r#"<a href="/proxy/x?a&amp;b&lt;">"#),
            ("\r\n<a\r\nhref=/x>\r\n", "\r\n<a\r\nhref=/proxy/x>\r\n"),
            ("<", "<"),
            ("<a", "<a"),
            ("<script><", "<script><"),
            ("<a href=", "<a href="),
            ("", ""),
        ] {
            assert_eq!(rewrite(page, &change), want, "{page}");
        }
    }
}
