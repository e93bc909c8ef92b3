//! What a home lab installs, and the clients that it keeps running.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::Bytes;
use e2e::http::{Connection, Target};
use futures::future::try_join_all;
use http_body_util::BodyExt as _;
use hyper::Method;
use rand::distr::{Alphanumeric, SampleString as _};
use serde_json::{Value, json};
use tokio::task::JoinSet;
use tokio::time::sleep;

use super::RELEASES;
use super::machine::Machine;
use crate::corpus::Corpus;
use crate::load::until;
use crate::mix::{self, DEFINITIONS, JSON, METADATA, PROTOBUF, SECRETS};

const PODS: usize = 40;
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/default/leases";
const HOLDERS: usize = 10;
const RENEWAL: Duration = Duration::from_secs(2);
const SCRAPE: Duration = Duration::from_secs(15);
const KUBELET_PATHS: [&str; 5] =
    ["/metrics", "/metrics/cadvisor", "/metrics/resource", "/metrics/probes", "/stats/summary"];
/// Each operator watches all of these, in its encoding.
const WATCHED: [&str; 8] =
    [mix::PODS, SECRETS, mix::SERVICES, mix::MAPS, mix::WORKLOADS, mix::INGRESSES, mix::SLICES, DEFINITIONS];
const OPERATORS: [&str; 5] = [JSON, JSON, PROTOBUF, PROTOBUF, METADATA];
const OPENAPI_V2: &str = "application/com.github.proto-openapi.spec.v2@v1.0+protobuf";

pub async fn install(target: &Target, corpus: &Corpus) -> anyhow::Result<()> {
    let accepted = corpus.apply(target).await?;
    eprintln!("    {} has accepted {accepted} of {} objects", target.name, corpus.objects());
    add_releases(target, 0..RELEASES).await?;

    let mut connection = target.connect().await?;
    let job = json!({"restartPolicy": "Never", "containers": [{"name": "job", "image": "coracle.invalid/busybox:test", "command": ["echo", "done"]}]});
    let schedule = json!({"schedule": "* * * * *", "jobTemplate": {"spec": {"template": {"spec": job}}}});
    let mut objects = vec![("/apis/batch/v1", "cronjobs", json!({"metadata": {"name": "minutely"}, "spec": schedule}))];
    objects.extend((0..PODS).flat_map(application));
    add_leases(target).await?;
    for (root, plural, object) in objects {
        connection.call(Method::POST, &format!("{root}/namespaces/default/{plural}"), object.to_string()).await?;
    }

    let all_are_ready = async || {
        sleep(Duration::from_secs(1)).await;
        let list = connection.call(Method::GET, "/apis/apps/v1/namespaces/default/deployments", "").await?;
        let list: Value = serde_json::from_slice(&list)?;
        Ok(list["items"].as_array().into_iter().flatten().filter(|it| it["status"]["readyReplicas"] == 1).count()
            == PODS)
    };
    until(Duration::from_mins(10), all_are_ready).await.context("the pods do not become ready")
}

async fn add_leases(target: &Target) -> anyhow::Result<()> {
    let mut connection = target.connect().await?;
    for number in 0..HOLDERS {
        let lease = json!({"metadata": {"name": format!("operator-{number}")}});
        connection.call(Method::POST, LEASES, lease.to_string()).await?;
    }
    Ok(())
}

/// The kinds of probes have the shares that public charts have.
fn application(number: usize) -> [(&'static str, &'static str, Value); 4] {
    let name = format!("application-{number}");
    let (metadata, labels) = (json!({"name": name}), json!({"app": name}));
    let probe = match number {
        ..29 => json!({"httpGet": {"port": 8080}}),
        29..34 => json!({"tcpSocket": {"port": 8080}}),
        _ => json!({"exec": {"command": ["/bin/true"]}}),
    };
    let pod = json!({
        "containers": [{"name": "web", "image": "coracle.invalid/web:v1", "livenessProbe": probe, "readinessProbe": probe,
            "volumeMounts": [{"name": "settings", "mountPath": "/etc/application"}]}],
        "volumes": [{"name": "settings", "configMap": {"name": name}}],
    });
    let deployment =
        json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
    let path =
        json!({"path": "/", "pathType": "Prefix", "backend": {"service": {"name": name, "port": {"number": 8080}}}});
    let rules = json!([{"host": format!("{name}.example"), "http": {"paths": [path]}}]);
    [
        (
            "/api/v1",
            "configmaps",
            json!({"metadata": metadata, "data": {"settings.ini": "level = info\n".repeat(100)}}),
        ),
        ("/apis/apps/v1", "deployments", json!({"metadata": metadata, "spec": deployment})),
        ("/api/v1", "services", json!({"metadata": metadata, "spec": {"selector": labels, "ports": [{"port": 8080}]}})),
        ("/apis/networking.k8s.io/v1", "ingresses", json!({"metadata": metadata, "spec": {"rules": rules}})),
    ]
}

/// Secrets of 200 kB, as Helm writes them.
pub async fn add_releases(target: &Target, numbers: Range<usize>) -> anyhow::Result<()> {
    let mut connection = target.connect().await?;
    for number in numbers {
        let release = Alphanumeric.sample_string(&mut rand::rng(), 200_000 / 3 * 4);
        let secret = json!({"metadata": {"name": format!("release-{number}")}, "data": {"release": release}});
        connection.call(Method::POST, "/api/v1/namespaces/default/secrets", secret.to_string()).await?;
    }
    Ok(())
}

/// Returns when the new kind is served.
pub async fn add_definition(target: &Target, number: usize) -> anyhow::Result<()> {
    let version =
        json!({"name": "v1", "served": true, "storage": true, "schema": {"openAPIV3Schema": {"type": "object"}}});
    let names = json!({"kind": format!("A{number}"), "plural": format!("a{number}s")});
    let spec = json!({"group": "x.example", "scope": "Cluster", "names": names, "versions": [version]});
    let definition = json!({"metadata": {"name": format!("a{number}s.x.example")}, "spec": spec});

    let mut connection = target.connect().await?;
    connection.call(Method::POST, DEFINITIONS, definition.to_string()).await?;
    let path = format!("/apis/x.example/v1/a{number}s");
    until(Duration::from_mins(1), async || Ok(connection.exchange(Method::GET, &path, "").await?.0.is_success())).await
}

/// Asks on a new connection, and drops the answer.
pub async fn read(target: &Target, path: &str, accept: &str) -> anyhow::Result<()> {
    read_on(&mut target.connect().await?, path, accept).await
}

async fn read_on(connection: &mut Connection, path: &str, accept: &str) -> anyhow::Result<()> {
    let headers = [("accept", accept), ("accept-encoding", "gzip")];
    let mut answer = connection.send_with(Method::GET, path, &headers, Bytes::new()).await?;
    ensure!(answer.status().is_success(), "{path}: {}", answer.status());
    while answer.body_mut().frame().await.transpose()?.is_some() {}
    Ok(())
}

/// After a new CRD, five more operators list their kinds while Helm asks for OpenAPI.
pub async fn start_operators_and_helm(target: &Target) -> anyhow::Result<()> {
    add_definition(target, 0).await?;
    let as_list = |accept: &str| accept.replace("PartialObjectMetadata", "PartialObjectMetadataList");
    let lists = OPERATORS.iter().flat_map(|accept| WATCHED.map(|path| (path, format!("{},{JSON}", as_list(accept)))));
    let requests = lists.chain([("/openapi/v2", OPENAPI_V2.to_owned())]);
    try_join_all(requests.map(|(path, accept)| async move { read(target, path, &accept).await })).await.map(drop)
}

/// Half of them list and half watch. They begin within five seconds, and read nothing for another five.
pub async fn start_slow_readers(target: &Target) -> anyhow::Result<()> {
    let mut answers = Vec::new();
    for number in 0..50 {
        let path = format!("{SECRETS}{}", if number % 2 == 0 { "" } else { "?watch=true" });
        let headers = [("accept", [JSON, PROTOBUF][number / 2 % 2])];
        let answer = target.connect().await?.send_with(Method::GET, &path, &headers, Bytes::new()).await?;
        ensure!(answer.status().is_success(), "{path}: {}", answer.status());
        answers.push(answer);
        sleep(Duration::from_millis(100)).await;
    }
    sleep(Duration::from_secs(5)).await;
    Ok(())
}

/// Operators with their Leases, and a Prometheus. They run outside of the machine, and connect again after a failure.
pub struct Clients {
    _tasks: JoinSet<()>,
    first_failure: Arc<std::sync::OnceLock<String>>,
    longest_renewal_micros: Arc<AtomicU64>,
}

impl Clients {
    pub fn start(machine: &Machine) -> Self {
        let kubelet = machine.target.at(&format!("{}:10250", machine.host.address));
        let scrapes = KUBELET_PATHS.map(|path| Client::Scraper(kubelet.clone(), path));
        let others =
            OPERATORS.map(Client::Operator).into_iter().chain([Client::Scraper(machine.target.clone(), "/metrics")]);
        let others = scrapes.into_iter().chain(others);
        let (first_failure, longest_renewal_micros) = (Arc::<std::sync::OnceLock<_>>::default(), Arc::default());
        let holders = (0..HOLDERS).map(|number| Client::Holder(number, Arc::clone(&longest_renewal_micros)));

        let mut tasks = JoinSet::new();
        for client in holders.chain(others) {
            let (target, first_failure) = (machine.target.clone(), first_failure.clone());
            tasks.spawn(async move {
                loop {
                    sleep(RENEWAL.mul_f64(rand::random())).await;
                    if let Err(error) = client.run(&target).await {
                        first_failure.get_or_init(|| format!("{error:#}"));
                    }
                }
            });
        }
        Self { _tasks: tasks, first_failure, longest_renewal_micros }
    }

    /// A client that fails would make its machine look light.
    pub fn check(&self) -> anyhow::Result<()> {
        self.first_failure.get().map_or(Ok(()), |failure| anyhow::bail!("a client has failed: {failure}"))
    }

    pub fn take_longest_renewal(&self) -> Duration {
        Duration::from_micros(self.longest_renewal_micros.swap(0, Ordering::Relaxed))
    }
}

enum Client {
    Operator(&'static str),
    Holder(usize, Arc<AtomicU64>),
    Scraper(Target, &'static str),
}

impl Client {
    async fn run(&self, target: &Target) -> anyhow::Result<()> {
        match self {
            Self::Operator(accept) => {
                let watches =
                    WATCHED.map(|path| (path, if path == DEFINITIONS && *accept == PROTOBUF { JSON } else { *accept }));
                mix::operate(target.clone(), &watches).await
            }
            Self::Holder(number, longest) => renew(target, *number, longest).await,
            Self::Scraper(target, path) => {
                let mut connection = target.connect().await?;
                sleep(SCRAPE.mul_f64(rand::random())).await;
                loop {
                    read_on(&mut connection, path, "*/*").await?;
                    sleep(SCRAPE).await;
                }
            }
        }
    }
}

async fn renew(target: &Target, number: usize, longest_micros: &AtomicU64) -> anyhow::Result<()> {
    let path = format!("{LEASES}/operator-{number}");
    let mut connection = target.connect().await?;
    let mut stored = connection.call(Method::GET, &path, "").await?;
    loop {
        let mut lease: Value = serde_json::from_slice(&stored)?;
        let now = format!("{:.6}", k8s_openapi::jiff::Timestamp::now());
        lease["spec"] =
            json!({"holderIdentity": format!("operator-{number}"), "leaseDurationSeconds": 15, "renewTime": now});

        let begun = Instant::now();
        stored = connection.call(Method::PUT, &path, lease.to_string()).await?;
        longest_micros.fetch_max(u64::try_from(begun.elapsed().as_micros())?, Ordering::Relaxed);
        sleep(RENEWAL).await;
    }
}
