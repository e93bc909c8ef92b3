//! Brings the controllers back to the server whose own directory has the backups of volumes. No other leader can make them.

use std::sync::Arc;
use std::time::{Duration, Instant};

use component_base::Shutdown;
use component_base::backoff::Backoff;
use k8s_openapi::api::core::v1::Secret;
use storage::Storage;
use volume_api::keys;

use crate::context::ServerContext;
use crate::settings::{SettingsPeers, stored};

const LEASE: &str = "/registry/coordination.k8s.io/leases/kube-system/kube-controller-manager";
/// The requests become rare, so that a server that keeps losing the Lease does not keep the controllers from working.
const PAUSE_FIRST: Duration = Duration::from_secs(10);
const PAUSE_MAX: Duration = Duration::from_mins(10);

pub fn start(
    context: &ServerContext,
    storage: Storage,
    peers: Arc<SettingsPeers>,
    shutdown: &Shutdown,
) -> anyhow::Result<()> {
    let options = context.current_options();
    let bucket = &options.offsite.bucket;
    let has_disk = bucket.disk().is_some_and(|disk| disk.server.as_ref() == Some(&context.node_name));
    if !options.volumes.volume_backups || (bucket.etcd_s3 && !has_disk) || options.disable_controller_manager {
        return Ok(());
    }

    let identity = host::identity::saved_lease_identity(&options.common.data_dir.join("server/identity"))?;
    let server = context.node_name.clone();
    shutdown.spawn_until_triggered(async move {
        let mut pause = Backoff::new(PAUSE_FIRST, PAUSE_MAX);
        let mut asked = Instant::now();
        loop {
            let seen = storage.revision().get();
            let lease = storage.get(LEASE).map(|lease| lease.decode()).unwrap_or_default();
            let is_taken =
                lease["spec"]["holderIdentity"].as_str().is_some_and(|holder| ![&identity, ""].contains(&holder));
            if is_taken && (has_disk || is_home(&storage, &server)) {
                peers.ask_for_controllers().await;
                pause.wait().await;
                asked = Instant::now();
            } else if asked.elapsed() > PAUSE_MAX {
                pause.reset();
            }
            stored::changed(&storage, LEASE, seen).await;
        }
    });
    Ok(())
}

fn is_home(storage: &Storage, server: &str) -> bool {
    let stored = storage.get(&format!("{}{}/{}", registry::SECRET_KEYS, keys::NAMESPACE, keys::SECRET));
    let secret = stored.and_then(|stored| apimachinery::json::from_slice::<Secret>(stored.body()).ok());
    secret.is_some_and(|secret| keys::home(&secret) == Some(server))
}
