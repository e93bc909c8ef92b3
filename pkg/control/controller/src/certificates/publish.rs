//! Publishes the API server's CA as a ClusterTrustBundle, so that pods can mount it by the name of its signer.

use std::sync::Arc;

use client::{Api, Cached as _, Store, WatchScope, WorkQueue};
use k8s_openapi::api::certificates::v1::{ClusterTrustBundle, ClusterTrustBundleSpec};
use kube::api::{ObjectMeta, PostParams};

use crate::skeleton::{
    ControllerContext, ControllerTasks, Error, SyncResult, delete_uid, each, ignore_not_found, is_already_exists,
};

pub const NAME: &str = "kube-apiserver-serving-clustertrustbundle-publisher";
const SIGNER: &str = "kubernetes.io/kube-apiserver-serving";
/// The length of the hash at the end of a bundle's name.
const HASH_DIGITS: usize = 24;

pub async fn run(context: ControllerContext, pem: String) -> Result<(), Error> {
    let bundles =
        context.informers.get::<ClusterTrustBundle>(WatchScope::all().fields(&format!("spec.signerName={SIGNER}")));
    bundles.synced().await;
    let queue = WorkQueue::new("ca_cert_publisher_cluster_trust_bundles");
    queue.add(());
    let mut tasks = ControllerTasks::new();
    tasks.feed(&bundles, {
        let queue = queue.clone();
        move |_| queue.add(())
    });
    let shared = Arc::new((context.clone(), bundles.store(), bundle(pem)));
    tasks.work_with(NAME, &queue, 1, &shared, |shared, ()| async move { sync(&shared.0, &shared.1, &shared.2).await });
    tasks.run(&context).await
}

/// The name tells bundles with different contents apart.
fn bundle(pem: String) -> ClusterTrustBundle {
    let hash = pki::fingerprint(pem.as_bytes());
    let name = format!("{}:{}", SIGNER.replace('/', ":"), &hash[..HASH_DIGITS]);
    ClusterTrustBundle {
        metadata: ObjectMeta { name: Some(name), ..ObjectMeta::default() },
        spec: ClusterTrustBundleSpec { signer_name: Some(SIGNER.to_owned()), trust_bundle: pem },
    }
}

/// Writes the wanted bundle first, so that there always is one, and then deletes the signer's others.
async fn sync(
    context: &ControllerContext,
    bundles: &Store<ClusterTrustBundle>,
    wanted: &ClusterTrustBundle,
) -> SyncResult {
    let api: Api<ClusterTrustBundle> = Api::all(context.client.clone());
    match bundles.get("", wanted.name()) {
        None => match api.create(&PostParams::default(), wanted).await {
            Err(error) if !is_already_exists(&error) => return Err(error.into()),
            _ => {}
        },
        Some(known) if known.spec != wanted.spec => {
            let changed = ClusterTrustBundle { metadata: known.metadata.clone(), spec: wanted.spec.clone() };
            api.replace(wanted.name(), &PostParams::default(), &changed).unread().await?;
        }
        Some(_) => {}
    }
    let others = bundles.list().into_iter().filter(|bundle| bundle.name() != wanted.name());
    each(others.map(|bundle| delete(&api, bundle)).collect()).await?;
    Ok(None)
}

async fn delete(api: &Api<ClusterTrustBundle>, bundle: Arc<ClusterTrustBundle>) -> Result<(), Error> {
    let uid = bundle.metadata.uid.as_deref().unwrap_or_default();
    Ok(ignore_not_found(api.delete(bundle.name(), &delete_uid(uid)).await)?)
}
