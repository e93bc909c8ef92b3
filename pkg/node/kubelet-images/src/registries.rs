//! Mirrors, certificates and logins of registries, from a `registries.yaml` in the format of k3s.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use apimachinery::text::{SettingsError, parse_settings};
use serde::{Deserialize, Serialize};

/// The name that stands for every registry without an entry of its own.
pub const ANY: &str = "*";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Unreadable(#[from] SettingsError),
    #[error("{}", .0.join("; "))]
    Invalid(Vec<String>),
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct File {
    mirrors: Option<BTreeMap<String, Option<Mirror>>>,
    configs: Option<BTreeMap<String, Option<HostConfig>>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Mirror {
    endpoint: Option<Vec<String>>,
    rewrite: Option<BTreeMap<String, String>>,
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct HostConfig {
    pub auth: Option<Login>,
    pub tls: Option<Tls>,
}

/// The names are also containerd's.
#[derive(Clone, Default, Deserialize, Serialize)]
#[serde(default, deny_unknown_fields)]
pub struct Login {
    username: String,
    password: String,
    auth: String,
    #[serde(alias = "identity_token")]
    identitytoken: String,
}

impl fmt::Debug for Login {
    /// Omits the secrets.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Login").field("username", &self.username).finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Tls {
    pub ca_file: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    pub insecure_skip_verify: bool,
}

/// A place to pull from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// With the port, if it has one.
    pub host: String,
    /// With the whole path of the API: `https://mirror.example/v2`.
    pub url: String,
}

#[derive(Clone, Debug, Default)]
pub struct Registries {
    /// By the registry in the names of images.
    pub mirrors: BTreeMap<String, Vec<Endpoint>>,
    /// By the host of a registry or mirror.
    pub configs: BTreeMap<String, HostConfig>,
    /// A registry with mirrors is never asked itself.
    pub has_only_mirrors: bool,
}

impl Registries {
    pub fn read(path: &Path) -> Result<Self, Error> {
        Self::parse(std::fs::File::open(path).map_err(SettingsError::from)?)
    }

    pub(crate) fn parse(text: impl std::io::Read) -> Result<Self, Error> {
        let file: File = parse_settings(text)?;
        let (mut all, mut problems) = (Self::default(), Vec::new());
        for (name, mirror) in file.mirrors.unwrap_or_default() {
            match check_host(&name).and_then(|()| endpoints(mirror.unwrap_or_default())) {
                Ok(endpoints) if endpoints.is_empty() => {}
                Ok(endpoints) => drop(all.mirrors.insert(name, endpoints)),
                Err(problem) => problems.push(format!("mirrors[{name}]: {problem}")),
            }
        }
        for (name, config) in file.configs.unwrap_or_default() {
            let config = config.unwrap_or_default();
            let host = name.trim_start_matches("https://").trim_start_matches("http://").trim_end_matches('/');
            match check_host(host).and_then(|()| check_config(host, &config)) {
                Ok(()) => drop(all.configs.insert(real_host(host).to_owned(), config)),
                Err(problem) => problems.push(format!("configs[{name}]: {problem}")),
            }
        }
        if problems.is_empty() { Ok(all) } else { Err(Error::Invalid(problems)) }
    }

    pub fn tls(&self, host: &str) -> Option<&Tls> {
        [host, ANY].iter().find_map(|name| self.configs.get(*name)?.tls.as_ref())
    }

    pub fn is_empty(&self) -> bool {
        self.mirrors.is_empty() && self.configs.is_empty()
    }
}

/// Docker Hub has another name in images than on the network.
pub(crate) const HUB: (&str, &str) = ("docker.io", "registry-1.docker.io");

pub(crate) fn real_host(name: &str) -> &str {
    if name == HUB.0 { HUB.1 } else { name }
}

fn check_host(name: &str) -> Result<(), String> {
    let is_host = name.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '[')
        && name.chars().all(|one| one.is_ascii_alphanumeric() || ".-:[]".contains(one));
    if is_host || name == ANY { Ok(()) } else { Err("not a host such as registry.example:5000, or *".to_owned()) }
}

fn check_config(host: &str, config: &HostConfig) -> Result<(), String> {
    if host == ANY && config.auth.is_some() {
        return Err("a login needs the name of its registry".to_owned());
    }
    let Some(tls) = &config.tls else { return Ok(()) };
    if tls.cert_file.is_some() != tls.key_file.is_some() {
        return Err("cert_file and key_file belong together".to_owned());
    }
    for file in [&tls.ca_file, &tls.cert_file, &tls.key_file].into_iter().flatten() {
        if file.is_relative() {
            return Err(format!("{} is not an absolute path", file.display()));
        }
        std::fs::File::open(file).map_err(|error| format!("{}: {error}", file.display()))?;
    }
    Ok(())
}

fn endpoints(mirror: Mirror) -> Result<Vec<Endpoint>, String> {
    let (rewrites, texts) = (mirror.rewrite.unwrap_or_default(), mirror.endpoint.unwrap_or_default());
    let prefix = prefix_of(&rewrites)?;
    if !prefix.is_empty() && texts.is_empty() {
        return Err("a rewrite needs an endpoint".to_owned());
    }
    let endpoint = |(at, text): (usize, &String)| {
        let is_local = ["localhost", "127.", "[::1]"].iter().any(|start| text.starts_with(start));
        let scheme = if is_local && !text.ends_with(":443") { "http" } else { "https" };
        let whole = if text.contains("://") { text.clone() } else { format!("{scheme}://{text}") };
        // The text may have a password, so the message has only its place.
        let wrong = || format!("endpoint {} is not a URL such as https://mirror.example:5000, without a login", at + 1);
        let url: http::Uri = whole.parse().map_err(|_| wrong())?;
        let scheme = url.scheme_str().filter(|scheme| ["http", "https"].contains(scheme)).ok_or_else(wrong)?;
        let host =
            url.authority().map(http::uri::Authority::as_str).filter(|host| !host.contains('@')).ok_or_else(wrong)?;
        let path = Some(url.path().trim_end_matches('/')).filter(|path| !path.is_empty()).unwrap_or("/v2");
        Ok(Endpoint { host: host.to_owned(), url: format!("{scheme}://{host}{path}{prefix}") })
    };
    texts.iter().enumerate().map(endpoint).collect()
}

/// containerd cannot rewrite names, but it can put a path before all of them, which most rewrites do.
fn prefix_of(rewrites: &BTreeMap<String, String>) -> Result<String, String> {
    let Some((pattern, replacement)) = rewrites.first_key_value() else { return Ok(String::new()) };
    let is_everything = ["(.*)", "(.+)"].contains(&pattern.replace(['^', '$'], "").as_str());
    let path = replacement.strip_suffix("/$1").or_else(|| replacement.strip_suffix("/${1}"));
    match path.filter(|path| is_everything && rewrites.len() == 1 && !path.contains('$')) {
        Some(path) => Ok(format!("/{}", path.trim_start_matches('/'))),
        None => Err(r#"the only supported rewrite puts a path before all names: "(.*)": "project/$1""#.to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoints_get_their_whole_paths() {
        let text = "\u{feff}mirrors:\r\n  docker.io:\r\n    endpoint: [mirror.example, 'http://b:5000/', 'localhost:5000']\r\n  \
                    ghcr.io:\r\n    endpoint: ['https://harbor.example']\r\n    rewrite: {'^(.*)$': 'ghcr/$1'}\r\n  quay.io:\r\n";
        let all = Registries::parse(text.as_bytes()).expect("a good file");
        let urls: Vec<&str> = all.mirrors.values().flatten().map(|endpoint| endpoint.url.as_str()).collect();
        let expected = [
            "https://mirror.example/v2",
            "http://b:5000/v2",
            "http://localhost:5000/v2",
            "https://harbor.example/v2/ghcr",
        ];
        assert_eq!(urls, expected);
        assert!(Registries::parse("# nothing yet\n".as_bytes()).expect("an empty file").is_empty());
    }

    #[test]
    fn problems_come_together_and_show_no_password() {
        let text = "mirrors:\n  a.example: {endpoint: [m], rewrite: {'^rancher/(.*)': 'x/$1'}}\n  ../b: {}\n  \
                    c.example: {endpoint: ['https://me:hunter2@m']}\nconfigs:\n  d.example: {tls: {ca_file: /nonexistent}}\n";
        let message = Registries::parse(text.as_bytes()).expect_err("refused").to_string();
        for cause in ["only supported rewrite", "mirrors[../b]", "without a login", "/nonexistent"] {
            assert!(message.contains(cause) && !message.contains("hunter2"), "{cause}: {message}");
        }
        let misspelt = "configs:\n  d.example:\n    auth: {password: hunter2, user: me}\n";
        let message = Registries::parse(misspelt.as_bytes()).expect_err("refused").to_string();
        assert!(message.contains("line 3") && !message.contains("hunter2"), "{message}");
    }
}
