//! Reads logins for registries from pull secrets.

use std::sync::Arc;

use base64::Engine as _;
use cri::v1;
use k8s_openapi::api::core::v1::Secret;

use super::records::Credential;

/// The registry of an image.
pub fn registry(image: &str) -> &str {
    match image.split_once('/') {
        Some((first, _)) if first.contains(['.', ':']) || first == "localhost" => first,
        _ => "docker.io",
    }
}

/// The credentials in the pull secrets that match the image's registry, most specific first.
pub fn credentials(image: &str, secrets: &[Arc<Secret>]) -> Vec<Credential> {
    let mut found: Vec<(usize, Credential)> = Vec::new();
    for secret in secrets {
        let data = secret.data.clone().unwrap_or_default();
        let modern = data.get(".dockerconfigjson").and_then(|d| serde_json::from_slice::<serde_json::Value>(&d.0).ok());
        let old = data.get(".dockercfg").and_then(|d| serde_json::from_slice::<serde_json::Value>(&d.0).ok());
        let auths = modern.and_then(|m| m.get("auths").cloned()).or(old);
        for (server, entry) in auths.as_ref().and_then(serde_json::Value::as_object).into_iter().flatten() {
            if matches_registry(server, image) {
                let secret = secret.metadata.uid.clone().unwrap_or_default();
                found.push((server.len(), Credential { auth: auth_config(entry), secret }));
            }
        }
    }
    found.sort_by_key(|(specific, _)| std::cmp::Reverse(*specific));
    found.into_iter().map(|(_, auth)| auth).collect()
}

pub fn matches_registry(server: &str, image: &str) -> bool {
    let server = server.trim_start_matches("https://").trim_start_matches("http://").trim_end_matches('/');
    let server = server.trim_end_matches("/v1").trim_end_matches("/v2");
    let (host, path) = server.split_once('/').unwrap_or((server, ""));
    let target = registry(image);
    let hub = ["docker.io", "index.docker.io", "registry-1.docker.io"];
    let same_host = host == target || hub.contains(&host) && hub.contains(&target) || wildcard(host, target);
    let rest = image.strip_prefix(target).unwrap_or(image).trim_start_matches('/');
    same_host && rest.starts_with(path)
}

/// A star stands for any part of one label: `*.dkr.ecr.*.amazonaws.com`.
fn wildcard(pattern: &str, host: &str) -> bool {
    let matches = |(pattern, label): (&str, &str)| match pattern.split_once('*') {
        Some((start, end)) => !label.contains(':') && label.strip_prefix(start).is_some_and(|rest| rest.ends_with(end)),
        None => pattern == label,
    };
    pattern.split('.').count() == host.split('.').count() && pattern.split('.').zip(host.split('.')).all(matches)
}

fn auth_config(entry: &serde_json::Value) -> v1::AuthConfig {
    let text = |key: &str| entry.get(key).and_then(serde_json::Value::as_str).unwrap_or_default().to_owned();
    let mut auth = v1::AuthConfig {
        username: text("username"),
        password: text("password"),
        identity_token: text("identitytoken"),
        registry_token: text("registrytoken"),
        ..Default::default()
    };
    let decoded = base64::engine::general_purpose::STANDARD.decode(text("auth")).unwrap_or_default();
    if let Some((user, password)) = std::str::from_utf8(&decoded).ok().and_then(|pair| pair.split_once(':')) {
        auth.username = user.to_owned();
        auth.password = password.to_owned();
    }
    auth
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn credentials_fit_the_registry() {
        let auths = json!({"auths": {
            "reg.example.com": {"auth": "dTpw"},
            "reg.example.com/team": {"username": "t", "password": "q"},
            "https://index.docker.io/v1/": {"username": "hub"},
            "*.example.org": {"username": "wild"},
        }});
        let data = base64::engine::general_purpose::STANDARD.encode(auths.to_string());
        let secret: Secret = serde_json::from_value(json!({"data": {".dockerconfigjson": data}})).expect("a secret");
        let users = |image: &str| {
            credentials(image, &[Arc::new(secret.clone())]).into_iter().map(|a| a.auth.username).collect::<Vec<_>>()
        };
        assert_eq!(users("reg.example.com/team/app:1"), ["t", "u"]);
        assert_eq!(users("reg.example.com/other:1"), ["u"]);
        assert_eq!(users("busybox:1"), ["hub"]);
        assert_eq!(users("x.example.org/a"), ["wild"]);
        assert!(users("quay.io/a").is_empty());
    }
}
