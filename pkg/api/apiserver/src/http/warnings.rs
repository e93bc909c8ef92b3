//! Warnings for successful requests: `Warning: 299 - "text"`.
//!
//! Like upstream, sends each text once. If all together are too long, each is truncated and the last ones are omitted.

use http::header::WARNING;
use http::{HeaderMap, HeaderValue};

/// In characters.
const ALL_MAX: usize = 4096;
const CUT_AT: usize = 256;

/// Adds a header for each new text.
pub fn add(headers: &mut HeaderMap, texts: &[String]) {
    if texts.is_empty() {
        return;
    }
    let sent = headers.get_all(WARNING).iter().map(read);
    let mut all: Vec<String> = Vec::new();
    for text in sent.chain(texts.iter().map(|text| text.chars().filter(|c| !c.is_control()).collect())) {
        if !text.is_empty() && !all.contains(&text) {
            all.push(text);
        }
    }
    let is_long = all.iter().map(|text| text.chars().count()).sum::<usize>() > ALL_MAX;
    let mut written = 0;
    headers.remove(WARNING);
    for text in &all {
        if written >= ALL_MAX {
            break;
        }
        let text: String = text.chars().take(if is_long { CUT_AT } else { usize::MAX }).collect();
        written += text.chars().count();
        if let Ok(value) = HeaderValue::from_bytes(format!("299 - \"{}\"", escaped(&text)).as_bytes()) {
            headers.append(WARNING, value);
        }
    }
}

fn escaped(text: &str) -> String {
    text.replace('\\', r"\\").replace('"', r#"\""#)
}

/// The text of a header written by [`add`].
fn read(header: &HeaderValue) -> String {
    let header = String::from_utf8_lossy(header.as_bytes());
    let quoted = header.strip_prefix("299 - \"").and_then(|rest| rest.strip_suffix('"')).unwrap_or(&header);
    let mut signs = quoted.chars();
    let mut text = String::with_capacity(quoted.len());
    while let Some(sign) = signs.next() {
        text.extend(if sign == '\\' { signs.next() } else { Some(sign) });
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sent(rounds: &[&[String]]) -> Vec<String> {
        let mut headers = HeaderMap::new();
        rounds.iter().for_each(|texts| add(&mut headers, texts));
        headers.get_all(WARNING).iter().map(read).collect()
    }

    #[test]
    fn each_text_is_sent_once_and_long_ones_are_truncated() {
        let own = |text: &str| text.to_owned();
        let quoted = own(r#"unknown field "a\b""#);
        let plain = own("plain");
        assert_eq!(sent(&[&[quoted.clone(), own("")], &[plain.clone(), quoted.clone()]]), [quoted, plain]);

        let long: Vec<String> = (0..30).map(|i| format!("{i:02}{}", "é".repeat(300))).collect();
        assert_eq!(sent(&[&long[..13]]), long[..13]);
        let cut = sent(&[&long[..13], &long[13..]]);
        assert_eq!((cut.len(), cut[0].chars().count(), &cut[15][..2]), (16, CUT_AT, "15"));
    }
}
