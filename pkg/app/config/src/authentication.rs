//! Flags for authentication. Names and meanings are kube-apiserver's.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use crate::scope::CLUSTER;

#[derive(Clone, Debug, Default, Args)]
#[command(next_help_heading = "Authentication")]
pub struct AuthenticationOptions {
    /// AuthenticationConfiguration file with trusted token issuers (Dex, Keycloak, Entra, GitHub, ...) and rules for
    /// anonymous access. The server reloads it when it changes
    #[arg(long, value_name = "FILE", add = CLUSTER.file())]
    pub authentication_config: Option<PathBuf>,
    /// Kubeconfig with the URL of a webhook that reviews tokens
    #[arg(long, value_name = "FILE", add = CLUSTER.file().secret())]
    pub authentication_token_webhook_config_file: Option<PathBuf>,
    /// Version of the TokenReviews for that webhook
    #[arg(long, value_name = "VERSION", default_value = "v1beta1", value_parser = ["v1", "v1beta1"])]
    #[arg(add = CLUSTER)]
    pub authentication_token_webhook_version: String,
    /// How long its answers are kept; at least a second
    #[arg(long, value_name = "TIME", default_value = "2m", value_parser = crate::security::parse_lifetime)]
    #[arg(add = CLUSTER)]
    pub authentication_token_webhook_cache_ttl: Duration,
    /// Issuer of ServiceAccount tokens; may be repeated. The first one is in new tokens. Tokens of
    /// the others, and of the default, stay valid [default: https://kubernetes.default.svc.CLUSTER-DOMAIN]
    #[allow(rustdoc::bare_urls, reason = "this is the text of --help")]
    #[arg(long, value_name = "URL", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    #[arg(add = CLUSTER)]
    pub service_account_issuer: Vec<String>,
    /// Address of the public keys in the issuer's discovery document [default: /openid/v1/jwks of this server]
    #[arg(long, value_name = "URL", add = CLUSTER)]
    pub service_account_jwks_uri: Option<String>,
    /// Audiences for which the API server accepts tokens; new tokens get all of them [default: the issuers]
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = crate::parsers::parse_item, add = CLUSTER)]
    pub api_audiences: Vec<String>,
    #[command(flatten)]
    pub oidc: OidcOptions,
}

/// A single issuer, configured by flags instead of a file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Args)]
pub struct OidcOptions {
    /// URL of a trusted OpenID Connect issuer, https://...
    #[arg(long, value_name = "URL", add = CLUSTER)]
    pub oidc_issuer_url: Option<String>,
    /// Client ID; tokens must have it as an audience
    #[arg(long, value_name = "ID", add = CLUSTER)]
    pub oidc_client_id: Option<String>,
    /// CA certificates for the issuer's URL [default: the system's]
    #[arg(long, value_name = "FILE", add = CLUSTER.file())]
    pub oidc_ca_file: Option<PathBuf>,
    /// Claim that holds the user name [default: sub]
    #[arg(long, value_name = "CLAIM", add = CLUSTER)]
    pub oidc_username_claim: Option<String>,
    /// Prefix for user names, or - for none [default: the issuer URL and #; none for the claim email]
    #[arg(long, value_name = "TEXT", allow_hyphen_values = true, add = CLUSTER)]
    pub oidc_username_prefix: Option<String>,
    /// Claim that holds the groups
    #[arg(long, value_name = "CLAIM", add = CLUSTER)]
    pub oidc_groups_claim: Option<String>,
    /// Prefix for group names
    #[arg(long, value_name = "TEXT", add = CLUSTER)]
    pub oidc_groups_prefix: Option<String>,
    /// Claim that a token must have, CLAIM=VALUE; may be repeated
    #[arg(long, value_name = "CLAIM", value_parser = parse_claim, add = CLUSTER)]
    pub oidc_required_claim: Vec<(String, String)>,
    /// Accepted signature algorithms [default: RS256]
    #[arg(long, value_name = "LIST", value_delimiter = ',', add = CLUSTER)]
    pub oidc_signing_algs: Vec<String>,
}

fn parse_claim(text: &str) -> Result<(String, String), String> {
    let (claim, value) = text.split_once('=').ok_or("not a pair such as hd=example.com")?;
    Ok((claim.trim().to_owned(), value.trim().to_owned()))
}
