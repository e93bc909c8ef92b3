//! The remedies for the pods' network, backups, volumes, the store of a single server, and charts.

use anyhow::{Context as _, ensure};

use super::broken_servers::damage_store;
use super::{agree, drop_packets, follow, only, restart, shows, until_clean, verdict};
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::hosts::volumes::application::Application;
use crate::hosts::volumes::{directory, lean_hosts};
use crate::hosts::{GATEWAY, Host};
use crate::kubectl::eventually;
use crate::resolver::OutsideResolver;

const LOOK_UP: &str = "-n shop exec db-0 -- nslookup -type=a outside.example.";
/// The Secret does not exist, and the image has no Helm.
const CHART: &str = "
apiVersion: helm.cattle.io/v1
kind: HelmChart
metadata: {name: web}
spec:
  chart: web
  jobImage: coracle.invalid/busybox:test
  podSecurityContext: {runAsUser: 1000}
  valuesSecrets: [{name: misspelt, keys: [a]}]
";

pub fn are_mended() -> anyhow::Result<()> {
    let _resolver = OutsideResolver::start((GATEWAY, 53))?;
    let bucket = bucket::Server::start(GATEWAY.parse()?)?;
    explained(lean_hosts(1, 2)?, |hosts| {
        for host in &*hosts {
            host.write("etc/generated.conf", &format!("nameserver {GATEWAY}\n"))?;
            host.write("etc/config.yaml", "resolv-conf: /etc/coracle/generated.conf\n")?;
        }
        start(hosts, 1, "")?;
        Application::start(hosts, "shop", "local-path", &["data"])?.write("precious")?;

        step("a dead DNS server", || dead_resolver(hosts))?;
        step("a narrow path", || narrow_path(hosts))?;
        step("an emptied bucket", || emptied_bucket(&mut hosts[0], &bucket))?;
        step("a lost directory", || lost_directory(hosts))?;
        step("a damaged store", || damaged_store(hosts))?;
        step("a chart that fails", || failing_chart(&mut hosts[0]))
    })
}

fn expect(hosts: &[Host], words: &str) -> anyhow::Result<()> {
    Application::new(hosts, "shop", "local-path", &["data"])?.expect(words)
}

fn dead_resolver(hosts: &mut [Host]) -> anyhow::Result<()> {
    let k = hosts[0].kubectl()?;
    hosts[1].write("etc/generated.conf", "nameserver 172.30.8.250\n")?;
    eventually(|| {
        // A node tries its DNS servers only after a query has failed.
        let _ = k.run(&LOOK_UP.replace("outside", &format!("host-{}", std::time::UNIX_EPOCH.elapsed()?.as_millis())));
        super::verdicts(&hosts[0])?.pop().context("no problem is listed")
    })?;

    let found = only(&hosts[0], "agent-1", "UpstreamDNSUnavailable", "172.30.8.250")?;
    follow(&mut hosts[1], &found.remedy.replace("ADDRESS", GATEWAY), "mkdir")?;
    restart(&mut hosts[1], &found.remedy)?;
    until_clean(&hosts[0])?;

    // Other nodes could answer for it.
    drop_packets(&hosts[1], "udp sport 10053 iifname != lo")?;
    k.until(&LOOK_UP.replace("outside", "another"), |answer| answer.contains(GATEWAY))?;
    hosts[1].run("nft delete table inet fault").map(drop)
}

fn narrow_path(hosts: &mut [Host]) -> anyhow::Result<()> {
    drop_packets(&hosts[1], "udp dport 8472 meta length > 1380")?;
    let found = only(&hosts[0], "agent-1", "PodMTUTooLarge", "to agent-1 and back")?;
    follow(&mut hosts[0], &found.remedy, "")?;

    until_clean(&hosts[0])?;
    hosts[0].kubectl()?.until("-n shop exec db-0 -- cat /sys/class/net/eth0/mtu", |mtu| mtu.trim() == "1330")?;
    expect(hosts, "precious")
}

fn emptied_bucket(server: &mut Host, bucket: &bucket::Server) -> anyhow::Result<()> {
    let keys = "--access-key=test --secret-key=test --recovery-key=/etc/coracle/recovery.key";
    server.coracle(&format!("backup setup {}/one {keys}", bucket.url()))?;
    server.coracle("backup now")?;
    until_clean(server)?;

    bucket.state().objects.retain(|key, _| !key.ends_with(".age"));
    let found = verdict(server, "", "")?;
    ensure!(found.reason == "BackupFailing", "{found:?}");
    follow(server, &found.remedy, "")?;
    until_clean(server)
}

fn lost_directory(hosts: &mut [Host]) -> anyhow::Result<()> {
    std::fs::remove_dir_all(directory(hosts, "data-db-0")?)?;
    let found = only(&hosts[0], "shop/data-db-0", "VolumeAtRisk", "its data is missing on agent-1")?;
    eventually(|| shows(&mut hosts[0], &found, "coracle kubectl", "VolumeMissing"))?;
    agree(&mut hosts[0], &found.remedy, "coracle recover")?;
    until_clean(&hosts[0])?;
    expect(hosts, "precious")
}

fn damaged_store(hosts: &mut [Host]) -> anyhow::Result<()> {
    hosts[0].coracle("backup now")?;
    Application::new(hosts, "shop", "local-path", &["data"])?.write("later")?;

    damage_store(&mut hosts[0])?;
    let found = only(&hosts[0], "server-1", "ServerFailed", "state.redb is damaged")?;
    let remedy = found.remedy.replace("FILE", "/etc/coracle/recovery.key");
    agree(&mut hosts[0], &remedy, "coracle recover /etc/coracle/recovery.key --to latest")?;
    until_clean(&hosts[0])?;
    hosts[0].kubectl()?.until("-n shop exec db-0 -- cat /claims/data/db", |data| data.trim() == "later").map(drop)
}

fn failing_chart(server: &mut Host) -> anyhow::Result<()> {
    let k = server.kubectl()?;
    k.run("create secret generic values --from-literal=a={}")?;
    k.apply(CHART)?;
    let found = only(server, "default/web", "ChartFailed", "misspelt")?;
    server.environment.push(("KUBE_EDITOR", "sed -i s/misspelt/values/".into()));
    follow(server, &found.remedy, "")?;

    let found = only(server, "default/web", "ChartNotReady", "")?;
    eventually(|| shows(server, &found, "coracle kubectl describe", "Exit Code"))
}
