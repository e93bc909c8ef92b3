//! Three blank machines with the same file make one cluster when one is told to, and each returns to it after a reinstallation.

use std::time::Instant;

use anyhow::ensure;

use super::addresses::{Client, GAP_MAX};
use super::application::VIP;
use super::clones::runs_pods;
use super::together::{hosts, step};
use super::{Host, explained, remedies, traffic, wait_members, wait_nodes};
use crate::kubectl::eventually;

/// A seed chooses one of these orders. The seeds 1, 8, 15 and so on start all machines at once.
const ORDERS: [[usize; 3]; 6] = [[0, 1, 2], [0, 2, 1], [1, 0, 2], [1, 2, 0], [2, 0, 1], [2, 1, 0]];
pub(super) const CREATES: &str = "creating one";
pub(super) const WAITS: &str = "waiting for the cluster";
const JOINS: &str = "joining the cluster at the virtual IP";
pub(super) const WEB: &str = "
apiVersion: apps/v1
kind: DaemonSet
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers: [{name: main, image: 'coracle.invalid/web:v1'}]
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {selector: {app: web}, ports: [{port: 80, targetPort: 8080}]}
";

pub fn makes_one_cluster() -> anyhow::Result<()> {
    for seed in testkit::seeds(1..=1) {
        let order = ORDERS.get(usize::try_from((seed % 7 + 5) % 7)?).copied();
        explained(hosts(3, 0)?, |hosts| play(hosts, order))?;
    }
    Ok(())
}

fn play(hosts: &mut [Host], order: Option<[usize; 3]>) -> anyhow::Result<()> {
    for host in &*hosts {
        host.write("etc/config.yaml", &format!("vip: {VIP}\ntoken: the-same-for-all\n"))?;
        std::fs::remove_file(host.dir.join("data/agent/images/busybox.tar"))?;
    }
    let how = order.map_or("at once".to_owned(), |order| format!("in the order {order:?}"));
    step(&format!("the machines start {how}"), || start(hosts, order))?;

    let token = hosts[0].token()?;
    let k = hosts[0].kubectl_at(VIP)?;
    k.apply(WEB)?;
    k.run("create ingress web --rule='web.example/*=web:80'")?;
    k.until("get daemonset web -o jsonpath={.status.numberReady}", |ready| ready == "3")?;
    eventually(|| traffic::ask(VIP, 80))?;

    let begun = Instant::now();
    let client = Client::start(|| traffic::ask(VIP, 80).is_ok());
    let returned = order.unwrap_or(ORDERS[0]).into_iter().try_for_each(|number| {
        let host = &mut hosts[number];
        step(&format!("{} is reinstalled", host.name), || {
            host.reinstall()?;
            host.relaunch()?;
            ensure!(host.token()? == token, "it has the keys of another cluster");
            wait_members(host, 3)?;
            runs_pods(host, 1)
        })
    });
    let gap = returned.and(client.finish(begun))?;
    println!("  longest time without the Ingress: {gap:.2?}");
    testkit::expect_within("the return of the Ingress", gap, GAP_MAX);

    let created: usize = hosts.iter().map(|host| host.log_tail(usize::MAX).matches(CREATES).count()).sum();
    ensure!(created == 1, "{created} clusters were created");
    step("the status is clean", || remedies::until_clean(&hosts[0]))
}

fn start(hosts: &mut [Host], order: Option<[usize; 3]>) -> anyhow::Result<()> {
    for number in order.unwrap_or(ORDERS[0]) {
        let host = &mut hosts[number];
        if number == 0 { host.launch_once("server", "--cluster-init") } else { host.launch("server") }?;
        eventually(|| {
            let log = host.log_tail(usize::MAX);
            ensure!(
                order.is_none() || [CREATES, WAITS, JOINS].iter().any(|it| log.contains(it)),
                "{} has not decided",
                host.name
            );
            Ok(())
        })?;
    }
    wait_nodes(&hosts[0].kubectl()?, hosts, 3)?;
    wait_members(&hosts[0], 3)
}
