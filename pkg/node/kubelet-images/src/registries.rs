//! Mirrors, certificates and logins of registries, from a `registries.yaml` in the format of k3s.

mod fields;
mod file;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};

use apimachinery::text::{SettingsError, naming_invisible, read_settings, yaml_as_text};
use cri::v1;

use self::fields::YamlField;
pub use self::file::{RegistriesFile, RegistriesFileError};

/// The name that stands for every registry without an entry of its own.
pub const ANY: &str = "*";

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error(transparent)]
    Unreadable(#[from] SettingsError),
    #[error("{}", .0.join("; "))]
    Invalid(Vec<String>),
}

#[derive(Clone, Debug, Default)]
pub struct HostConfig {
    pub auth: Option<RegistryLogin>,
    pub tls: Option<RegistryTls>,
}

#[derive(Clone)]
pub struct RegistryLogin(v1::AuthConfig);

impl RegistryLogin {
    fn read(field: &YamlField<'_>) -> Option<Self> {
        let fields = field.fields(["username", "password", "auth", "identity_token", "identitytoken"]);
        let [username, password, auth, token, other_token] = fields.map(|field| field.text().unwrap_or_default());
        let identity_token = if token.is_empty() { other_token } else { token };
        let login = v1::AuthConfig { username, password, auth, identity_token, ..Default::default() };
        (login != v1::AuthConfig::default()).then_some(Self(login))
    }
}

impl fmt::Debug for RegistryLogin {
    /// Omits the secrets.
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.debug_struct("Login").field("username", &self.0.username).finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, Default)]
pub struct RegistryTls {
    pub ca_file: Option<PathBuf>,
    pub cert_file: Option<PathBuf>,
    pub key_file: Option<PathBuf>,
    pub insecure_skip_verify: bool,
}

impl RegistryTls {
    /// An entry that only says `insecure_skip_verify: false` counts, because it overrides that of `*`.
    fn read(field: &YamlField<'_>) -> Option<Self> {
        let [ca, certificate, key, skip] = field.fields(["ca_file", "cert_file", "key_file", "insecure_skip_verify"]);
        let [ca_file, cert_file, key_file] = [ca, certificate, key].map(|field| field.text().map(PathBuf::from));
        field.is_map().then(|| Self { ca_file, cert_file, key_file, insecure_skip_verify: skip.is_true() })
    }
}

/// A place to pull from.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirrorEndpoint {
    /// With the port, if it has one.
    pub host: String,
    /// With the whole path of the API: `https://mirror.example/v2`.
    pub url: String,
}

#[derive(Clone, Debug, Default)]
pub struct Registries {
    /// By the registry in the names of images.
    pub mirrors: BTreeMap<String, Vec<MirrorEndpoint>>,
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
        let file = yaml_as_text(&read_settings(text)?)?;
        let problems = RefCell::default();
        let [mirrors, configs, auths] = YamlField::top(&file, &problems).fields(["mirrors", "configs", "auths"]);
        let mut all = Self::default();
        for (name, mirror) in mirrors.entries() {
            match host_of(name).and_then(|host| Ok((host, endpoints(&mirror)?))) {
                Ok((_, endpoints)) if endpoints.is_empty() => {}
                Ok((host, endpoints)) => drop(all.mirrors.insert(host.to_owned(), endpoints)),
                Err(problem) => mirror.refuse(&problem),
            }
        }
        // The older place of logins comes first, so that `configs` overrides it.
        for (name, login) in auths.entries() {
            all.add_config(name, RegistryLogin::read(&login), None).unwrap_or_else(|problem| login.refuse(&problem));
        }
        for (name, config) in configs.entries() {
            let [auth, tls] = config.fields(["auth", "tls"]);
            all.add_config(name, RegistryLogin::read(&auth), RegistryTls::read(&tls))
                .unwrap_or_else(|problem| config.refuse(&problem));
        }
        let problems = problems.take();
        if problems.is_empty() { Ok(all) } else { Err(Error::Invalid(problems)) }
    }

    fn add_config(&mut self, name: &str, auth: Option<RegistryLogin>, tls: Option<RegistryTls>) -> Result<(), String> {
        if auth.is_none() && tls.is_none() {
            return Ok(());
        }
        let host = real_host(host_of(name)?);
        let before = self.configs.remove(host).unwrap_or_default();
        let config = HostConfig { auth: auth.or(before.auth), tls: tls.or(before.tls) };
        check_config(host, &config)?;
        self.configs.insert(host.to_owned(), config);
        Ok(())
    }

    /// The login for a host. containerd gives it to no other host, such as the registry behind a mirror.
    pub(crate) fn login(&self, host: &str) -> Option<v1::AuthConfig> {
        let RegistryLogin(login) = self.configs.get(real_host(host))?.auth.clone()?;
        Some(v1::AuthConfig { server_address: format!("https://{host}"), ..login })
    }

    pub fn tls(&self, host: &str) -> Option<&RegistryTls> {
        [host, ANY].iter().find_map(|name| self.configs.get(real_host(name))?.tls.as_ref())
    }

    pub fn is_empty(&self) -> bool {
        self.mirrors.is_empty() && self.configs.is_empty()
    }
}

/// Docker Hub has another name in images than on the network.
pub(crate) const HUB: (&str, &str) = ("docker.io", "registry-1.docker.io");

pub(crate) fn real_host(name: &str) -> &str {
    if name == HUB.0 || name == "index.docker.io" { HUB.1 } else { name }
}

/// The host in a key, which may be the URL of a registry's API.
fn host_of(key: &str) -> Result<&str, String> {
    let name = key.trim_start_matches("https://").trim_start_matches("http://").trim_end_matches('/');
    let name = name.trim_end_matches("/v1").trim_end_matches("/v2");
    let is_host = name.starts_with(|first: char| first.is_ascii_alphanumeric() || first == '[')
        && name.chars().all(|one| one.is_ascii_alphanumeric() || "._-:[]".contains(one));
    if is_host || name == ANY { Ok(name) } else { Err("not a host such as registry.example:5000, or *".to_owned()) }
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

fn endpoints(mirror: &YamlField<'_>) -> Result<Vec<MirrorEndpoint>, String> {
    let [endpoint, rewrite] = mirror.fields(["endpoint", "rewrite"]);
    let texts = endpoint.texts();
    let rewrites = rewrite
        .entries()
        .into_iter()
        .map(|(pattern, to)| (pattern.to_owned(), to.text().unwrap_or_default()))
        .collect();
    let prefix = prefix_of(&rewrites)?;
    if !prefix.is_empty() && texts.is_empty() {
        return Err("a rewrite needs an endpoint".to_owned());
    }
    let endpoint = |(at, text): (usize, &String)| {
        let is_local = ["localhost", "127.", "[::1]"].iter().any(|start| text.starts_with(start));
        let scheme = if is_local && !text.ends_with(":443") { "http" } else { "https" };
        let whole = if text.contains("://") { text.clone() } else { format!("{scheme}://{text}") };
        // The text may have a password, so the message has only its place.
        let complaint =
            format!("endpoint {} is not a URL such as https://mirror.example:5000, without a login", at + 1);
        let wrong = || naming_invisible(&complaint, text);
        let url: http::Uri = whole.parse().map_err(|_| wrong())?;
        let scheme = url.scheme_str().filter(|scheme| ["http", "https"].contains(scheme)).ok_or_else(wrong)?;
        let host =
            url.authority().map(http::uri::Authority::as_str).filter(|host| !host.contains('@')).ok_or_else(wrong)?;
        let path = Some(url.path().trim_end_matches('/')).filter(|path| !path.is_empty()).unwrap_or("/v2");
        Ok::<_, String>(MirrorEndpoint { host: host.to_owned(), url: format!("{scheme}://{host}{path}{prefix}") })
    };
    let mut all = Vec::new();
    for endpoint in texts.iter().enumerate().map(endpoint) {
        // containerd ignores a whole `hosts.toml` that has a host twice.
        all.extend(Some(endpoint?).filter(|endpoint| !all.contains(endpoint)));
    }
    Ok(all)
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
    fn files_as_people_save_them() {
        let text = "mirrors:\n  docker.io:\n    endpoint: [m.test]\n";
        let read = |bytes: &[u8]| Registries::parse(bytes).map(|all| all.mirrors["docker.io"][0].url.clone());
        let expected = "https://m.test/v2".to_owned();
        testkit::assert_saved_forms(text, &expected, read);
        let message = read(text.replace("mirrors", "Mirrors").as_bytes()).expect_err("refused").to_string();
        assert!(message.contains(r#"unknown field "Mirrors""#), "{message}");
    }

    #[test]
    fn problems_come_together_and_show_no_password() {
        let text = "mirrors:\n  a.example: {endpoint: [m], rewrite: {'^rancher/(.*)': 'x/$1'}}\n  ../b: {}\n  \
                    c.example: {endpoint: ['https://me:hunter2@m']}\nconfigs:\n  d.example: {tls: {ca_file: /nonexistent}}\n";
        let message = Registries::parse(text.as_bytes()).expect_err("refused").to_string();
        for cause in ["only supported rewrite", "mirrors[../b]", "without a login", "/nonexistent"] {
            assert!(message.contains(cause) && !message.contains("hunter2"), "{cause}: {message}");
        }
        for (text, cause) in [
            ("configs: {d: {auth: {password: hunter2, user: me}}}", r#"configs[d].auth: unknown field "user""#),
            ("configs: {d: {auth: {password: a,hunter2}}}", "unknown field without a value"),
            ("configs: {d: {auth: hunter2}}", "configs[d].auth: expected a map"),
            ("configs: {d: {tls: {insecure_skip_verify: maybe}}}", "expected true or false"),
            ("mirrors:\n  d:\n    endpoint:\n    - https://m\u{a0}\n", "a no-break space"),
            ("mirror: {}", r#"unknown field "mirror""#),
        ] {
            let message = Registries::parse(text.as_bytes()).expect_err(text).to_string();
            assert!(message.contains(cause) && !message.contains("hunter2"), "{message}");
        }
    }

    #[test]
    fn empty_values_set_nothing() {
        for empty in ["", "~", "null", "''", "{}", "[]"] {
            for form in [
                "@",
                "---\nmirrors: @\nconfigs: @\nauths: @",
                "mirrors: {a: @, b: {endpoint: @, rewrite: @}}",
                "mirrors:\n  a:\n    endpoint:\n    - @",
                "auths: {a: @}\nconfigs: {a: @, b: {auth: @, tls: @}}",
                "configs: {'*': {auth: {username: @, password: @, auth: @, identity_token: @}}}",
                "configs: {a: {tls: {ca_file: @, cert_file: @, key_file: @, insecure_skip_verify: @}}}",
            ] {
                let text = form.replace('@', empty);
                let all = Registries::parse(text.as_bytes()).expect(&text);
                assert!(all.mirrors.is_empty() && all.login("a").is_none(), "{text}");
                assert!(all.tls("a").is_none_or(|tls| tls.ca_file.is_none() && !tls.insecure_skip_verify), "{text}");
            }
        }
    }

    #[test]
    fn other_forms_of_k3s_are_read() {
        let text = "x-common: &common {tls: {insecure_skip_verify: Yes}}\n\
                    mirrors: {'https://a/': {endpoint: [my_mirror, 'https://my_mirror/v2']}}\n\
                    auths: {'https://index.docker.io/v1/': {username: no, password: 0123}}\n\
                    configs: {docker.io: {<<: *common}, my_mirror: *common}";
        let all = Registries::parse(text.as_bytes()).expect("a good file");
        assert_eq!(all.mirrors["a"].len(), 1);
        let login = all.login(HUB.1).expect("a login");
        assert_eq!(
            [login.username, login.password, login.server_address],
            ["no", "0123", "https://registry-1.docker.io"]
        );
        assert!([HUB.1, "my_mirror"].iter().all(|host| all.tls(host).is_some_and(|tls| tls.insecure_skip_verify)));
    }
}
