//! Finds the logins for an image in pull secrets and in the node's Docker configuration.
//! Follows the keyring of `k8s.io/kubernetes/pkg/credentialprovider`.

use std::fs::File;
use std::path::{Path, PathBuf};

use apimachinery::image::{full_name, split_registry};
use apimachinery::text::{SettingsError, read_settings};
use k8s_openapi::api::core::v1::Secret;

use super::docker_config;
use super::records::Credential;
use crate::registries::real_host;

const DOCKERCFG: &str = ".dockercfg";

/// Logins, by the patterns of their images.
#[derive(Default)]
pub struct Keyring {
    logins: Vec<(String, Credential)>,
    /// What could not be read, in words for the owner.
    pub problems: Vec<String>,
}

/// The kubelet's search path for the node's logins. Guides name `/var/lib/kubelet`, the root directory of other kubelets.
pub fn docker_config_files(root_dir: &Path) -> Vec<PathBuf> {
    let own = [root_dir, Path::new("/var/lib/kubelet"), Path::new(".")].map(Path::to_owned);
    let homes: Vec<PathBuf> = std::env::home_dir().into_iter().chain([PathBuf::from("/")]).collect();
    (own.iter().map(|directory| directory.join("config.json")))
        .chain(homes.iter().map(|home| home.join(".docker/config.json")))
        .chain(own.iter().chain(&homes).map(|directory| directory.join(DOCKERCFG)))
        .collect()
}

impl Keyring {
    /// Reads the first of `files` that has logins.
    pub(super) fn of_node(files: &[PathBuf]) -> Self {
        let mut keyring = Self::default();
        for file in files.iter().filter(|file| file.is_file()) {
            let source = format!("the node's {}", file.display());
            match File::open(file).map_err(SettingsError::from).and_then(read_settings) {
                Ok(text) => keyring.add(&source, "", text.as_bytes(), file.ends_with(DOCKERCFG)),
                Err(error) => keyring.problems.push(format!("{source}: {error}")),
            }
            if !keyring.logins.is_empty() {
                break;
            }
        }
        keyring
    }

    pub fn add_secret(&mut self, secret: &Secret) {
        let source = format!("image pull secret \"{}\"", secret.metadata.name.as_deref().unwrap_or_default());
        let uid = secret.metadata.uid.as_deref().unwrap_or_default();
        let mut has_key = false;
        for key in [".dockerconfigjson", DOCKERCFG] {
            if let Some(bytes) = secret.data.as_ref().and_then(|data| data.get(key)) {
                self.add(&source, uid, &bytes.0, key == DOCKERCFG);
                has_key = true;
            }
        }
        if !has_key {
            self.problems.push(format!("{source}: it has no key .dockerconfigjson"));
        }
    }

    fn add(&mut self, source: &str, secret: &str, bytes: &[u8], is_dockercfg: bool) {
        let entries = match docker_config::parse(bytes, is_dockercfg) {
            Ok(entries) => entries,
            Err(error) => return self.problems.push(format!("{source}: {error}")),
        };
        for (pattern, login) in entries {
            match login {
                Ok(auth) => self.logins.push((pattern, Credential { auth, secret: secret.to_owned() })),
                Err(error) => self.problems.push(format!("{source}, entry {}: {error}", split_pattern(&pattern).0)),
            }
        }
    }

    /// The logins for an image, most specific first.
    pub(super) fn credentials(&self, image: &str) -> Vec<Credential> {
        let mut found: Vec<_> = self.logins.iter().filter(|(pattern, _)| matches_registry(pattern, image)).collect();
        found.sort_by_key(|(pattern, _)| {
            let (host, path) = split_pattern(pattern);
            (host.contains('*'), std::cmp::Reverse(path.len()))
        });
        found.into_iter().map(|(_, credential)| credential.clone()).collect()
    }
}

/// The host and the path of a pattern, which may be the URL of the registry's API.
fn split_pattern(pattern: &str) -> (&str, &str) {
    let pattern = pattern.split_once("://").map_or(pattern, |(_, rest)| rest);
    let (authority, path) = pattern.split_once('/').unwrap_or((pattern, ""));
    let path = match path.split_once('/').unwrap_or((path, "")) {
        ("v1" | "v2", rest) => rest,
        _ => path,
    };
    let host = authority.rsplit_once('@').map_or(authority, |(_, host)| host);
    (host, path.trim_end_matches('/').trim_end_matches("/v1").trim_end_matches("/v2"))
}

pub fn matches_registry(pattern: &str, image: &str) -> bool {
    let (host, path) = split_pattern(pattern);
    let image = full_name(image);
    let (registry, rest) = split_registry(&image);
    let host = host.to_ascii_lowercase();
    let registry = registry.to_ascii_lowercase();
    (real_host(&host) == real_host(&registry) || matches_host(&host, &registry)) && rest.starts_with(path)
}

/// Each label is a pattern of the shell, as in `*.dkr.ecr.*.amazonaws.com`. The ports must be equal.
fn matches_host(pattern: &str, host: &str) -> bool {
    let (pattern, wanted_port) = pattern.split_once(':').unwrap_or((pattern, ""));
    let (host, port) = host.split_once(':').unwrap_or((host, ""));
    let matches = |(pattern, label)| glob::Pattern::new(pattern).is_ok_and(|pattern| pattern.matches(label));
    port == wanted_port
        && pattern.split('.').count() == host.split('.').count()
        && pattern.split('.').zip(host.split('.')).all(matches)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_the_kubelet() {
        for (pattern, image, expected) in [
            ("https://index.docker.io/v1/", "busybox:1", true),
            ("docker.io/library", "busybox:1", true),
            ("https://reg.example/v2/team", "reg.example/team/a", true),
            ("http://me@Reg.Example:5000/", "reg.example:5000/a", true),
            ("*-docker-*.example", "eu-docker-1.example/a", true),
            ("reg.*:5000", "reg.example:5000/a", true),
            ("[::1]:5000", "[::1]:5000/a", true),
            ("reg.*", "reg.example:5000/a", false),
            ("*.example", "a.b.example/a", false),
            ("reg.example", "reg.example.org/a", false),
            ("reg.example/team", "reg.example/other", false),
            ("docker.io", "quay.io/a", false),
        ] {
            assert_eq!(matches_registry(pattern, image), expected, "{pattern} {image}");
        }
    }

    #[test]
    fn the_first_usable_file_counts_and_specific_logins_come_first() {
        let directory = tempfile::tempdir().expect("a directory");
        let files = ["missing", "config.json", DOCKERCFG, "unread"].map(|name| directory.path().join(name));
        let logins = r#"{"*.example": {"username": "any"}, "https://r.example/v1/": {"username": "host"}, "r.example/a": {"username": "path"}}"#;
        for (file, text) in files[1..].iter().zip(["{", logins, "{"]) {
            std::fs::write(file, text).expect("written");
        }
        let keyring = Keyring::of_node(&files);
        let users: Vec<_> = keyring.credentials("r.example/a:1").into_iter().map(|login| login.auth.username).collect();
        assert_eq!(users, ["path", "host", "any"]);
        assert_eq!(keyring.problems.len(), 1);
    }
}
