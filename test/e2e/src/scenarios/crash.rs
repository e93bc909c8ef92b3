//! Repeated `kill -9` under load: no acknowledged write is lost, revisions only grow, containers keep running.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ListParams, ObjectMeta, PostParams};

use super::in_namespace;
use crate::cluster::Cluster;
use crate::kube_clients::kube_client;
use crate::kubectl::eventually;

/// Variable with another number of kills than [`ROUNDS`].
const KILLS: &str = "CORACLE_KILLS";
const ROUNDS: usize = 20;
/// The least number of acknowledged creates for each planned kill.
const CREATES_MIN: usize = 20;
const CREATES: usize = 1000;
const AT_ONCE: usize = CREATES;

/// Name and resourceVersion of every acknowledged create.
type Acknowledged = Arc<Mutex<BTreeMap<String, u64>>>;

pub fn repeated_kills(cluster: &mut Cluster) -> anyhow::Result<()> {
    in_namespace(cluster, "crash", |cluster| {
        let k = cluster.kubectl.clone();
        k.run("-n crash run steady --image=coracle.invalid/busybox:test --command -- sleep 36000")?;
        k.run("-n crash wait --for=condition=Ready pod/steady --timeout=60s")?;
        let identity = "-n crash get pod steady -o 'jsonpath={.status.containerStatuses[0].containerID} {.status.containerStatuses[0].restartCount}'";
        let before = k.run(identity)?;
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;
        let acknowledged = Acknowledged::default();
        let mut newest = 0;
        let rounds = std::env::var(KILLS).map_or(Ok(ROUNDS), |kills| kills.parse()).context(KILLS)?;
        let count = || acknowledged.lock().unwrap_or_else(PoisonError::into_inner).len();
        // A slow machine needs more rounds to prove as much. Each adds at least one create.
        for round in (0..).take_while(|round| *round < rounds || count() <= rounds * CREATES_MIN) {
            // Varies between early and late in the load, to hit different moments.
            let moment = Duration::from_millis(20 + (round as u64 * 397) % 1500);
            let earlier = count();
            let load = runtime.spawn(create_many(cluster.kubeconfig.clone(), round, acknowledged.clone()));
            // On a busy machine, the first answer may come later than any of the moments.
            eventually(Duration::from_secs(30), || (count() > earlier).then_some(()).context("no create succeeds"))?;
            std::thread::sleep(moment);
            cluster.kill()?;
            runtime.block_on(load)?.context("the load could not start")?;
            cluster.launch(&[])?;
            cluster.wait_api()?;
            newest = runtime
                .block_on(check(cluster.kubeconfig.clone(), &acknowledged, newest))
                .context(format!("round {round}"))?;
        }
        cluster.wait_ready()?;
        println!("     {} acknowledged creates, all there; newest revision {newest}", count());
        k.until(Duration::from_secs(30), identity, |now| now == before)?;
        Ok(())
    })
}

async fn create_many(kubeconfig: std::path::PathBuf, round: usize, acknowledged: Acknowledged) -> anyhow::Result<()> {
    let api: Api<ConfigMap> = Api::namespaced(kube_client(&kubeconfig).await?, "crash");
    let creates = (0..CREATES).map(|i| {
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
                acknowledged.lock().unwrap_or_else(PoisonError::into_inner).insert(name, version);
            }
        }
    });
    let load = futures::stream::iter(creates).buffer_unordered(AT_ONCE).collect::<Vec<()>>();
    // Calls that hang on the killed server were not acknowledged, so do not wait for them.
    let _ = tokio::time::timeout(Duration::from_secs(10), load).await;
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
    let acknowledged = acknowledged.lock().unwrap_or_else(PoisonError::into_inner);
    let lost: Vec<_> = acknowledged.iter().filter(|(n, v)| !found.contains(&((*n).clone(), **v))).take(5).collect();
    ensure!(lost.is_empty(), "acknowledged but lost: {lost:?}");
    Ok(revision)
}
