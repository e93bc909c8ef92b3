//! Finds the values and files that a server cannot run with. It changes nothing, so it can run beside a server.

use std::path::Path;
use std::sync::Arc;

use admission::{AccessDecision, AccessRequest};
use agent::start_check::{can_create_in, in_flag};
use anyhow::{Context as _, ensure};
use apimachinery::{GroupResource, UserInfo};
use component_base::Shutdown;
use config::ServerOptions;
use futures::future::BoxFuture;
use serde_json::Value;

use crate::authentication::AuthenticationSetup;
use crate::security::SecuritySetup;
use crate::{context, volume_copies};

/// The part of [`control_plane`] that reads no policy.
pub fn values(options: &ServerOptions) -> anyhow::Result<()> {
    options.network.check()?;
    agent::node_settings::check_pod_network(&options.node, &options.network)?;
    options.store.timing()?;
    volume_copies::check(options)?;
    options.offsite.open()?;
    options.encryption.secrets_encryption_key_file.as_deref().map(pki::SecretKey::read_file).transpose()?;
    Ok(())
}

/// Returns the configuration of the authentication, of which a running server can reload only a part.
pub fn control_plane(options: &ServerOptions) -> BoxFuture<'_, anyhow::Result<AuthenticationSetup>> {
    Box::pin(async move {
        values(options)?;
        let authentication = AuthenticationSetup::read(&options.authentication, &context::account_issuers(options))?;
        let authentication = authentication.with_webhook(&options.authentication).await?;
        security(options.clone()).await?;
        Ok(authentication)
    })
}

async fn security(mut options: ServerOptions) -> anyhow::Result<()> {
    // A log on standard output creates no file.
    let log = options.audit.audit_log_path.as_mut().map(|path| std::mem::replace(path, "-".into()));
    let stopped = Shutdown::new();
    stopped.trigger();
    let settings = SecuritySetup::read(&options, &stopped).await?.admission;
    if let Some(log) = log.filter(|log| log.as_os_str() != "-") {
        can_write(&log).with_context(|| in_flag("audit-log-path", &log))?;
    }

    let cluster = Arc::new(EmptyCluster);
    admission::Chain::checked(admission::ChainConfig { reader: cluster.clone(), authorizer: cluster, settings })?;
    Ok(())
}

pub(super) fn can_write(file: &Path) -> anyhow::Result<()> {
    let is_directory = file.is_dir() || file.as_os_str().as_encoded_bytes().ends_with(b"/");
    ensure!(!is_directory, "it is a directory");
    if file.exists() { Ok(rustix::fs::access(file, rustix::fs::Access::WRITE_OK)?) } else { can_create_in(file) }
}

/// Lets the admission chain be built without a store.
struct EmptyCluster;

impl admission::ObjectReader for EmptyCluster {
    fn get(&self, _: &GroupResource, _: &str, _: &str) -> Option<Arc<Value>> {
        None
    }

    fn list(&self, _: &GroupResource, _: &str) -> Vec<Arc<Value>> {
        Vec::new()
    }
}

impl admission::Authorizer for EmptyCluster {
    fn is_allowed(&self, _: &admission::PermissionCheck<'_>) -> bool {
        false
    }

    fn authorize(&self, _: &UserInfo, _: &AccessRequest) -> AccessDecision {
        AccessDecision::default()
    }
}
