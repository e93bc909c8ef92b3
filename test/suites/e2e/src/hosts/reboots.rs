//! Planned reboots lose no request, and leave neither suspicion nor permits.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{anyhow, bail, ensure};

use super::application::{CLUSTER_IP, VIP};
use super::life::say_stopping;
use super::permits::run_with_permit;
use super::scenarios::explained;
use super::together::{hosts, start, step};
use super::{Host, traffic};
use crate::kubectl::{Kubectl, eventually};

const BETWEEN_REQUESTS: Duration = Duration::from_millis(40);
/// As on any Kubernetes, a pod must serve until the nodes have heard of its end.
const WEB: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: main
        image: coracle.invalid/web:v1
        env: [{name: WEB_STOP_DELAY_MS, value: '3000'}]
        readinessProbe: {httpGet: {path: /readyz, port: 8080}, periodSeconds: 1}
";

/// Three servers run the application. An agent without pods asks its Service, and a machine outside its Ingress.
pub fn lose_no_request() -> anyhow::Result<()> {
    explained(hosts(3, 1)?, |hosts| {
        step("nodes are Ready", || start(hosts, 3, &format!(" --vip={VIP}")))?;
        let [servers @ .., agent] = hosts else { bail!("four hosts") };
        let k = servers[0].kubectl()?;
        step("a reboot without a drain gives permits back", || reboot_with_permit(&k, agent))?;

        k.run("cordon agent-1")?;
        k.apply(WEB)?;
        k.run(&format!("expose deployment web --port=80 --target-port=8080 --cluster-ip={CLUSTER_IP}"))?;
        k.run("create ingress web --rule=web.example/*=web:80")?;
        k.run("rollout status deployment/web")?;
        let clients = [(agent.proc_dir(), CLUSTER_IP), ("/proc/self".into(), VIP)];
        for (place, address) in &clients {
            eventually(|| traffic::from(place, || traffic::ask(address, 80)))?;
        }

        let is_done = AtomicBool::new(false);
        std::thread::scope(|scope| {
            let asking =
                clients.each_ref().map(|(place, address)| scope.spawn(|| keep_asking(place, address, &is_done)));
            let rebooted =
                (0..3).try_for_each(|number| step("a server is drained and rebooted", || maintain(servers, number)));
            is_done.store(true, Ordering::Relaxed);
            rebooted?;
            asking.into_iter().try_for_each(|client| client.join().map_err(|_| anyhow!("a client panicked"))?)
        })?;

        let events = k.run("get events")?;
        for alarm in ["NodeSuspected", "NodeReturned", "SpareCreated", "PermitRevoked", "PodNetworkUnreachable"] {
            ensure!(!events.contains(alarm), "a planned reboot has caused {alarm}: {events}");
        }
        Ok(())
    })
}

fn keep_asking(place: &Path, address: &str, is_done: &AtomicBool) -> anyhow::Result<()> {
    traffic::from(place, || {
        let mut count = 0;
        let mut lost = 0;
        while !is_done.load(Ordering::Relaxed) {
            if let Err(error) = traffic::ask(address, 80) {
                println!("  request {count}: {error:#}");
                lost += 1;
            }
            count += 1;
            std::thread::sleep(BETWEEN_REQUESTS);
        }

        println!("  {address}: {lost} of {count} requests lost");
        ensure!(lost == 0, "requests to {address} were lost");
        Ok(())
    })
}

/// Shuts the host down in order, and waits until the servers miss it.
fn shut_down(k: &Kubectl, host: &mut Host) -> anyhow::Result<()> {
    say_stopping(host)?;
    host.terminate()?;
    host.remove_stand_in("systemctl")?;
    host.switch_off()?;
    k.until(&format!("get node {} -o jsonpath={{.spec.taints}}", host.name), |all| all.contains("suspected")).map(drop)
}

fn reboot_with_permit(k: &Kubectl, agent: &mut Host) -> anyhow::Result<()> {
    run_with_permit(k, "alone", &agent.name)?;
    shut_down(k, agent)?;
    let annotations = k.run("get node agent-1 -o jsonpath={.metadata.annotations}")?;
    ensure!(!annotations.contains("coracle.io/permits"), "the node has kept its permits: {annotations}");

    agent.boot()?;
    agent.relaunch()?;
    k.until("get pod alone -o jsonpath={..restartCount},{..ready}", |status| status == "1,true")?;
    k.run("delete pod alone").map(drop)
}

fn maintain(servers: &mut [Host], number: usize) -> anyhow::Result<()> {
    let [server, other] = servers.get_disjoint_mut([number, (number + 1) % 3])?;
    let k = other.kubectl()?;
    k.run(&format!("drain {} --timeout=120s", server.name))?;
    let places = k.until("get pods -l app=web -o jsonpath={..nodeName}", |nodes| nodes.split(' ').count() == 3)?;
    ensure!(BTreeSet::from_iter(places.split(' ')).len() == 2, "the replicas have gathered: {places}");

    shut_down(&k, server)?;
    server.boot()?;
    server.relaunch()?;
    eventually(|| other.coracle("status"))?;
    k.run(&format!("wait node/{} --for=condition=Ready", server.name))?;
    k.run(&format!("uncordon {}", server.name)).map(drop)
}
