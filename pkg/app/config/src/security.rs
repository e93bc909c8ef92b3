//! Flags for authorization, admission, the audit log and encryption. Names and meanings are kube-apiserver's.

use std::path::PathBuf;
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::scope::{CLUSTER, MACHINE};

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum AuthorizationMode {
    #[value(name = "Node")]
    Node,
    #[value(name = "RBAC")]
    Rbac,
    #[value(name = "Webhook")]
    Webhook,
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Authorization and admission")]
pub struct AuthorizationOptions {
    /// Authorizers in the order in which they are asked; the first that allows or denies a request decides. Node and RBAC
    /// must be among them
    #[arg(long, value_name = "LIST", value_delimiter = ',', default_value = "Node,RBAC", add = CLUSTER)]
    pub authorization_mode: Vec<AuthorizationMode>,
    /// Kubeconfig with the URL of the webhook for the mode Webhook
    #[arg(long, value_name = "FILE", add = CLUSTER.file().secret())]
    pub authorization_webhook_config_file: Option<PathBuf>,
    /// Version of the SubjectAccessReviews for that webhook
    #[arg(long, value_name = "VERSION", default_value = "v1beta1", value_parser = ["v1", "v1beta1"])]
    #[arg(add = CLUSTER)]
    pub authorization_webhook_version: String,
    /// How long an answer of that webhook is kept if it allows the request
    #[arg(long, value_name = "TIME", default_value = "5m", value_parser = parse_lifetime, add = CLUSTER)]
    pub authorization_webhook_cache_authorized_ttl: Duration,
    /// How long any other answer is kept
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_lifetime, add = CLUSTER)]
    pub authorization_webhook_cache_unauthorized_ttl: Duration,
    /// Admission plugins to run besides the default ones: AlwaysPullImages, DenyServiceExternalIPs, EventRateLimit,
    /// OwnerReferencesPermissionEnforcement
    #[arg(long, value_name = "LIST", value_delimiter = ',', add = CLUSTER.spreading())]
    pub enable_admission_plugins: Vec<String>,
    /// Admission plugins to leave out
    #[arg(long, value_name = "LIST", value_delimiter = ',', add = CLUSTER)]
    pub disable_admission_plugins: Vec<String>,
    /// AdmissionConfiguration file with settings for PodSecurity and EventRateLimit
    #[arg(long, value_name = "FILE", add = CLUSTER.file().spreading())]
    pub admission_control_config_file: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Audit log")]
pub struct AuditOptions {
    /// Audit Policy file, which says what is recorded
    #[arg(long, value_name = "FILE", add = CLUSTER.file().spreading())]
    pub audit_policy_file: Option<PathBuf>,
    /// File for the events, or - for standard output
    #[arg(long, value_name = "FILE", allow_hyphen_values = true, add = CLUSTER.spreading())]
    pub audit_log_path: Option<PathBuf>,
    /// Size in megabytes at which that file is renamed and a new one begins; 0 for no limit
    #[arg(long, value_name = "MB", default_value_t = 100, add = CLUSTER.spreading())]
    pub audit_log_maxsize: u32,
    /// Number of renamed files to keep; 0 for all
    #[arg(long, value_name = "COUNT", default_value_t = 100, add = CLUSTER.spreading())]
    pub audit_log_maxbackup: usize,
    /// Days to keep renamed files; 0 for no limit
    #[arg(long, value_name = "DAYS", default_value_t = 366, add = CLUSTER.spreading())]
    pub audit_log_maxage: u32,
    /// With blocking-strict, a request fails if its stage RequestReceived cannot be written
    #[arg(long, value_name = "MODE", default_value = "blocking", value_parser = ["blocking", "blocking-strict"])]
    #[arg(add = CLUSTER.spreading())]
    pub audit_log_mode: String,
    /// Kubeconfig with the URL of a server that gets the events in batches
    #[arg(long, value_name = "FILE", add = CLUSTER.file().secret().spreading())]
    pub audit_webhook_config_file: Option<PathBuf>,
}

#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Secrets")]
pub struct EncryptionOptions {
    /// Refuse to start unless Secrets are encrypted. New clusters encrypt them in any case
    #[arg(long, add = CLUSTER.spreading())]
    pub secrets_encryption: bool,
    /// File with the keys that encrypt Secrets, the same on every server: one `openssl rand -base64 32` on each line, the
    /// newest last. Snapshots then do not have the keys [default: a generated key in the data directory]
    #[arg(long, value_name = "FILE", add = MACHINE)]
    pub secrets_encryption_key_file: Option<PathBuf>,
}

pub(crate) fn parse_lifetime(text: &str) -> Result<Duration, String> {
    let nanos = apimachinery::duration::parse_go_duration(text).and_then(|nanos| u64::try_from(nanos).ok());
    nanos.map(Duration::from_nanos).ok_or_else(|| "not a time such as 30s or 5m".to_owned())
}
