//! From the statements of a snippet to its directives.

use families::parse_range;
use http::header::{CONNECTION, UPGRADE};
use http::{HeaderName, StatusCode};
use regex::bytes::Regex;

use super::directives::{
    AccessRule, DirectiveBlock, HeaderTemplate, LocationMatch, RewriteAction, RewriteFlag, Snippet,
};
use super::words::{SnippetError, Statement, statements};
use crate::headers::is_framing;
use crate::patterns;
use crate::rewrites::RewriteTarget;
use crate::variables::VariableTemplate;

const BYTES_MAX: usize = 32 << 10;
const STATEMENTS_MAX: usize = 500;
pub const PATTERN_SIZE_MAX: usize = 32 << 10;

/// The annotation that has a snippet.
#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum SnippetPlace {
    Server,
    Location,
    Authentication,
}

impl SnippetPlace {
    pub fn annotation(self) -> &'static str {
        match self {
            Self::Server => "server-snippet",
            Self::Location => "configuration-snippet",
            Self::Authentication => "auth-snippet",
        }
    }
}

impl Snippet {
    pub fn parse(text: &str, place: SnippetPlace) -> Result<Self, SnippetError> {
        if text.len() > BYTES_MAX {
            return Err(SnippetError::TooLarge(BYTES_MAX, "bytes"));
        }
        let statements = statements(text)?;
        if statements.len() > STATEMENTS_MAX {
            return Err(SnippetError::TooLarge(STATEMENTS_MAX, "directives"));
        }

        let mut snippet = Self { text: text.to_owned(), ..Self::default() };
        let mut open = None;
        for Statement { words, end } in &statements {
            let words: Vec<_> = words.iter().map(String::as_str).collect();
            match (&words[..], end) {
                ([], '}') => snippet.locations.push(open.take().ok_or(SnippetError::Syntax)?),
                ([], _) | (_, '}') => return Err(SnippetError::Syntax),
                (["location", rest @ ..], '{') if open.is_none() && place == SnippetPlace::Server => {
                    open = Some((location(rest)?, DirectiveBlock::default()));
                }
                ([name, rest @ ..], ';') if place != SnippetPlace::Authentication || *name == "proxy_set_header" => {
                    open.as_mut().map_or(&mut snippet.top, |(_, block)| block).add(name, rest)?;
                }
                ([name, ..], _) => return Err(unsupported(name)),
            }
        }
        if open.is_some() { Err(SnippetError::Syntax) } else { Ok(snippet) }
    }
}

/// Whether a snippet does no more than give responses headers, and so keeps nobody out. This compiles no pattern.
pub fn only_adds_headers(text: &str) -> bool {
    let is_harmless = |statement: &Statement| {
        let words: Vec<_> = statement.words.iter().map(String::as_str).collect();
        words.split_first().is_some_and(|(name, rest)| {
            matches!(*name, "add_header" | "more_set_headers") || is_true_already(name, rest)
        })
    };
    text.len() <= BYTES_MAX && statements(text).is_ok_and(|all| all.iter().all(is_harmless))
}

/// Whether no client gets further without this snippet than with it: it only sets headers, sizes, times and caches.
pub fn keeps_nobody_out(text: &str) -> bool {
    const HARMLESS_STARTS: [&str; 9] = [
        "location",
        "add_header",
        "more_",
        "proxy_hide_header",
        "proxy_buffer",
        "proxy_cache",
        "client_",
        "gzip",
        "keepalive",
    ];
    let is_harmless = |statement: &Statement| match Vec::from_iter(statement.words.iter().map(String::as_str))[..] {
        [] | ["proxy_ssl_verify", "off"] => true,
        // An empty value removes a header that the backend may trust.
        ["proxy_set_header", _, value] => !value.is_empty(),
        [name, ref rest @ ..] => {
            (HARMLESS_STARTS.iter().any(|start| name.starts_with(start)) && !name.contains("input"))
                || name.ends_with("_timeout")
                || is_true_already(name, rest)
        }
    };
    text.len() <= BYTES_MAX && statements(text).is_ok_and(|all| all.iter().all(is_harmless))
}

fn unsupported(directive: &str) -> SnippetError {
    SnippetError::Unsupported(directive.to_owned())
}

impl DirectiveBlock {
    fn add(&mut self, directive: &str, arguments: &[&str]) -> Result<(), SnippetError> {
        let invalid = || unsupported(directive);
        let name = |text: &str| {
            let name = text.trim_end_matches(':').parse::<HeaderName>().ok();
            name.filter(|name| !is_framing(name) && !text.contains('*') && !text.starts_with('-')).ok_or_else(invalid)
        };
        let header = |text, value| Ok::<HeaderTemplate, SnippetError>((name(text)?, VariableTemplate::new(value)?));

        match (directive, arguments) {
            _ if is_true_already(directive, arguments) => {}
            ("return", _) => self.actions.push(return_action(arguments)?),
            ("rewrite", [pattern, target, flag @ ..]) => self.actions.push(rewrite_action(pattern, target, flag)?),
            ("allow" | "deny", [who]) => {
                let range = if *who == "all" { None } else { Some(parse_range(who).ok_or_else(invalid)?) };
                self.access.push(AccessRule { allows: directive == "allow", range });
            }
            ("proxy_set_header", [name, value]) => self.request_headers.push(header(name, value)?),
            ("proxy_hide_header", [text]) => self.hidden.push(name(text)?),
            ("add_header", [name, value]) => self.added.push((header(name, value)?, false)),
            ("add_header", [name, value, "always"]) => self.added.push((header(name, value)?, true)),
            ("more_set_headers" | "more_clear_headers", [_, ..]) => {
                for line in arguments {
                    let (name, value) = line.split_once(':').unwrap_or((line, ""));
                    self.replaced.push(header(name, if directive == "more_set_headers" { value.trim() } else { "" })?);
                }
            }
            ("default_type", [kind]) => self.content_type = Some(kind.as_bytes().try_into().map_err(|_| invalid())?),
            _ => return Err(invalid()),
        }
        Ok(())
    }
}

/// The gateway writes no log of requests, names no version, has no cache, streams bodies and passes WebSockets on.
/// It has room for large headers, and keeps the host of a gRPC request.
fn is_true_already(directive: &str, arguments: &[&str]) -> bool {
    match (directive, arguments) {
        ("access_log" | "log_not_found" | "server_tokens" | "proxy_redirect" | "proxy_cache", ["off"])
        | ("proxy_buffering" | "proxy_request_buffering", ["off"])
        | ("proxy_http_version", ["1.1"])
        | ("client_max_body_size", ["0"])
        | ("large_client_header_buffers" | "proxy_buffers", [_, _])
        | ("client_header_buffer_size" | "client_body_buffer_size", [_])
        | ("proxy_buffer_size" | "proxy_busy_buffers_size" | "proxy_max_temp_file_size", [_])
        | ("grpc_set_header", ["Host", "$http_host"])
        | ("proxy_cache_bypass", [_, ..]) => true,
        ("proxy_set_header", [name, value]) => CONNECTION == *name || (UPGRADE == *name && !value.is_empty()),
        _ => false,
    }
}

fn return_action(arguments: &[&str]) -> Result<RewriteAction, SnippetError> {
    let (code, text) = match *arguments {
        [url] if url.contains("://") => ("302", url),
        [code] => (code, ""),
        [code, text] => (code, text),
        _ => ("", ""),
    };
    let status = code.parse::<StatusCode>().ok().filter(|status| !status.is_informational());
    Ok(RewriteAction::Return(status.ok_or_else(|| unsupported("return"))?, VariableTemplate::with_lines(text)?))
}

fn rewrite_action(text: &str, target: &str, flag: &[&str]) -> Result<RewriteAction, SnippetError> {
    let target = RewriteTarget { template: VariableTemplate::new(target)?, text: target.to_owned() };
    let flag = match flag {
        ["permanent"] => RewriteFlag::Redirect(StatusCode::MOVED_PERMANENTLY),
        ["redirect"] => RewriteFlag::Redirect(StatusCode::FOUND),
        [] | ["last" | "break"] if target.is_redirect() => RewriteFlag::Redirect(StatusCode::FOUND),
        [] => RewriteFlag::None,
        ["last"] => RewriteFlag::Last,
        ["break"] => RewriteFlag::Break,
        _ => return Err(unsupported("rewrite")),
    };
    Ok(RewriteAction::Rewrite(pattern(text, false)?, target, flag))
}

/// The space after a modifier is optional.
fn location(arguments: &[&str]) -> Result<LocationMatch, SnippetError> {
    let (modifier, text) = match *arguments {
        [modifier, text] => (modifier, text),
        [word] => word
            .split_at(["=", "~*", "~"].iter().find(|start| word.starts_with(**start)).map_or(0, |start| start.len())),
        _ => ("", ""),
    };
    match modifier {
        "=" => Ok(LocationMatch::Exact(text.to_owned())),
        "~" | "~*" => pattern(text, modifier == "~*").map(LocationMatch::Pattern),
        "" | "^~" if text.starts_with('/') => {
            Ok(LocationMatch::Prefix { start: text.to_owned(), stops_patterns: modifier == "^~" })
        }
        _ => Err(unsupported("location")),
    }
}

fn pattern(text: &str, ignores_case: bool) -> Result<Regex, SnippetError> {
    let built = patterns::builder(text, PATTERN_SIZE_MAX)
        .and_then(|mut builder| builder.case_insensitive(ignores_case).dot_matches_new_line(true).build().ok());
    built.ok_or_else(|| SnippetError::Pattern(text.to_owned()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_snippet_with_anything_else_is_refused_as_a_whole() {
        for (text, expected) in [
            ("return 200; gzip on;", "gzip"),
            ("if ($host = a) { return 403; }", "\"if\""),
            ("location / { proxy_pass http://other; }", "proxy_pass"),
            ("location / { location /a { deny all; } }", "location"),
            ("location @named { deny all; }", "location"),
            ("location ~ /(?!a) { deny all; }", "RE2"),
            ("deny nonsense;", "deny"),
            ("proxy_set_header Content-Length 0;", "proxy_set_header"),
            ("more_set_headers -s 404 'A: b';", "more_set_headers"),
            ("more_clear_headers X-*;", "more_clear_headers"),
            ("add_header A $upstream_addr;", "$upstream_addr"),
            ("return 101;", "return"),
            ("deny all", "missing"),
            ("return 200 'a;", "missing"),
            ("location / { deny all;", "missing"),
            ("} deny all;", "missing"),
            (&"deny all;".repeat(501), "500 directives"),
        ] {
            let error = Snippet::parse(text, SnippetPlace::Server).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }
}
