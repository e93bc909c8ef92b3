//! Cross-origin resource sharing, as with `enable-cors` of ingress-nginx.
//! See <https://kubernetes.github.io/ingress-nginx/user-guide/nginx-configuration/annotations/#enable-cors>.

use http::header::{
    ACCESS_CONTROL_ALLOW_CREDENTIALS, ACCESS_CONTROL_ALLOW_HEADERS, ACCESS_CONTROL_ALLOW_METHODS,
    ACCESS_CONTROL_ALLOW_ORIGIN, ACCESS_CONTROL_EXPOSE_HEADERS, ACCESS_CONTROL_MAX_AGE, ORIGIN, VARY,
};
use http::{HeaderMap, HeaderName, HeaderValue};

use crate::annotation_reader::{AnnotationReader, NGINX, flag, list, number};

const METHODS: &str = "GET, PUT, POST, DELETE, PATCH, OPTIONS";
const HEADERS: &str =
    "DNT,Keep-Alive,User-Agent,X-Requested-With,If-Modified-Since,Cache-Control,Content-Type,Range,Authorization";
const MAX_AGE: u32 = 1_728_000;

#[derive(Debug)]
pub struct CorsPolicy {
    /// In lower case. `None` allows all.
    origins: Option<Vec<String>>,
    headers: Vec<(HeaderName, HeaderValue)>,
}

impl CorsPolicy {
    pub fn read(reader: &mut AnnotationReader<'_>) -> Option<Self> {
        if !reader.nginx("enable-cors", flag)? {
            reader.skip(&format!("{NGINX}cors-"));
            return None;
        }
        let origins = reader.text("cors-allow-origin").filter(|text| !list(text).any(|origin| origin == "*"));
        let origins = origins.map(|text| list(&text).map(str::to_ascii_lowercase).collect::<Vec<_>>());
        for origin in origins.iter().flatten().filter(|origin| !is_origin(origin)) {
            reader.report(false, format!("{origin:?} in {NGINX}cors-allow-origin is not SCHEME://HOST[:PORT]"));
        }
        let mut header = |name| reader.nginx(name, |text| HeaderValue::from_bytes(text.as_bytes()).ok());
        let mut headers = vec![
            (ACCESS_CONTROL_ALLOW_METHODS, header("cors-allow-methods").unwrap_or(HeaderValue::from_static(METHODS))),
            (ACCESS_CONTROL_ALLOW_HEADERS, header("cors-allow-headers").unwrap_or(HeaderValue::from_static(HEADERS))),
        ];
        headers.extend(header("cors-expose-headers").map(|value| (ACCESS_CONTROL_EXPOSE_HEADERS, value)));
        headers.push((ACCESS_CONTROL_MAX_AGE, reader.nginx("cors-max-age", number).unwrap_or(MAX_AGE).into()));
        // A value that cannot be read allows no credentials.
        let is_stated = reader.has_any(&format!("{NGINX}cors-allow-credentials"));
        if reader.nginx("cors-allow-credentials", flag).unwrap_or(!is_stated) {
            headers.push((ACCESS_CONTROL_ALLOW_CREDENTIALS, HeaderValue::from_static("true")));
        }
        Some(Self { origins, headers })
    }

    /// The value of `Access-Control-Allow-Origin` for a request, if its origin is allowed.
    pub fn allowed_origin(&self, request: &HeaderMap) -> Option<HeaderValue> {
        let Some(origins) = &self.origins else { return Some(HeaderValue::from_static("*")) };
        let sent = request.get(ORIGIN)?;
        let text = sent.to_str().ok()?.to_ascii_lowercase();
        origins.iter().any(|allowed| covers(allowed, &text)).then(|| sent.clone())
    }

    /// These headers replace the backend's.
    pub fn add_headers(&self, allowed_origin: Option<HeaderValue>, response: &mut HeaderMap) {
        if self.origins.is_some() {
            response.append(VARY, HeaderValue::from_static("Origin"));
        }
        let Some(origin) = allowed_origin else { return };
        response.insert(ACCESS_CONTROL_ALLOW_ORIGIN, origin);
        for (name, value) in &self.headers {
            response.insert(name, value.clone());
        }
    }
}

fn is_origin(text: &str) -> bool {
    text == "null" || text.split_once("://").is_some_and(|(_, host)| !host.contains('/'))
}

/// An asterisk stands for one label of the host.
fn covers(allowed: &str, sent: &str) -> bool {
    let Some((scheme, parent)) = allowed.split_once('*') else { return allowed == sent };
    let label = sent.strip_prefix(scheme).and_then(|rest| rest.strip_suffix(parent)).unwrap_or_default();
    parent.starts_with('.') && !label.is_empty() && label.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-')
}
