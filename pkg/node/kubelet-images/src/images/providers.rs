//! Credential provider plugins: programs that give this node logins for registries, such as those of a cloud.
//! Follows `k8s.io/kubernetes/pkg/credentialprovider/plugin`.

use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::{Duration, Instant};

use apimachinery::duration::parse_go_duration;
use apimachinery::image::{full_name, split_registry};
use apimachinery::json;
use apimachinery::text::{SettingsError, parse_settings};
use cri::v1;
use serde::Deserialize;
use serde::de::IgnoredAny;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::process::ChildStderr;

use super::credentials::matches_registry;
use super::records::Credential;

const RUN_TIMEOUT: Duration = Duration::from_secs(60);
const OUTPUT_BYTES_MAX: u64 = 1 << 20;
const CACHED_MAX: usize = 1000;

#[derive(Debug, thiserror::Error)]
pub enum ProvidersError {
    #[error(transparent)]
    Unreadable(#[from] SettingsError),
    #[error("expected the kind CredentialProviderConfig with at least one provider")]
    Kind,
    #[error("provider {name}: {why}")]
    Provider { name: String, why: String },
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct ProviderConfigFile {
    api_version: String,
    kind: String,
    providers: Vec<ProviderSettings>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct ProviderSettings {
    name: String,
    match_images: Vec<String>,
    default_cache_duration: String,
    api_version: String,
    args: Option<Vec<String>>,
    env: Option<Vec<ProviderVariable>>,
    token_attributes: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct ProviderVariable {
    name: String,
    value: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ProviderResponse {
    kind: String,
    cache_key_type: String,
    cache_duration: Option<String>,
    auth: Option<Logins>,
}

/// By the pattern of the images that they are for.
type Logins = BTreeMap<String, ProviderLogin>;

#[derive(Clone, Default, Deserialize)]
#[serde(default)]
struct ProviderLogin {
    username: String,
    password: String,
}

struct CredentialProvider {
    settings: ProviderSettings,
    program: PathBuf,
    /// Locked during a run, so that many pulls start the program once.
    cache: tokio::sync::Mutex<HashMap<String, (Instant, Logins)>>,
}

#[derive(Default)]
pub struct CredentialProviders(Vec<CredentialProvider>);

impl CredentialProviders {
    /// Reads a CredentialProviderConfig whose programs are in `directory`.
    pub fn read(config: &Path, directory: &Path) -> Result<Self, ProvidersError> {
        let file: ProviderConfigFile = parse_settings(std::fs::File::open(config).map_err(SettingsError::from)?)?;
        let is_config =
            file.api_version.starts_with("kubelet.config.k8s.io/") && file.kind == "CredentialProviderConfig";
        if !is_config || file.providers.is_empty() {
            return Err(ProvidersError::Kind);
        }
        let provider = |settings: ProviderSettings| {
            let program = directory.join(&settings.name);
            let why = if settings.name.contains('/') || !program.is_file() {
                format!("there is no such program in {}", directory.display())
            } else if settings.match_images.is_empty() || duration(&settings.default_cache_duration).is_none() {
                "matchImages and a defaultCacheDuration such as 12h are required".to_owned()
            } else if !settings.api_version.starts_with("credentialprovider.kubelet.k8s.io/") {
                "apiVersion must be credentialprovider.kubelet.k8s.io/v1".to_owned()
            } else if settings.token_attributes.is_some() {
                "tokenAttributes are not supported; use the node's identity or pull secrets".to_owned()
            } else {
                return Ok(CredentialProvider { settings, program, cache: Default::default() });
            };
            Err(ProvidersError::Provider { name: settings.name, why })
        };
        file.providers.into_iter().map(provider).collect::<Result<_, _>>().map(Self)
    }

    /// The logins for an image, most specific first, and the failures of providers.
    pub(super) async fn credentials(&self, image: &str) -> (Vec<Credential>, Vec<String>) {
        let mut found = Vec::new();
        let mut failures = Vec::new();
        let image = full_name(image);
        let is_asked =
            |one: &&CredentialProvider| one.settings.match_images.iter().any(|name| matches_registry(name, &image));
        for provider in self.0.iter().filter(is_asked) {
            match provider.logins(&image).await {
                Ok(logins) => found.extend(logins.into_iter().rev().filter(|(name, _)| matches_registry(name, &image))),
                Err(why) => failures.push(format!("credential provider {}: {why}", provider.settings.name)),
            }
        }
        let credential = |(_, ProviderLogin { username, password })| {
            Credential::of_node(v1::AuthConfig { username, password, ..Default::default() })
        };
        (found.into_iter().map(credential).collect(), failures)
    }
}

/// The output of a provider has passwords, so no message quotes it.
#[derive(Debug, thiserror::Error)]
enum ProviderCallError {
    #[error("no answer in time")]
    TimedOut(#[from] tokio::time::error::Elapsed),
    #[error(transparent)]
    Run(#[from] std::io::Error),
    #[error("its output is not a CredentialProviderResponse")]
    Output,
    #[error("unknown cacheKeyType")]
    CacheKeyType,
}

impl CredentialProvider {
    async fn logins(&self, image: &str) -> Result<Logins, ProviderCallError> {
        let keys = [("Image", image), ("Registry", split_registry(image).0), ("Global", "")];
        let mut cache = self.cache.lock().await;
        let now = Instant::now();
        cache.retain(|_, (until, _)| *until > now);
        if let Some((_, logins)) = keys.iter().find_map(|(_, key)| cache.get(*key)) {
            return Ok(logins.clone());
        }
        let output = tokio::time::timeout(RUN_TIMEOUT, self.run(image)).await??;
        let response =
            json::from_slice(&output).ok().filter(|one: &ProviderResponse| one.kind == "CredentialProviderResponse");
        let response = response.ok_or(ProviderCallError::Output)?;
        let (_, key) =
            keys.iter().find(|(kind, _)| *kind == response.cache_key_type).ok_or(ProviderCallError::CacheKeyType)?;
        let lifetime = duration(response.cache_duration.as_ref().unwrap_or(&self.settings.default_cache_duration));
        let logins = response.auth.unwrap_or_default();
        if let Some(until) = now.checked_add(lifetime.unwrap_or_default()).filter(|_| cache.len() < CACHED_MAX) {
            cache.insert((*key).to_owned(), (until, logins.clone()));
        }
        Ok(logins)
    }

    async fn run(&self, image: &str) -> std::io::Result<Vec<u8>> {
        let ProviderSettings { api_version, args, env, .. } = &self.settings;
        let mut command = tokio::process::Command::new(&self.program);
        command
            .args(args.iter().flatten())
            .envs(env.iter().flatten().map(|variable| (&variable.name, &variable.value)))
            .kill_on_drop(true);
        let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        if let Some(messages) = child.stderr.take() {
            component_base::task::spawn(log_messages(self.program.clone(), messages));
        }
        let request =
            serde_json::json!({"apiVersion": api_version, "kind": "CredentialProviderRequest", "image": image});
        if let Some(mut input) = child.stdin.take() {
            // A program need not read it.
            let _ = input.write_all(request.to_string().as_bytes()).await;
        }
        let mut output = Vec::new();
        if let Some(out) = child.stdout.take() {
            out.take(OUTPUT_BYTES_MAX).read_to_end(&mut output).await?;
        }
        let status = child.wait().await?;
        if status.success() { Ok(output) } else { Err(std::io::Error::other(format!("it ended with {status}"))) }
    }
}

fn duration(text: &str) -> Option<Duration> {
    u64::try_from(parse_go_duration(text)?).ok().map(Duration::from_nanos)
}

/// Makes an entry of each line that a provider prints, which may quote a pod's image.
async fn log_messages(program: PathBuf, messages: ChildStderr) {
    let mut lines = BufReader::new(messages.take(OUTPUT_BYTES_MAX)).split(b'\n');
    while let Ok(Some(line)) = lines.next_segment().await {
        tracing::warn!(provider = %program.display(), "{}", String::from_utf8_lossy(&line));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_provider_runs_once_for_its_registry() {
        let directory = tempfile::tempdir().expect("a directory");
        let config = directory.path().join("config.yaml");
        let calls = directory.path().join("calls");
        let response = r#"{"kind": "CredentialProviderResponse", "cacheKeyType": "Registry",
            "auth": {"*.dkr.ecr.*.example": {"username": "AWS", "password": "p"}}}"#;
        let provider = serde_json::json!({
            "name": "sh", "matchImages": ["*.dkr.ecr.*.example"], "defaultCacheDuration": "12h",
            "apiVersion": "credentialprovider.kubelet.k8s.io/v1",
            "args": ["-c", r#"cat >>$CALLS; echo "$0""#, response], "env": [{"name": "CALLS", "value": calls}],
        });
        let file = serde_json::json!({"apiVersion": "kubelet.config.k8s.io/v1", "kind": "CredentialProviderConfig", "providers": [provider]});
        std::fs::write(&config, file.to_string()).expect("written");
        let providers = CredentialProviders::read(&config, Path::new("/bin")).expect("a good file");
        for (image, logins) in [("1.dkr.ecr.eu.example/a:1", 1), ("1.dkr.ecr.eu.example/b:1", 1), ("busybox:1", 0)] {
            let (found, failures) = providers.credentials(image).await;
            assert_eq!((found.len(), failures), (logins, Vec::new()), "{image}");
        }
        let calls = std::fs::read_to_string(calls).expect("it ran");
        assert!(calls.contains("example/a:1") && !calls.contains("example/b:1"), "{calls}");
        let missing = CredentialProviders::read(&config, directory.path()).err().expect("refused").to_string();
        assert!(missing.contains("no such program"), "{missing}");
    }

    #[test]
    fn a_list_that_may_be_empty_may_be_null() {
        for empty in ["", "~", "null", "[]"] {
            let text = format!("providers:\n- name: a\n  args: {empty}\n  env: {empty}\n");
            let file: ProviderConfigFile = parse_settings(text.as_bytes()).expect("a good file");
            let ProviderSettings { args, env, .. } = &file.providers[0];
            assert!(args.as_ref().is_none_or(Vec::is_empty) && env.as_ref().is_none_or(Vec::is_empty), "{empty}");
        }
    }
}
