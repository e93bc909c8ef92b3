//! Hollow nodes. Each has a kubelet's certificate and connection: it registers, renews its Lease, reports its status and
//! that of its pods, and runs nothing.

use std::net::Ipv4Addr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use bytes::{Bytes, BytesMut};
use fake_kubelet::Report;
use http_body_util::BodyExt as _;
use hyper::{Method, StatusCode};
use k8s_openapi::jiff::Timestamp;
use serde_json::{Value, json};
use tokio::time::{Instant as Due, interval_at};

use e2e::http::{Connection, Target};

const LEASE_EVERY: Duration = Duration::from_secs(10);
const STATUS_EVERY: Duration = Duration::from_secs(300);
const RECONNECT_AFTER: Duration = Duration::from_secs(1);
const LEASES: &str = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
/// A real node reports up to 50 images.
const IMAGES: usize = 20;
const FIRST_POD: Ipv4Addr = Ipv4Addr::new(10, 192, 0, 1);

/// The observations of all nodes together.
#[derive(Default)]
pub struct Tally {
    /// Pods that were reported as running.
    pub running: AtomicU64,
    /// Nodes that have registered.
    pub registered: AtomicU64,
    /// Connections that broke and calls that failed.
    pub failures: AtomicU64,
    /// Addresses that pods have got.
    addresses: AtomicU32,
    recording: AtomicBool,
    latencies: std::sync::Mutex<Vec<Duration>>,
}

impl Tally {
    /// Keeps the latencies of all calls from now on.
    pub fn record(&self) {
        self.recording.store(true, Ordering::Relaxed);
    }

    pub fn add(&self, latency: Duration) {
        if self.recording.load(Ordering::Relaxed) {
            self.latencies.lock().expect("no panic under this lock").push(latency);
        }
    }

    /// Returns the latencies since `record`, sorted.
    pub fn latencies(&self) -> Vec<Duration> {
        let mut latencies = std::mem::take(&mut *self.latencies.lock().expect("no panic under this lock"));
        latencies.sort();
        latencies
    }
}

pub struct Node {
    name: String,
    number: usize,
    target: Target,
    tally: Arc<Tally>,
}

impl Node {
    /// `target` has the credentials of this node.
    pub fn new(number: usize, target: Target, tally: Arc<Tally>) -> Self {
        Self { name: name(number), number, target: target.over_http2(), tally }
    }

    /// Registers the node and keeps it alive until the task is aborted. A broken connection is counted and replaced.
    pub async fn run(self) {
        let mut registered = false;
        loop {
            if let Err(error) = self.live(&mut registered).await
                && self.tally.failures.fetch_add(1, Ordering::Relaxed) < 10
            {
                eprintln!("    {}: {error:#}", self.name);
            }
            tokio::time::sleep(RECONNECT_AFTER).await;
        }
    }

    async fn live(&self, registered: &mut bool) -> anyhow::Result<()> {
        let mut connection = self.target.connect().await?;
        self.create(&mut connection, "/api/v1/nodes", &self.object()).await?;
        let mut lease = self.first_lease(&mut connection).await?;
        let path = format!("/api/v1/pods?watch=true&fieldSelector=spec.nodeName%3D{}", self.name);
        let mut answer = connection.send(Method::GET, &path, Bytes::new()).await?;
        ensure!(answer.status().is_success(), "watch: {}", answer.status());
        if !std::mem::replace(registered, true) {
            self.tally.registered.fetch_add(1, Ordering::Relaxed);
        }
        // Spreads the nodes' calls over the whole interval.
        let offset = |every: Duration| every * (u32::try_from(self.number % 1_000).unwrap_or(0) + 1) / 1_000;
        let mut renewals = interval_at(Due::now() + offset(LEASE_EVERY), LEASE_EVERY);
        let mut reports = interval_at(Due::now() + offset(STATUS_EVERY), STATUS_EVERY);
        let mut buffer = BytesMut::new();
        loop {
            tokio::select! {
                frame = answer.body_mut().frame() => {
                    let frame = frame.context("the watch ended")??;
                    buffer.extend_from_slice(frame.data_ref().map_or(&[][..], |data| data));
                    while let Some(end) = buffer.iter().position(|byte| *byte == b'\n') {
                        self.follow(&mut connection, &buffer.split_to(end + 1)).await?;
                    }
                }
                _ = renewals.tick() => self.renew(&mut connection, &mut lease).await?,
                _ = reports.tick() => {
                    let path = format!("/api/v1/nodes/{}/status", self.name);
                    let status = json!({"status": {"conditions": conditions()}});
                    self.timed(&mut connection, Method::PATCH, &path, status.to_string()).await?;
                }
            }
        }
    }

    /// Calls the API and records the latency.
    async fn timed(
        &self,
        connection: &mut Connection,
        method: Method,
        path: &str,
        body: String,
    ) -> anyhow::Result<(StatusCode, Bytes)> {
        let begun = Instant::now();
        let (status, answer) = connection.exchange(method, path, body).await?;
        self.tally.add(begun.elapsed());
        // The object may have been deleted or created meanwhile.
        let expected = status.is_success() || status == StatusCode::NOT_FOUND || status == StatusCode::CONFLICT;
        ensure!(expected, "{path}: {status} {}", String::from_utf8_lossy(&answer));
        Ok((status, answer))
    }

    async fn create(&self, connection: &mut Connection, path: &str, object: &Value) -> anyhow::Result<StatusCode> {
        Ok(self.timed(connection, Method::POST, path, object.to_string()).await?.0)
    }

    /// Does with a pod what a kubelet with infinitely fast containers would do.
    async fn follow(&self, connection: &mut Connection, event: &[u8]) -> anyhow::Result<()> {
        let event: Value = serde_json::from_slice(event)?;
        let pod = &event["object"];
        let kind = event["type"].as_str();
        let path = fake_kubelet::path(pod);
        if !matches!(kind, Some("ADDED" | "MODIFIED")) {
            ensure!(kind == Some("DELETED"), "watch: {event}");
        } else if pod["metadata"]["deletionTimestamp"].is_string() {
            self.timed(connection, Method::DELETE, &path, fake_kubelet::removal(pod).to_string()).await?;
        } else if pod["status"]["phase"] == "Pending" {
            let status =
                running(self.number, self.tally.addresses.fetch_add(1, Ordering::Relaxed)).patch(pod).to_string();
            let (answer, _) = self.timed(connection, Method::PATCH, &format!("{path}/status"), status).await?;
            self.tally.running.fetch_add(answer.is_success().into(), Ordering::Relaxed);
        }
        Ok(())
    }

    async fn first_lease(&self, connection: &mut Connection) -> anyhow::Result<Value> {
        let spec = json!({"holderIdentity": self.name, "leaseDurationSeconds": 40, "renewTime": now()});
        self.create(connection, LEASES, &json!({"metadata": {"name": self.name}, "spec": spec})).await?;
        let lease = connection.call(Method::GET, &format!("{LEASES}/{}", self.name), "").await?;
        Ok(serde_json::from_slice(&lease)?)
    }

    async fn renew(&self, connection: &mut Connection, lease: &mut Value) -> anyhow::Result<()> {
        lease["spec"]["renewTime"] = now().into();
        let path = format!("{LEASES}/{}", self.name);
        let (status, answer) = self.timed(connection, Method::PUT, &path, lease.to_string()).await?;
        ensure!(status.is_success(), "{path}: {status}");
        *lease = serde_json::from_slice(&answer)?;
        Ok(())
    }

    fn object(&self) -> Value {
        let capacity = json!({"cpu": "32", "memory": "64Gi", "pods": "110", "ephemeral-storage": "100Gi"});
        let image = |i: usize| json!({"names": [format!("registry.example/team/application-{i:02}:v1.{i}.0")], "sizeBytes": 50_000_000 + i});
        json!({
            "apiVersion": "v1", "kind": "Node",
            "metadata": {"name": self.name, "labels": {
                "bench": "true", "kubernetes.io/hostname": self.name, "kubernetes.io/os": "linux",
                "kubernetes.io/arch": "amd64", "topology.kubernetes.io/zone": format!("zone-{}", self.number % 3),
            }},
            "status": {
                "capacity": capacity, "allocatable": capacity, "conditions": conditions(),
                "addresses": [{"type": "InternalIP", "address": address(self.number)}, {"type": "Hostname", "address": self.name}],
                "images": (0..IMAGES).map(image).collect::<Vec<_>>(),
            },
        })
    }
}

pub fn name(number: usize) -> String {
    format!("hollow-{number:05}")
}

fn address(number: usize) -> String {
    format!("10.{}.{}.{}", 128 + number / 65_536, number / 256 % 256, number % 256)
}

fn now() -> String {
    Timestamp::now().strftime("%Y-%m-%dT%H:%M:%S%.6fZ").to_string()
}

fn conditions() -> Value {
    let now = Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string();
    let condition = |kind: &str, status: &str, reason: &str| {
        json!({"type": kind, "status": status, "reason": reason, "message": format!("kubelet has reported {reason}"),
            "lastHeartbeatTime": now, "lastTransitionTime": now})
    };
    json!([
        condition("MemoryPressure", "False", "KubeletHasSufficientMemory"),
        condition("DiskPressure", "False", "KubeletHasNoDiskPressure"),
        condition("PIDPressure", "False", "KubeletHasSufficientPID"),
        condition("Ready", "True", "KubeletReady"),
    ])
}

fn running(node: usize, pod: u32) -> Report {
    let now = Some(Timestamp::now().strftime("%Y-%m-%dT%H:%M:%SZ").to_string());
    let (host_address, address) =
        (Some(address(node)), Some(Ipv4Addr::from_bits(FIRST_POD.to_bits() + pod).to_string()));
    Report { started_at: now.clone(), changed_at: now, host_address, address, ..Report::default() }
}
