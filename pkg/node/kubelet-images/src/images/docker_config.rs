//! Reads Docker's `config.json` and the older `.dockercfg`. Follows `k8s.io/kubernetes/pkg/credentialprovider`.

use base64::Engine as _;
use base64::engine::{DecodePaddingMode, GeneralPurpose, GeneralPurposeConfig};
use cri::v1;
use serde_json::Value;

const BASE64: GeneralPurpose = GeneralPurpose::new(
    &base64::alphabet::STANDARD,
    GeneralPurposeConfig::new()
        .with_decode_padding_mode(DecodePaddingMode::Indifferent)
        .with_decode_allow_trailing_bits(true),
);

/// No message quotes a value.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("it is not valid JSON (line {0}, column {1})")]
    Json(usize, usize),
    #[error("it has no object \"auths\"")]
    NoAuths,
    #[error("\"{0}\" is not a string")]
    NotString(&'static str),
    #[error("\"auth\" is not USER:PASSWORD in base64")]
    Auth,
    #[error("it has no login; credential helpers such as credsStore are not supported")]
    Empty,
}

/// A pattern of images with its login.
pub type Entry = (String, Result<v1::AuthConfig, Error>);

/// A `.dockercfg` has the entries at its top.
pub fn parse(bytes: &[u8], is_dockercfg: bool) -> Result<Vec<Entry>, Error> {
    let text = apimachinery::text::decode(bytes);
    let file: Value = serde_json::from_str(&text).map_err(|error| Error::Json(error.line(), error.column()))?;
    let auths = field(&file, "auths").or(is_dockercfg.then_some(&file)).and_then(Value::as_object);
    Ok(auths.ok_or(Error::NoAuths)?.iter().map(|(pattern, entry)| (pattern.clone(), login(entry))).collect())
}

/// As in Go's `encoding/json`, a key matches in any case, the last one wins, and null sets nothing.
fn field<'a>(object: &'a Value, name: &str) -> Option<&'a Value> {
    let found = object.as_object()?.iter().rfind(|(key, value)| key.eq_ignore_ascii_case(name) && !value.is_null());
    found.map(|(_, value)| value)
}

fn login(entry: &Value) -> Result<v1::AuthConfig, Error> {
    let text =
        |name| field(entry, name).map_or(Some(""), Value::as_str).map(str::to_owned).ok_or(Error::NotString(name));
    let mut login = v1::AuthConfig {
        username: text("username")?,
        password: text("password")?,
        identity_token: text("identitytoken")?,
        registry_token: text("registrytoken")?,
        ..Default::default()
    };
    let auth: String = text("auth")?.split_whitespace().collect();
    let decoded = BASE64.decode(&auth).unwrap_or_default();
    if let Some((username, password)) = String::from_utf8_lossy(&decoded).split_once(':') {
        username.clone_into(&mut login.username);
        password.clone_into(&mut login.password);
    }
    if login == v1::AuthConfig::default() {
        return Err(if auth.is_empty() { Error::Empty } else { Error::Auth });
    }
    Ok(login)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn first(entry: &str) -> Result<v1::AuthConfig, Error> {
        parse(format!(r#"{{"Auths": {{"r": {{{entry}}}}}}}"#).as_bytes(), false)?.remove(0).1
    }

    #[test]
    fn all_forms_of_the_kubelet_are_read() {
        for entry in [
            r#""auth": "dTpwOg==""#,
            r#""auth": "dTpwOg""#,
            r#""auth": "dTpwOh""#,
            r#""AUTH": "dTpw\r\nOg==\n""#,
            r#""auth": "dTpwOg==", "username": "other", "password": null"#,
            r#""Username": "u", "Password": "p:", "auth": "", "email": null"#,
        ] {
            let login = first(entry).expect(entry);
            assert_eq!((login.username.as_str(), login.password.as_str()), ("u", "p:"), "{entry}");
        }
    }

    #[test]
    fn a_wrong_entry_is_explained_without_its_values() {
        for (entry, cause) in [
            (r#""auth": "u:1234""#, "base64"),
            (r#""password": 1234"#, "not a string"),
            ("", "credsStore"),
            ("1234", "JSON"),
        ] {
            let message = first(entry).expect_err(entry).to_string();
            assert!(message.contains(cause) && !message.contains("1234"), "{message}");
        }
    }
}
