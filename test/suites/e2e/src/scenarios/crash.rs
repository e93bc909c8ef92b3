//! Repeated `kill -9` under load: no acknowledged write is lost, revisions only grow, containers keep running.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::{FutureExt as _, StreamExt as _};
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ListParams, ObjectMeta, PostParams};
use testkit::Wait;
use tokio::sync::{oneshot, watch};

use super::in_namespace;
use crate::cluster::Cluster;
use crate::kube_clients::kube_client;

/// Variable with another number of kills than [`ROUNDS`].
pub const KILLS: &str = "CORACLE_KILLS";
const ROUNDS: usize = 20;
/// The least and the greatest number of acknowledged creates before a kill.
const CREATES_MIN: usize = 20;
const CREATES_MAX: usize = 1000;
/// So many are under way at each kill.
const AT_ONCE: usize = 1000;

/// Name and resourceVersion of every acknowledged create.
type Acknowledged = watch::Sender<BTreeMap<String, u64>>;

pub fn repeated_kills(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "crash", |cluster| {
        let k = cluster.kubectl.clone();
        k.run("-n crash run steady --image=coracle.invalid/busybox:test --command -- sleep 36000")?;
        k.run("-n crash wait --for=condition=Ready pod/steady")?;
        let identity = "-n crash get pod steady -o 'jsonpath={.status.containerStatuses[0].containerID} {.status.containerStatuses[0].restartCount}'";
        let before = k.run(identity)?;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        let acknowledged = Acknowledged::default();
        let mut newest = 0;
        let rounds = std::env::var(KILLS).map_or(Ok(ROUNDS), |kills| kills.parse()).context(KILLS)?;
        let count = || acknowledged.borrow().len();
        for round in 0..rounds {
            // A number of creates marks the moment, so that it falls into the load of a fast server and of a slow one.
            let moment = count() + CREATES_MIN + (round * 397) % (CREATES_MAX - CREATES_MIN);
            let (killed, has_ended) = oneshot::channel::<()>();
            let load = runtime.spawn(create_many(cluster.kubeconfig.clone(), round, acknowledged.clone(), has_ended));
            Wait::on_channel(&acknowledged.subscribe()).until_blocking(|| {
                ensure!(count() >= moment, "{} of {moment} creates have succeeded", count());
                Ok(())
            })?;
            cluster.kill()?;
            drop(killed);
            runtime.block_on(load)?.context("the load could not start")?;
            cluster.launch(&[])?;
            cluster.wait_api()?;
            newest = runtime
                .block_on(check(cluster.kubeconfig.clone(), &acknowledged, newest))
                .context(format!("round {round}"))?;
        }
        cluster.wait_ready()?;
        println!("     {} acknowledged creates, all there; newest revision {newest}", count());
        k.until(identity, |now| now == before)?;
        Ok(())
    })
}

/// Creates objects until the server has ended.
async fn create_many(
    kubeconfig: std::path::PathBuf,
    round: usize,
    acknowledged: Acknowledged,
    has_ended: oneshot::Receiver<()>,
) -> anyhow::Result<()> {
    let api: Api<ConfigMap> = Api::namespaced(kube_client(&kubeconfig).await?, "crash");
    let creates = (0..).map(|i: u32| {
        let api = api.clone();
        let acknowledged = acknowledged.clone();
        async move {
            let name = format!("r{round:02}-{i:04}");
            let map = ConfigMap {
                metadata: ObjectMeta { name: Some(name.clone()), ..ObjectMeta::default() },
                data: Some([("payload".to_owned(), "x".repeat(200))].into()),
                ..ConfigMap::default()
            };
            // Calls fail after the kill, as expected.
            if let Ok(created) = api.create(&PostParams::default(), &map).await {
                let version = created.metadata.resource_version.and_then(|v| v.parse().ok()).unwrap_or_default();
                acknowledged.send_modify(|all| _ = all.insert(name, version));
            }
        }
    });
    let has_ended = has_ended.shared();
    let load = futures::stream::iter(creates).take_until(has_ended.clone()).buffer_unordered(AT_ONCE).count();
    // Answers may still be on their way. Calls that hang on the killed server were not acknowledged.
    let patience = has_ended.then(|_| tokio::time::sleep(Duration::from_secs(10)));
    tokio::select! {
        _ = load => {}
        () = patience => {}
    }
    Ok(())
}

/// Checks that every acknowledged object exists with its revision. Returns the store's newest revision.
async fn check(kubeconfig: std::path::PathBuf, acknowledged: &Acknowledged, newest: u64) -> anyhow::Result<u64> {
    let api: Api<ConfigMap> = Api::namespaced(kube_client(&kubeconfig).await?, "crash");
    let list = api.list(&ListParams::default()).await?;
    let revision: u64 = list.metadata.resource_version.context("a list has a revision")?.parse()?;
    ensure!(revision >= newest, "the revision went back from {newest} to {revision}");
    let found: BTreeSet<(String, u64)> = list
        .items
        .into_iter()
        .filter_map(|m| Some((m.metadata.name?, m.metadata.resource_version?.parse().ok()?)))
        .collect();
    let acknowledged = acknowledged.borrow();
    let lost: Vec<_> = acknowledged.iter().filter(|(n, v)| !found.contains(&((*n).clone(), **v))).take(5).collect();
    ensure!(lost.is_empty(), "acknowledged but lost: {lost:?}");
    Ok(revision)
}
