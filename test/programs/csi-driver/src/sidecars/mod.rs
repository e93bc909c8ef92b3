//! Replacements for Kubernetes' sidecars. [`provisioner`], [`attacher`] and [`resizer`] use the same objects,
//! annotations, finalizers and conditions as `external-provisioner`, `external-attacher` and `external-resizer`, so the
//! cluster sees no difference. Each checks all its objects after any change.

mod attacher;
mod provisioner;
mod resizer;

use std::fmt::Debug;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use csi::v1::controller_client::ControllerClient;
use csi::v1::volume_capability::access_mode::Mode;
use csi::v1::volume_capability::{AccessMode, AccessType, BlockVolume, MountVolume};
use csi::{Error, v1};
use futures::stream::{BoxStream, select_all};
use futures::{FutureExt as _, StreamExt as _};
use k8s_openapi::api::core::v1::{PersistentVolume, PersistentVolumeClaim};
use k8s_openapi::api::storage::v1::{StorageClass, VolumeAttachment};
use kube::config::{KubeConfigOptions, Kubeconfig};
use kube::runtime::utils::Backoff;
use kube::runtime::{WatchStreamExt as _, watcher};
use kube::{Api, Client, Resource};
use serde::de::DeserializeOwned;
use tonic::transport::Channel;

const CALL_TIMEOUT: Duration = Duration::from_secs(60);
/// Delay after a failure.
const RETRY: Duration = Duration::from_millis(200);

/// A driver and its cluster.
#[derive(Clone)]
struct Sidecar {
    name: String,
    client: Client,
    driver: ControllerClient<Channel>,
}

pub async fn run(name: &str, endpoint: &Path, kubeconfig: &Path) -> anyhow::Result<()> {
    pki::tls::install_provider();
    let config = Kubeconfig::read_from(kubeconfig)?;
    let config = kube::Config::from_custom_kubeconfig(config, &KubeConfigOptions::default()).await?;
    let client = Client::try_from(config).context("the cluster's client")?;
    let driver = ControllerClient::new(csi::connect(endpoint));
    let sidecar = Sidecar { name: name.to_owned(), client, driver };
    tokio::join!(
        sidecar.follow("provisioner", provisioner::look),
        sidecar.follow("attacher", attacher::look),
        sidecar.follow("resizer", resizer::look),
    );
    Ok(())
}

/// Servers restart during tests.
struct Soon;

impl Iterator for Soon {
    type Item = Duration;

    fn next(&mut self) -> Option<Duration> {
        Some(RETRY)
    }
}

impl Backoff for Soon {
    fn reset(&mut self) {}
}

impl Sidecar {
    fn changes<K>(&self) -> BoxStream<'static, ()>
    where
        K: Resource<DynamicType = ()> + Clone + DeserializeOwned + Debug + Send + 'static,
    {
        let all: Api<K> = Api::all(self.client.clone());
        watcher(all, watcher::Config::default()).backoff(Soon).map(drop).boxed()
    }

    /// Calls `look` after each change, and again after a failure.
    async fn follow(&self, what: &str, look: impl AsyncFn(&Self) -> anyhow::Result<()>) {
        let mut changes = select_all([
            self.changes::<PersistentVolumeClaim>(),
            self.changes::<PersistentVolume>(),
            self.changes::<StorageClass>(),
            self.changes::<VolumeAttachment>(),
        ]);
        while changes.next().await.is_some() {
            // Combine all pending events into one call.
            while changes.next().now_or_never().flatten().is_some() {}
            while let Err(error) = look(self).await {
                eprintln!("{what}: {error:#}");
                tokio::time::sleep(RETRY).await;
            }
        }
    }

    async fn call<T, A>(
        &self,
        call: impl AsyncFnOnce(ControllerClient<Channel>) -> Result<tonic::Response<A>, tonic::Status>,
        then: impl FnOnce(A) -> T,
    ) -> Result<T, Error> {
        csi::call(CALL_TIMEOUT, call(self.driver.clone())).await.map(then)
    }
}

/// Handles every object and returns the first error.
async fn each<T>(all: impl IntoIterator<Item = T>, look: impl AsyncFn(T) -> anyhow::Result<()>) -> anyhow::Result<()> {
    let mut outcome = Ok(());
    for one in all {
        let next = look(one).await;
        outcome = outcome.and(next);
    }
    outcome
}

fn capability(volume_mode: Option<&str>, modes: &[String]) -> v1::VolumeCapability {
    let access_type = match volume_mode {
        Some("Block") => AccessType::Block(BlockVolume {}),
        _ => AccessType::Mount(MountVolume::default()),
    };
    let has = |mode: &str| modes.iter().any(|one| one == mode);
    let mode = match () {
        () if has("ReadWriteMany") => Mode::MultiNodeMultiWriter,
        () if has("ReadOnlyMany") => Mode::MultiNodeReaderOnly,
        () => Mode::SingleNodeWriter,
    };
    v1::VolumeCapability { access_type: Some(access_type), access_mode: Some(AccessMode { mode: mode as i32 }) }
}
