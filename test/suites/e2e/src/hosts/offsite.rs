//! Backups in a real S3 server: a restore after the loss of all servers, a restore to a moment, and an export.

use std::fs;
use std::time::SystemTime;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;

use super::joining::{refused, wait_members};
use super::s3::{self, BUCKET, Outside, SECRET_KEY};
use super::scenarios::explained;
use super::together::{hosts, start, step};
use super::{Host, traffic};
use crate::host::{shell, work_dir};
use crate::kubectl::{Kubectl, eventually};

const SHOP: &str = "
apiVersion: v1
kind: Namespace
metadata: {name: shop}
---
apiVersion: v1
kind: Secret
metadata: {name: login, namespace: shop}
stringData: {password: canary}
---
apiVersion: v1
kind: ConfigMap
metadata: {name: texts, namespace: shop}
data: {'on': 'no', mode: '0644', time: '1:20', big: '1_000', lines: \" a\\r\\nb\\n\\n\"}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web, namespace: shop}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      nodeSelector: {kubernetes.io/hostname: agent-1}
      containers: [{name: main, image: 'coracle.invalid/web:v1'}]
---
apiVersion: v1
kind: Service
metadata: {name: web, namespace: shop}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]}
";

pub fn restored() -> anyhow::Result<()> {
    let (bucket, settings) = s3::start()?;
    let (key, recipient) = s3::recovery_key("recovery.key")?;
    explained(hosts(3, 1)?, |hosts| {
        hosts[0].write("etc/config.yaml", &settings)?;
        refused(&hosts[0], "server", &["needs --snapshot-recipient"])?;
        let config = format!("{settings}{recipient}log-archive: true\nlog-archive-interval: 1s\netcd-s3-timeout: 5s\n");
        hosts[..3].iter().try_for_each(|server| server.write("etc/config.yaml", &config))?;
        start(hosts, 3, "")?;
        let k = hosts[0].kubectl()?;
        k.apply(SHOP)?;
        eventually(|| traffic::ask(&hosts[3].address, 30080))?;
        let saved = step("a snapshot is uploaded", || uploaded(&hosts[0]))?;
        step("a bucket that hangs holds up no write, and is reported", || hanging(&bucket, &hosts[0], &k))?;
        step("another leader continues the archive", || change_leader(hosts))?;
        // Only the archive has the new key and this Secret.
        hosts[0].coracle("secrets-encrypt rotate-keys")?;
        k.run("-n shop create secret generic late --from-literal=a=b")?;
        let state = shop(&k)?;
        let moment = next_second();
        k.run("delete namespace shop")?;
        let from_archive = |to: &str| format!("--to={to} --recovery-key={key}");
        step("a deleted namespace returns", || {
            let yaml = eventually(|| hosts[0].coracle(&format!("snapshot export -n shop {}", from_archive(&moment))))?;
            k.feed("apply --server-side -f -", &yaml)?;
            ensure!(contents(&shop(&k)?) == contents(&state), "it differs: {yaml}");
            eventually(|| traffic::ask(&hosts[3].address, 30080))
        })?;
        let pod = traffic::ask(&hosts[3].address, 30080)?;
        k.run("create configmap last")?;
        let latest = format!("snapshot export -n default {}", from_archive("latest"));
        eventually(|| hosts[0].coracle(&latest)?.contains("name: last").then_some(()).context("it is not archived"))?;
        for server in &mut hosts[..3] {
            ensure!(!fs::read_to_string(server.log_path())?.contains(SECRET_KEY), "the log has the secret key");
            wipe(server)?;
        }
        step("a wrong key or a damaged file is refused", || refusals(&hosts[0], &saved, &key))?;
        step("the bucket brings the cluster back", || {
            restore(&mut hosts[0], &from_archive("latest"))?.run("get configmap last")?;
            k.run("-n shop wait --for=condition=Available deployment/web")?;
            ensure!(traffic::ask(&hosts[3].address, 30080)? == pod, "the pod was replaced");
            Ok(())
        })?;
        step("a stop leaves no gap", || stopped(&mut hosts[0], &latest))?;
        step("a restore to a moment has the state of then", || {
            hosts[0].terminate()?;
            let k = restore(&mut hosts[0], &from_archive(&moment))?;
            ensure!(shop(&k)? == state, "{}\ninstead of\n{state}", shop(&k)?);
            k.lacks("configmap last")
        })
    })
}

/// The objects that no controller changes, with their identities and versions before a `|`.
fn shop(k: &Kubectl) -> anyhow::Result<String> {
    let fields = "{.metadata.uid} {.metadata.resourceVersion}|{.metadata.name} {.data}";
    k.run(&format!(
        "-n shop get secrets,configmaps,services -o 'jsonpath={{range .items[*]}}{fields}{{\"\\n\"}}{{end}}'"
    ))
}

fn contents(shop: &str) -> Vec<&str> {
    shop.lines().filter_map(|line| Some(line.split_once('|')?.1)).collect()
}

/// Waits for a whole second that is clear of all earlier writes, and returns it.
pub fn next_second() -> String {
    let moment = Timestamp::from_second(Timestamp::now().as_second() + 2).unwrap_or_default();
    std::thread::sleep(SystemTime::from(moment).duration_since(SystemTime::now()).unwrap_or_default());
    moment.to_string()
}

/// Returns the name of the snapshot.
fn uploaded(server: &Host) -> anyhow::Result<String> {
    let said = server.coracle("snapshot save")?;
    let location =
        said.lines().last().and_then(|line| line.strip_suffix(" uploaded and read back")).context(said.clone())?;
    let wanted = [location, "s3://backups/one/snapshot-server-3-", "s3://backups/one/log-base-"];
    eventually(|| {
        let listed = server.coracle("snapshot ls")?;
        ensure!(wanted.iter().all(|name| listed.contains(name)), "{listed}");
        Ok(())
    })?;
    refused(server, "snapshot ls --s3-secret-key=wrong", &["SignatureDoesNotMatch"])?;
    Ok(location.rsplit('/').next().unwrap_or_default().to_owned())
}

fn hanging(bucket: &Outside, server: &Host, k: &Kubectl) -> anyhow::Result<()> {
    bucket.signal("STOP")?;
    k.run("--request-timeout=5s create configmap meanwhile")?;
    k.until("get events --field-selector reason=LogArchiveFailed -o name", |names| !names.trim().is_empty())?;
    refused(server, "status", &["the log archive fails"])?;
    bucket.signal("CONT")?;
    wait_members(server, 3)
}

fn change_leader(hosts: &mut [Host]) -> anyhow::Result<()> {
    let status = hosts[0].coracle("status")?;
    let leads = |host: &&mut Host| status.lines().any(|line| line.starts_with(&host.name) && line.contains("leader"));
    let leader = hosts.iter_mut().find(leads).context("there is no leader")?;
    leader.kill()?;
    leader.relaunch()?;
    wait_members(&hosts[0], 3)?;
    let gaps = hosts[0].kubectl()?.run("get events --field-selector reason=LogArchiveGap -o name")?;
    ensure!(gaps.trim().is_empty(), "the archive has a gap");
    Ok(())
}

/// `latest` is the command that exports the archive's newest state.
fn stopped(server: &mut Host, latest: &str) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    let is_archived = |server: &Host, name: &str| {
        ensure!(server.coracle(latest)?.contains(name), "{name} is not archived");
        Ok(())
    };
    k.run("create configmap after-the-restore")?;
    eventually(|| is_archived(server, "after-the-restore"))?;
    k.run("create configmap before-the-stop")?;
    server.terminate()?;
    is_archived(server, "before-the-stop")?;
    server.relaunch()?;
    k.create_config_map(testkit::HANG_LIMIT, "after-the-stop")?;
    eventually(|| is_archived(server, "after-the-stop"))?;
    ensure!(k.run("get --raw /metrics")?.contains("coracle_log_archive_gaps_total 0"), "the archive has a gap");
    Ok(())
}

/// Replaces the machine's disk with an empty one, and boots it.
pub fn wipe(server: &mut Host) -> anyhow::Result<()> {
    server.switch_off()?;
    for part in ["data/server", "data/snapshots", "data/agent/containerd", "data/agent/kubelet"] {
        fs::remove_dir_all(server.dir.join(part))?;
    }
    fs::remove_file(server.kubeconfig())?;
    server.boot()
}

fn refusals(host: &Host, name: &str, key: &str) -> anyhow::Result<()> {
    let (other, _) = s3::recovery_key("other.key")?;
    refused(host, &format!("snapshot restore {name}"), &["--recovery-key FILE"])?;
    refused(
        host,
        &format!("snapshot restore {name} --recovery-key={other}"),
        &["not encrypted for this recovery key"],
    )?;
    refused(
        host,
        &format!("snapshot restore --to=2999-01-01T00:00:00Z --recovery-key={key}"),
        &["that time has not come yet"],
    )?;
    let url = format!("{BUCKET}/one/{name}.age");
    let copy = work_dir().join("copy.age");
    shell(&format!("curl -sSf -o {} {url}", copy.display()))?;
    // The format is that of age's own program.
    let plain = work_dir().join("copy").display().to_string();
    shell(&format!("age --decrypt --identity {key} --output {plain} {}", copy.display()))?;
    ensure!(host.coracle(&format!("snapshot export -n shop {plain}"))?.contains("Y2FuYXJ5"), "it lacks the Secret");
    let mut bytes = fs::read(&copy)?;
    let middle = bytes.len() / 2;
    bytes[middle] ^= 1;
    fs::write(&copy, bytes)?;
    shell(&format!("curl -sSf -F file=@{} {url}", copy.display()))?;
    refused(host, &format!("snapshot restore {name} --recovery-key={key}"), &["damaged"])?;
    ensure!(!host.dir.join("data/server").exists(), "something was restored");
    host.coracle(&format!("snapshot delete s3://backups/one/{name}")).map(drop)
}

fn restore(server: &mut Host, source: &str) -> anyhow::Result<Kubectl> {
    server.coracle(&format!("snapshot restore {source}"))?;
    server.launch("server")?;
    let k = server.kubectl()?;
    k.until("get --raw /api/v1/nodes/agent-1/proxy/healthz", |answer| answer == "ok")?;
    Ok(k)
}
