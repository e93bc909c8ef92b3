//! Removes known secrets, and text that looks like one.

use regex::Regex;

const MARK: &str = "REDACTED";

/// The first group of each stays. None crosses the end of a string in JSON.
const PATTERNS: [&str; 9] = [
    r#"()-----BEGIN [A-Z ]*PRIVATE KEY-----[^"]*?-----END [A-Z ]*PRIVATE KEY-----"#,
    // Join tokens, bootstrap tokens and JSON web tokens.
    r#"()K10[0-9a-f]{64}::[^\s"\\]+"#,
    r"\b([a-z0-9]{6}\.)[a-z0-9]{16}\b",
    r"()\beyJ[\w-]+\.[\w-]+\.[\w-]*",
    // The user and the password of a URL.
    r#"(://)[^\s"/\\]+(?<after>@)"#,
    r"((?:Bearer|Basic) )[\w.~+/=-]{12,}",
    r#"(?i)((?:password|passwd|secret|token|signature|credential|(?:secret|access|api)[-_]?key)=(?:\\?"\b|')?)[^\s"'&\\]+"#,
    // The output of a pod's backup hook, and a value that the API server has refused, in the message of a problem.
    r#"(the backup hook of the pod \S+ failed: (?:it exited with \d+: )?)(?:[^"\\\n]|\\.)+"#,
    r#"((?:Invalid|Unsupported|Duplicate) value: )(?:\\"|[\[{])(?:[^"\\\n]|\\.)+"#,
];

pub struct Redactor {
    secrets: Vec<String>,
    patterns: Vec<Regex>,
}

impl Redactor {
    pub fn new(mut secrets: Vec<String>) -> Result<Self, regex::Error> {
        secrets.retain(|secret| !secret.is_empty());
        Ok(Self { secrets, patterns: PATTERNS.into_iter().map(Regex::new).collect::<Result<_, _>>()? })
    }

    pub fn apply(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for secret in &self.secrets {
            text = text.replace(secret, MARK);
        }
        for pattern in &self.patterns {
            text = pattern.replace_all(&text, format!("${{1}}{MARK}${{after}}")).into_owned();
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn secrets_go_and_their_surroundings_stay() {
        let redactor = Redactor::new(vec!["our own token".to_owned(), String::new()]).unwrap();
        let join_token = format!("K10{}::server:abc.", "0".repeat(64));
        for (text, expected) in [
            ("joins with our own token.", "joins with REDACTED."),
            (&join_token, "REDACTED"),
            ("abcdef.0123456789abcdef", "abcdef.REDACTED"),
            ("http://me:p@ss@proxy:3128/a@b", "http://REDACTED@proxy:3128/a@b"),
            (
                r#"{"a": "PGPASSWORD=x1", "b": "token=", "c": 1}"#,
                r#"{"a": "PGPASSWORD=REDACTED", "b": "token=", "c": 1}"#,
            ),
            (r#"token="abc" a=eyJh.eyJi.c-d"#, r#"token="REDACTED" a=REDACTED"#),
            ("a -----BEGIN EC PRIVATE KEY-----\nAA\n-----END EC PRIVATE KEY----- b", "a REDACTED b"),
            (
                r#"["the backup hook of the pod db failed: it exited with 1: \"x1\"\n", "b"]"#,
                r#"["the backup hook of the pod db failed: it exited with 1: REDACTED", "b"]"#,
            ),
            (r#"["a: Invalid value: \"x1\": too short", "b"]"#, r#"["a: Invalid value: REDACTED", "b"]"#),
            ("https://192.0.2.1:6443/readyz", "https://192.0.2.1:6443/readyz"),
        ] {
            assert_eq!(redactor.apply(text), expected);
        }
    }
}
