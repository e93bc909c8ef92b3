//! Authentication: by certificate, by a token of this cluster, or by a token of an issuer that the administrator
//! configured.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use admin_api::paths::AUTHORITY_PATH;
use anyhow::{Context as _, anyhow, bail};
use apiserver::OutboundClient;
use apiserver::reader::TokenLister;
use auth::authn::{
    AnonymousAuthenticator, Authenticator, BearerToken, BootstrapTokens, JoinTokens, UnionAuthenticator,
    X509Authenticator,
};
use auth::oidc::{
    AuthenticationConfiguration, ClaimMappings, ClaimOrExpression, ClaimValidationRule, IssuerConfig, IssuerOptions,
    JwtAuthenticator, OidcAuthenticator, SignatureAlgorithm, ValidatedConfig,
};
use auth::webhook::{TokenWebhook, WebhookEndpoint};
use component_base::Shutdown;
use component_base::clock::SystemClock;
use component_base::lasting::ProblemKind;
use component_base::task::supervise;
use component_base::watcher::PathWatcher;
use config::authentication::{AuthenticationOptions, OidcOptions};
use pki::ClientVerifier;

use crate::security;

/// Paths that need no credentials unless the configuration says otherwise.
const ANONYMOUS_PATHS: &[&str] = &["/livez", "/readyz", "/healthz", "/version", AUTHORITY_PATH];
/// Anything larger is not a configuration file.
const SIZE_MAX: u64 = 1 << 20;
/// How long new issuers may take to answer, and the pause before they are tried again. The same as upstream.
const REPLACE_LIMIT: Duration = Duration::from_secs(60);

/// The configuration from flags or from the file that they name.
#[derive(Clone)]
pub struct AuthenticationSetup {
    configuration: ValidatedConfig,
    algorithms: Vec<SignatureAlgorithm>,
    /// The configuration file, with its contents when it was last read.
    file: Option<(PathBuf, Vec<u8>)>,
    /// The issuers of ServiceAccount tokens.
    own: Vec<String>,
    /// The token webhook with its version, and how long its answers are kept.
    webhook: Option<(Arc<dyn WebhookEndpoint>, String, Duration)>,
}

impl AuthenticationSetup {
    /// Reads and checks the configuration. `own` has the issuers of this cluster's tokens.
    pub fn read(options: &AuthenticationOptions, own: &[String]) -> anyhow::Result<Self> {
        let own = own.to_vec();
        let invalid = |why: auth::oidc::ConfigurationError| anyhow!("invalid authentication configuration: {why}");
        let Some(path) = &options.authentication_config else {
            let (configuration, algorithms) = of_flags(&options.oidc)?;
            let configuration = ValidatedConfig::new(configuration, &own).map_err(invalid)?;
            return Ok(Self { configuration, algorithms, file: None, own, webhook: None });
        };
        if options.oidc != OidcOptions::default() {
            bail!("authentication-config file and oidc-* flags are mutually exclusive");
        }
        let named = || format!("--authentication-config {}", path.display());
        let bytes = read(path).with_context(named)?;
        let configuration = AuthenticationConfiguration::read(&bytes).with_context(named)?;
        let configuration = ValidatedConfig::new(configuration, &own).map_err(invalid).with_context(named)?;
        Ok(Self {
            configuration,
            algorithms: SignatureAlgorithm::ALL.to_vec(),
            file: Some((path.clone(), bytes)),
            own,
            webhook: None,
        })
    }

    /// Whether a running server can change to `next` by reading its file again.
    pub fn can_become(&self, next: &Self) -> bool {
        self.configuration.anonymous() == next.configuration.anonymous()
    }

    /// Adds the token webhook, if the flags name one.
    pub async fn with_webhook(self, options: &AuthenticationOptions) -> anyhow::Result<Self> {
        let file = options.authentication_token_webhook_config_file.as_deref();
        let endpoint = security::webhook("authentication-token-webhook-config-file", file).await?;
        let version = options.authentication_token_webhook_version.clone();
        let lifetime = options.authentication_token_webhook_cache_ttl;
        Ok(Self { webhook: endpoint.map(|endpoint| (endpoint, version, lifetime)), ..self })
    }

    /// The authenticators of bearer tokens. ServiceAccounts come first, as most requests have their tokens.
    pub fn tokens(
        &self,
        accounts: &auth::token::TokenIssuer,
        lister: Arc<TokenLister>,
        outbound: Arc<OutboundClient>,
        shutdown: &Shutdown,
    ) -> Arc<BearerToken> {
        let clock = Arc::new(SystemClock);
        let verifier = auth::token::TokenVerifier::new(accounts, lister.clone(), clock.clone());
        let options = IssuerOptions {
            audiences: accounts.audiences().to_vec(),
            algorithms: self.algorithms.clone(),
            documents: outbound,
            clock: clock.clone(),
        };
        let issuers = Arc::new(OidcAuthenticator::new(options, &self.configuration));
        self.keep(issuers.clone(), shutdown);
        let bootstrap = BootstrapTokens::new(lister.clone(), clock);
        let mut readers =
            BearerToken(vec![Arc::new(verifier), issuers, Arc::new(bootstrap), Arc::new(JoinTokens(lister))]);
        if let Some((endpoint, version, lifetime)) = &self.webhook {
            readers.0.push(Arc::new(TokenWebhook::new(endpoint.clone(), version, accounts.audiences(), *lifetime)));
        }
        Arc::new(readers)
    }

    /// Authenticates clients by certificates and by tokens.
    pub fn authenticator(&self, clients: ClientVerifier, tokens: Arc<BearerToken>) -> Arc<dyn Authenticator> {
        let known = UnionAuthenticator(vec![Arc::new(X509Authenticator::new(clients)), tokens]);
        Arc::new(match self.anonymous_paths() {
            Some(paths) => AnonymousAuthenticator::only_on(known, &paths),
            None => AnonymousAuthenticator::everywhere(known),
        })
    }

    /// The paths that need no credentials; `None` if RBAC alone decides.
    fn anonymous_paths(&self) -> Option<Vec<&str>> {
        let Some(anonymous) = self.configuration.anonymous() else { return Some(ANONYMOUS_PATHS.to_vec()) };
        if anonymous.enabled && anonymous.conditions.is_empty() {
            return None;
        }
        // A joining machine has only a token, and must read this path before it can safely send it.
        let paths = anonymous.conditions.iter().map(|condition| condition.path.as_str());
        Some(paths.chain([AUTHORITY_PATH]).collect())
    }

    /// Fetches the issuers' keys, and reloads the file when it changes.
    fn keep(&self, issuers: Arc<OidcAuthenticator>, shutdown: &Shutdown) {
        let this = self.clone();
        supervise("authentication configuration", shutdown, move || {
            let this = this.clone();
            let issuers = issuers.clone();
            async move { this.follow(&issuers).await }
        });
    }

    async fn follow(&self, issuers: &OidcAuthenticator) -> std::io::Result<()> {
        if let Err(why) = issuers.reach().await {
            tracing::warn!(
                why = why.to_string(),
                "cannot reach every token issuer; retrying when one of its tokens is used"
            );
        }
        let Some((path, first)) = &self.file else { return std::future::pending().await };
        let mut seen = first.clone();
        let watcher = PathWatcher::new([path])?;
        loop {
            if self.reload(issuers, path, &mut seen).await {
                watcher.changed().await?;
            } else {
                let _ = tokio::time::timeout(REPLACE_LIMIT, watcher.changed()).await;
            }
        }
    }

    /// Returns false if the same file is worth another attempt.
    async fn reload(&self, issuers: &OidcAuthenticator, path: &Path, seen: &mut Vec<u8>) -> bool {
        const NOT_IN_USE: ProblemKind = ProblemKind::standing(
            "AuthenticationConfigInvalid",
            "Correct that file. The server reads it again by itself; a restart before that would fail.",
        );
        let file = path.display();
        let bytes = match read(path) {
            Ok(bytes) if bytes == *seen => return true,
            Ok(bytes) => bytes,
            Err(error) => {
                tracing::error!(%file, error = format!("{error:#}"), "failed to read authentication config file");
                return false;
            }
        };
        let next =
            AuthenticationConfiguration::read(&bytes).and_then(|next| self.configuration.successor(next, &self.own));
        match next {
            Err(error) => {
                tracing::error!(%file, error = error.to_string(), "invalid authentication config; keeping the previous one");
                NOT_IN_USE.note("", format_args!("it does not use the present text of {file}: {error}"));
            }
            Ok(next) => {
                NOT_IN_USE.end("");
                if let Err(error) = issuers.replace(&next, REPLACE_LIMIT).await {
                    tracing::error!(%file, error = error.to_string(), "failed to update authentication config; keeping the previous one");
                    return false;
                }
                tracing::info!(%file, "reloaded authentication config");
            }
        }
        *seen = bytes;
        true
    }
}

fn read(path: &Path) -> anyhow::Result<Vec<u8>> {
    if std::fs::metadata(path)?.len() > SIZE_MAX {
        bail!("larger than {SIZE_MAX} bytes; is this the right file?");
    }
    Ok(std::fs::read(path)?)
}

/// Converts the flags for a single issuer to a configuration and its signature algorithms.
fn of_flags(flags: &OidcOptions) -> anyhow::Result<(AuthenticationConfiguration, Vec<SignatureAlgorithm>)> {
    if *flags == OidcOptions::default() {
        return Ok((AuthenticationConfiguration::default(), Vec::new()));
    }
    let (Some(url), Some(client)) = (&flags.oidc_issuer_url, &flags.oidc_client_id) else {
        bail!("oidc-issuer-url and oidc-client-id must be specified together when any oidc-* flags are set");
    };
    let authorities = match &flags.oidc_ca_file {
        Some(file) => {
            let bytes = std::fs::read(file).with_context(|| format!("--oidc-ca-file {}", file.display()))?;
            apimachinery::text::decode(&bytes).into_owned()
        }
        None => String::new(),
    };
    let name = flags.oidc_username_claim.as_deref().unwrap_or("sub");
    let prefix = match flags.oidc_username_prefix.as_deref().unwrap_or_default() {
        "-" => String::new(),
        "" if name != "email" => format!("{url}#"),
        prefix => prefix.to_owned(),
    };
    let mapped = |claim: &str, prefix: String| ClaimOrExpression {
        claim: claim.to_owned(),
        prefix: Some(prefix),
        ..ClaimOrExpression::default()
    };
    let groups = flags.oidc_groups_claim.as_ref();
    let rule = |(claim, value): &(String, String)| ClaimValidationRule {
        claim: claim.clone(),
        required_value: value.clone(),
        ..ClaimValidationRule::default()
    };
    let authenticator = JwtAuthenticator {
        issuer: IssuerConfig {
            url: url.clone(),
            audiences: vec![client.clone()],
            certificate_authority: authorities,
            ..IssuerConfig::default()
        },
        claim_mappings: ClaimMappings {
            username: mapped(name, prefix),
            groups: groups.map_or_else(ClaimOrExpression::default, |claim| {
                mapped(claim, flags.oidc_groups_prefix.clone().unwrap_or_default())
            }),
            ..ClaimMappings::default()
        },
        claim_validation_rules: flags.oidc_required_claim.iter().map(rule).collect(),
        ..JwtAuthenticator::default()
    };
    let algorithm = |name: &String| {
        SignatureAlgorithm::named(name).ok_or_else(|| anyhow!("oidc: unsupported signing alg: {name:?}"))
    };
    let algorithms: Vec<SignatureAlgorithm> =
        flags.oidc_signing_algs.iter().map(algorithm).collect::<Result<_, _>>()?;
    let algorithms = if algorithms.is_empty() { vec![SignatureAlgorithm::Rs256] } else { algorithms };
    Ok((AuthenticationConfiguration { jwt: vec![authenticator], anonymous: None }, algorithms))
}

#[cfg(test)]
mod tests {
    use clap::Parser as _;
    use config::{Cli, Command};

    use super::*;

    const OWN: &str = "https://kubernetes.default.svc.cluster.local";
    const ISSUER: [&str; 2] = ["--oidc-issuer-url=https://i", "--oidc-client-id=k"];

    fn options(flags: &[&str]) -> AuthenticationOptions {
        let cli = Cli::try_parse_from([&["coracle", "server"], flags].concat()).expect("the flags parse");
        let Command::Server(options) = cli.command else { panic!("not a server") };
        options.authentication
    }

    #[test]
    fn flags_are_equivalent_to_a_file() {
        let of = |more: &[&str]| of_flags(&options(&[&ISSUER, more].concat()).oidc).expect("good flags");
        let file = |username: &str, more: &str| {
            let text = format!(
                "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\njwt: [{{issuer: {{url: 'https://i', \
                 audiences: [k]}}, claimMappings: {{username: {username}{more}]"
            );
            AuthenticationConfiguration::read(text.as_bytes()).expect("a good file")
        };
        let name = "{claim: sub, prefix: 'https://i#'}";
        let rules = "}, claimValidationRules: [{claim: hd, requiredValue: a=b}]}";
        for (flags, expected) in [
            (&[] as &[&str], file(name, "}}")),
            (&["--oidc-username-prefix=-"], file("{claim: sub, prefix: ''}", "}}")),
            (&["--oidc-username-prefix=x:"], file("{claim: sub, prefix: 'x:'}", "}}")),
            (&["--oidc-username-claim=email"], file("{claim: email, prefix: ''}", "}}")),
            (&["--oidc-groups-claim=g"], file(name, ", groups: {claim: g, prefix: ''}}}")),
            (&["--oidc-groups-claim=g", "--oidc-groups-prefix=p"], file(name, ", groups: {claim: g, prefix: p}}}")),
            (&["--oidc-required-claim=hd=a=b"], file(name, rules)),
        ] {
            assert_eq!(of(flags), (expected, vec![SignatureAlgorithm::Rs256]), "{flags:?}");
        }
        assert_eq!(of(&["--oidc-signing-algs=ES256,RS512"]).1, [SignatureAlgorithm::Es256, SignatureAlgorithm::Rs512]);
    }

    #[test]
    fn invalid_configurations_are_explained() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("a.yaml");
        std::fs::write(&file, "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\njwt: [{}]")
            .expect("written");
        let file = format!("--authentication-config={}", file.display());
        let own = format!("--oidc-issuer-url={OWN}");
        let cases: &[(&[&str], &str)] = &[
            (&["--authentication-config=/nonexistent"], "--authentication-config /nonexistent: No such file"),
            (&[&file], "a.yaml: invalid authentication configuration: [jwt[0].issuer.url: Required value, "),
            (&[&file, ISSUER[0]], "authentication-config file and oidc-* flags are mutually exclusive"),
            (
                &ISSUER[..1],
                "oidc-issuer-url and oidc-client-id must be specified together when any oidc-* flags are set",
            ),
            (&["--oidc-groups-claim=g"], "oidc-issuer-url and oidc-client-id must be specified together"),
            (&[&own, ISSUER[1]], "URL must not overlap with disallowed issuers"),
            (&[ISSUER[0], ISSUER[1], "--oidc-signing-algs=HS256"], "oidc: unsupported signing alg: \"HS256\""),
            (&[ISSUER[0], ISSUER[1], "--oidc-ca-file=/nonexistent"], "--oidc-ca-file /nonexistent: No such file"),
        ];
        for (flags, expected) in cases {
            let error = AuthenticationSetup::read(&options(flags), &[OWN.to_owned()]).err().expect("refused");
            let text = format!("{error:#}");
            assert!(text.contains(expected), "{flags:?}: {text}");
        }
        assert!(AuthenticationSetup::read(&options(&[]), &[OWN.to_owned()]).is_ok());
    }

    #[test]
    fn the_configuration_lists_anonymous_paths() {
        let paths = |anonymous: &str| {
            let text = format!(
                "apiVersion: apiserver.config.k8s.io/v1\nkind: AuthenticationConfiguration\nanonymous: {anonymous}"
            );
            let configuration = AuthenticationConfiguration::read(text.as_bytes()).expect("a good file");
            let configuration = ValidatedConfig::new(configuration, &[]).expect("a good configuration");
            let read = AuthenticationSetup {
                configuration,
                algorithms: Vec::new(),
                file: None,
                own: Vec::new(),
                webhook: None,
            };
            read.anonymous_paths().map(|paths| paths.join(" "))
        };
        assert_eq!(paths("null").as_deref(), Some("/livez /readyz /healthz /version /cacerts"));
        assert_eq!(paths("{enabled: true}"), None);
        assert_eq!(paths("{enabled: false}").as_deref(), Some("/cacerts"));
        assert_eq!(paths("{enabled: true, conditions: [{path: /a}]}").as_deref(), Some("/a /cacerts"));
    }
}
