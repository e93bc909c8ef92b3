//! The headers that tell an aggregated API server who the caller is. It trusts them because this server's certificate is
//! signed by the request-header CA.

use apimachinery::{ApiError, ApiResult, UserInfo};
use http::header::HeaderName;
use http::{HeaderMap, HeaderValue};

const USER: HeaderName = HeaderName::from_static("x-remote-user");
const UID: HeaderName = HeaderName::from_static("x-remote-uid");
const GROUP: HeaderName = HeaderName::from_static("x-remote-group");
const EXTRA: &str = "x-remote-extra-";

/// Sets the headers for `user`, and removes any that the client sent.
pub fn identify(headers: &mut HeaderMap, user: &UserInfo) -> ApiResult<()> {
    let forged: Vec<HeaderName> =
        headers.keys().filter(|name| name.as_str().starts_with("x-remote-")).cloned().collect();
    forged.iter().for_each(|name| drop(headers.remove(name)));
    let value = |text: &str| HeaderValue::from_bytes(text.as_bytes()).map_err(ApiError::internal);
    headers.insert(USER, value(&user.name)?);
    if !user.uid.is_empty() {
        headers.insert(UID, value(&user.uid)?);
    }
    for group in &user.groups {
        headers.append(GROUP, value(group)?);
    }
    for (key, values) in &user.extra {
        let name = HeaderName::from_bytes(format!("{EXTRA}{}", escaped(key)).as_bytes()).map_err(ApiError::internal)?;
        for text in values {
            headers.append(&name, value(text)?);
        }
    }
    Ok(())
}

/// Header names allow no capitals and few special characters; others are percent-encoded.
fn escaped(key: &str) -> String {
    let mut name = String::new();
    for byte in key.bytes() {
        if byte.is_ascii_lowercase() || byte.is_ascii_digit() || b"!#$&'*+-.^_`|~".contains(&byte) {
            name.push(char::from(byte));
        } else {
            name.push_str(percent_encoding::percent_encode_byte(byte));
        }
    }
    name
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn identity_headers_of_clients_are_replaced() {
        let mut headers = HeaderMap::new();
        for name in ["x-remote-user", "x-remote-group", "x-remote-extra-a", "x-remote-uid"] {
            headers.insert(HeaderName::from_static(name), HeaderValue::from_static("evil"));
        }
        let mut user = UserInfo::new("bob", ["team"]);
        user.extra.insert("example.com/Key%".to_owned(), vec!["a".to_owned(), "b".to_owned()]);
        identify(&mut headers, &user).unwrap();
        let mut all: Vec<String> =
            headers.iter().map(|(name, value)| format!("{name}: {}", value.to_str().unwrap())).collect();
        all.sort();
        let extra = "x-remote-extra-example.com%2f%4bey%25";
        let want = [
            format!("{extra}: a"),
            format!("{extra}: b"),
            "x-remote-group: system:authenticated".to_owned(),
            "x-remote-group: team".to_owned(),
            "x-remote-user: bob".to_owned(),
        ];
        assert_eq!(all, want);
    }
}
