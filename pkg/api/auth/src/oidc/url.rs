//! Validation of issuer URLs.

/// Returns Go's error for an invalid URL.
pub fn fault(url: &str) -> Option<String> {
    let why = if url.bytes().any(|byte| byte.is_ascii_control()) {
        "net/url: invalid control character in URL".to_owned()
    } else if url.starts_with(':') {
        "missing protocol scheme".to_owned()
    } else {
        let parts = UrlParts::of(url);
        wrong_port(parts.host).or_else(|| wrong_escape(parts.path))?
    };
    Some(format!("parse {url:?}: {why}"))
}

fn wrong_port(host: &str) -> Option<String> {
    let name_end = host.rfind(']').map_or(0, |end| end + 1);
    let port = &host[name_end + host[name_end..].find(':')?..];
    let is_wrong = port[1..].bytes().any(|byte| !byte.is_ascii_digit());
    is_wrong.then(|| format!("invalid port {port:?} after host"))
}

fn wrong_escape(path: &str) -> Option<String> {
    path.match_indices('%').find_map(|(at, _)| {
        let escape = path.get(at..at + 3).unwrap_or(&path[at..]);
        let is_right = escape.len() == 3 && escape.bytes().skip(1).all(|byte| byte.is_ascii_hexdigit());
        (!is_right).then(|| format!("invalid URL escape {escape:?}"))
    })
}

/// The parts that are checked; absent ones are empty.
pub struct UrlParts<'a> {
    pub scheme: &'a str,
    pub user: Option<&'a str>,
    pub host: &'a str,
    pub path: &'a str,
    pub query: &'a str,
    pub fragment: &'a str,
}

impl<'a> UrlParts<'a> {
    pub fn of(url: &'a str) -> Self {
        let (rest, fragment) = url.split_once('#').unwrap_or((url, ""));
        let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
        let (scheme, rest) = rest.split_once("://").unwrap_or(("", rest));
        let (authority, path) =
            if scheme.is_empty() { ("", rest) } else { rest.split_at(rest.find('/').unwrap_or(rest.len())) };
        let (user, host) = authority.rsplit_once('@').map_or((None, authority), |(user, host)| (Some(user), host));
        Self { scheme, user, host, path, query, fragment }
    }
}
