//! Clusters of several hosts: distribution of pods, pod network, Services, DNS and streams between nodes.

use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context as _, ensure};

use super::Host;
use super::application::pod_processes;
use super::scenarios::{explained, wait_nodes};
use crate::families::{Families, at};
use crate::host::shell;
use crate::kubectl::{Kubectl, eventually};

const WEB: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 6
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 0
      containers:
      - {name: main, image: 'coracle.invalid/web:v1'}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 80, targetPort: 8080, nodePort: 30080}]}
---
apiVersion: v1
kind: Service
metadata: {name: local}
spec:
  type: NodePort
  externalTrafficPolicy: Local
  selector: {app: only}
  ports: [{port: 80, targetPort: 8080, nodePort: 30081}]
";

/// A pod of the Deployment.
struct Pod {
    name: String,
    node: String,
    address: String,
}

pub fn three_servers_two_agents() -> anyhow::Result<()> {
    together(hosts(3, 2)?, 3, "")
}

pub fn ipv6_only() -> anyhow::Result<()> {
    of_families(Families::V6, "")
}

pub fn by_host_gateway() -> anyhow::Result<()> {
    of_families(Families::Dual, " --flannel-backend=host-gw")
}

pub fn dual_stack() -> anyhow::Result<()> {
    of_families(Families::Dual, "")
}

fn of_families(families: Families, extra: &str) -> anyhow::Result<()> {
    together(hosts_with(1, 1, families)?, 1, &format!(" {}{extra}", families.flags().join(" ")))
}

/// Starts the hosts of a cluster, servers first.
pub fn hosts(servers: u8, agents: u8) -> anyhow::Result<Vec<Host>> {
    hosts_with(servers, agents, Families::V4)
}

pub fn hosts_with(servers: u8, agents: u8, families: Families) -> anyhow::Result<Vec<Host>> {
    let servers = (1..=servers).map(|number| Host::start_with(&format!("server-{number}"), number, families));
    let agents = (1..=agents).map(|number| Host::start_with(&format!("agent-{number}"), 10 + number, families));
    servers.chain(agents).collect()
}

/// Tests a cluster whose first hosts are servers. The `extra` flags go to the servers, and agents learn them from there.
pub(super) fn together(hosts: Vec<Host>, servers: usize, extra: &str) -> anyhow::Result<()> {
    explained(hosts, |hosts| {
        step("nodes are Ready", || start(hosts, servers, extra))?;
        let kubectls = hosts[..servers].iter().map(Host::kubectl).collect::<anyhow::Result<Vec<_>>>()?;
        let k = &kubectls[0];
        let pods = step("pods are spread", || spread(k, hosts))?;
        step("pods reach each other", || pods_reach_each_other(hosts, &pods))?;
        step("Services are reached", || services_are_reached(k, hosts, &pods))?;
        if hosts[0].addresses.len() > 1 {
            step("both families are reached", || both_families_are_reached(k, hosts, &pods))?;
        }
        step("local traffic stays", || local_traffic_stays(k, hosts))?;
        step("a pod with a VPN is reached", || vpn_leaves_the_cluster_open(hosts, &pods))?;
        step("traffic prefers its node", || traffic_prefers_its_node(k, hosts, &pods))?;
        step("names resolve", || names_resolve(k, &pods))?;
        for (k, server) in kubectls.iter().zip(&*hosts) {
            step(&format!("streams by {}", server.name), || streams_work(k, &pods))?;
        }
        step("a restart changes nothing", || restart_changes_nothing(hosts, &pods))?;
        step("a node leaves", || a_node_leaves(k, hosts))
    })
}

/// Runs a step and prints its duration.
pub fn step<T>(what: &str, work: impl FnOnce() -> anyhow::Result<T>) -> anyhow::Result<T> {
    let begun = Instant::now();
    let outcome = work().with_context(|| what.to_owned());
    println!("  {what}: {:.1} s", begun.elapsed().as_secs_f64());
    outcome
}

pub fn start(hosts: &mut [Host], servers: usize, extra: &str) -> anyhow::Result<()> {
    let first = if servers > 1 { "server --cluster-init" } else { "server" };
    hosts[0].launch(&format!("{first}{extra}"))?;
    let k = hosts[0].kubectl()?;
    wait_nodes(&k, &mut hosts[..1], 1)?;
    let join = format!("--server https://{} --token {}", at(&hosts[0].address, 6443), hosts[0].token()?);
    // Servers join one after the other, agents all at once.
    for number in 1..servers {
        hosts[number].launch(&format!("server {join}{extra}"))?;
        wait_nodes(&k, &mut hosts[..=number], number + 1)?;
    }
    for host in &mut hosts[servers..] {
        host.launch(&format!("agent {join}"))?;
    }
    let count = hosts.len();
    wait_nodes(&k, hosts, count)
}

/// Starts six pods, with at least one on every node.
fn spread(k: &Kubectl, hosts: &[Host]) -> anyhow::Result<Vec<Pod>> {
    k.apply(WEB)?;
    k.run("rollout status deployment/web")?;
    let line = "get pods -l app=web -o 'jsonpath={range .items[*]}{.metadata.name} {.spec.nodeName} {.status.podIP}{\"\\n\"}{end}'";
    let text = k.until(line, |text| text.lines().count() == 6)?;
    let pods: Vec<Pod> = text
        .lines()
        .filter_map(|line| {
            let mut words = line.split(' ').map(str::to_owned);
            Some(Pod { name: words.next()?, node: words.next()?, address: words.next()? })
        })
        .collect();
    let used: BTreeSet<&str> = pods.iter().map(|pod| pod.node.as_str()).collect();
    ensure!(used.len() == hosts.len(), "6 pods on {} nodes are on {used:?}", hosts.len());
    Ok(pods)
}

fn one_a_node(pods: &[Pod]) -> BTreeMap<&str, &Pod> {
    pods.iter().map(|pod| (pod.node.as_str(), pod)).collect()
}

fn get(host: &Host, url: &str) -> anyhow::Result<String> {
    Ok(host.run(&format!("curl -g -sS -m 5 {url}"))?.trim().to_owned())
}

/// Returns the pods that answer twenty connections. One curl makes all, because its start costs more than they do.
fn answering(host: &Host, url: &str) -> anyhow::Result<BTreeSet<String>> {
    let names = get(host, &format!(r"--fail-early -H Connection:close -w \n {}", [url; 20].join(" ")))?;
    Ok(names.split_whitespace().map(str::to_owned).collect())
}

fn reaches_all(host: &Host, address: &str, pods: &[Pod]) -> anyhow::Result<()> {
    let all: BTreeSet<String> = pods.iter().map(|pod| pod.name.clone()).collect();
    let url = format!("http://{address}/hostname");
    let mut seen = BTreeSet::from([eventually(|| get(host, &url))?]);
    // Each connection goes to a random pod. A hundred miss one of six pods about once in ten million runs.
    for _ in 0..5 {
        if seen.len() < all.len() {
            seen.extend(answering(host, &url)?);
        }
    }
    ensure!(seen == all, "{} at {address} has seen only {seen:?}", host.name);
    Ok(())
}

/// Returns the client address that a pod sees.
fn asker(host: &Host, url: &str) -> anyhow::Result<String> {
    Ok(client_address(&get(host, url)?))
}

/// Reads the answer of `/client`: IPv4 in any notation, without the port.
pub fn client_address(answer: &str) -> String {
    let answer = answer.trim();
    let address = answer.rsplit_once(':').map_or(answer, |(address, _)| address);
    address.trim_matches(['[', ']']).trim_start_matches("::ffff:").to_owned()
}

/// From every node, one pod reaches every pod and keeps its own address. Packets of every size get through.
fn pods_reach_each_other(hosts: &[Host], pods: &[Pod]) -> anyhow::Result<()> {
    let one_a_node = one_a_node(pods);
    for host in hosts {
        let from = one_a_node.get(host.name.as_str()).context("a pod on each node")?;
        for to in pods {
            let ask = format!("http://{}/get?http://{}/client", at(&from.address, 8080), at(&to.address, 8080));
            let seen = eventually(|| asker(host, &ask))?;
            ensure!(seen == from.address, "{} on {} sees {} as {seen:?}", to.name, to.node, from.address);
            let bytes = get(
                host,
                &format!("-o /dev/null -w %{{size_download}} http://{}/bytes/300000", at(&to.address, 8080)),
            )?;
            ensure!(bytes == "300000", "{} gets {bytes} bytes of {} on {}", host.name, to.name, to.node);
        }
    }
    Ok(())
}

/// From every node, the ClusterIP and every node port lead to every pod.
fn services_are_reached(k: &Kubectl, hosts: &[Host], pods: &[Pod]) -> anyhow::Result<()> {
    let cluster_ip = k.run("get service web -o 'jsonpath={.spec.clusterIP}'")?;
    let addresses = hosts.iter().map(|host| at(&host.address, 30_080)).chain([at(&cluster_ip, 80)]);
    let addresses: Vec<String> = addresses.collect();
    for host in hosts {
        for address in &addresses {
            reaches_all(host, address, pods)?;
        }
    }
    Ok(())
}

/// A Service with both address families has a ClusterIP and node ports in each.
fn both_families_are_reached(k: &Kubectl, hosts: &[Host], pods: &[Pod]) -> anyhow::Result<()> {
    k.run("patch service web --type=merge -p '{\"spec\":{\"ipFamilyPolicy\":\"RequireDualStack\"}}'")?;
    let text = k.run("get service web -o 'jsonpath={.spec.clusterIPs[*]}'")?;
    let ips: Vec<&str> = text.split(' ').collect();
    ensure!(ips.len() == 2, "a dual-stack Service has the addresses {ips:?}");
    let node_ports = hosts.iter().flat_map(|host| &host.addresses).map(|address| at(address, 30_080));
    let places: Vec<String> = node_ports.chain(ips.iter().map(|ip| at(ip, 80))).collect();
    for host in hosts {
        for place in &places {
            reaches_all(host, place, pods)?;
        }
    }
    Ok(())
}

/// With `externalTrafficPolicy: Local` only the pod's node responds, and the pod sees the client's address.
fn local_traffic_stays(k: &Kubectl, hosts: &[Host]) -> anyhow::Result<()> {
    let here = &hosts[hosts.len() - 1];
    let there = &hosts[hosts.len() - 2];
    let node = format!(r#"{{"spec":{{"nodeName":"{}","terminationGracePeriodSeconds":0}}}}"#, here.name);
    k.run(&format!("run only --image=coracle.invalid/web:v1 --labels=app=only --overrides='{node}'"))?;
    k.run("wait --for=condition=Ready pod/only")?;
    let seen = eventually(|| asker(there, &format!("http://{}/client", at(&here.address, 30_081))))?;
    ensure!(seen == there.address, "the pod sees {seen:?}, not {}", there.address);
    let refused = here.run(&format!("curl -g -sS -m 1 http://{}/client", at(&there.address, 30_081)));
    ensure!(refused.is_err(), "a node without the pod answered: {refused:?}");
    k.run("delete pod only --now")?;
    Ok(())
}

/// A VPN client takes all addresses with two routes, as OpenVPN does. The pods of all nodes still reach its pod.
fn vpn_leaves_the_cluster_open(hosts: &[Host], pods: &[Pod]) -> anyhow::Result<()> {
    let vpn = &pods[0];
    let process = hosts.iter().flat_map(pod_processes).find(|process| process.pod == vpn.name);
    let ip = format!("nsenter --net={}/ns/net ip", process.context("the pod does not run")?.proc_dir.display());
    let halves = if vpn.address.contains(':') { ["::/1", "8000::/1"] } else { ["0.0.0.0/1", "128.0.0.0/1"] };
    shell(&format!("{ip} tuntap add tun0 mode tun"))?;
    shell(&format!("{ip} link set tun0 up"))?;
    for half in halves {
        shell(&format!("{ip} route add {half} dev tun0"))?;
    }

    for from in &pods[1..] {
        let ask = format!("http://{}/get?http://{}/client", at(&from.address, 8080), at(&vpn.address, 8080));
        let seen = asker(&hosts[0], &ask)?;
        ensure!(seen == from.address, "{} on {} gets {seen:?}", from.name, from.node);
    }
    shell(&format!("{ip} link delete tun0")).map(drop)
}

/// With `trafficDistribution: PreferSameNode`, every node reaches only its own pods.
fn traffic_prefers_its_node(k: &Kubectl, hosts: &[Host], pods: &[Pod]) -> anyhow::Result<()> {
    let url = format!("http://{}/hostname", at(&k.run("get service web -o 'jsonpath={.spec.clusterIP}'")?, 80));
    let prefer = |value: &str| {
        k.run(&format!("patch service web --type=merge -p '{{\"spec\":{{\"trafficDistribution\":{value}}}}}'"))
            .map(drop)
    };
    prefer("\"PreferSameNode\"")?;
    for host in hosts {
        eventually(|| {
            // Each connection would go to a random pod otherwise.
            for name in answering(host, &url)? {
                let node = pods.iter().find(|pod| pod.name == name).map(|pod| pod.node.as_str());
                ensure!(node == Some(host.name.as_str()), "{} reaches {name} on {node:?}", host.name);
            }
            Ok(())
        })?;
    }
    prefer("null")
}

fn names_resolve(k: &Kubectl, pods: &[Pod]) -> anyhow::Result<()> {
    for pod in one_a_node(pods).into_values() {
        let line = format!("exec {} -- /web get http://web.default.svc.cluster.local/hostname", pod.name);
        k.until(&line, |text| text.contains("web-"))?;
        let line = format!("exec {} -- /web get http://local.default/", pod.name);
        // Without endpoints the connection is refused, but the name must still resolve.
        eventually(|| {
            let refused = k.refused(&line)?;
            ensure!(refused.contains("refused"), "{} asked for a Service without endpoints: {refused}", pod.name);
            Ok(())
        })?;
    }
    Ok(())
}

/// Logs, exec and port-forward work on every node.
fn streams_work(k: &Kubectl, pods: &[Pod]) -> anyhow::Result<()> {
    for pod in one_a_node(pods).into_values() {
        let name = &pod.name;
        k.run(&format!("logs {name}"))?;
        let answer = k.run(&format!("exec {name} -- hostname"))?;
        ensure!(answer.trim() == name, "exec in {name} on {} answers {answer:?}", pod.node);
        let proxied = k.run(&format!("get --raw /api/v1/namespaces/default/pods/{name}:8080/proxy/hostname"))?;
        ensure!(proxied.trim() == name, "the proxy of {name} answers {proxied:?}");
    }
    let mut forward = k.command(&format!("port-forward pod/{} 18080:8080", pods[0].name));
    let mut forward = forward.stdout(Stdio::null()).spawn()?;
    let answer = eventually(|| shell("curl -sS -m 3 http://127.0.0.1:18080/hostname"));
    forward.kill()?;
    forward.wait()?;
    ensure!(answer?.trim() == pods[0].name, "port-forward leads elsewhere");
    Ok(())
}

/// Restarting the node's process changes no route, neighbour or rule.
fn restart_changes_nothing(hosts: &mut [Host], pods: &[Pod]) -> anyhow::Result<()> {
    let Some(number) = hosts.len().checked_sub(1) else { return Ok(()) };
    let state = |host: &Host| -> anyhow::Result<String> {
        let routes = host.run("ip route show proto 67")? + &host.run("ip -6 route show proto 67")?;
        Ok(routes + &host.run("ip -d link show type vxlan")?)
    };
    let before = state(&hosts[number])?;
    let launched = hosts[number].launched().to_owned();
    hosts[number].kill()?;
    let far = pods.iter().find(|pod| pod.node != hosts[number].name).context("a pod elsewhere")?;
    get(&hosts[number], &format!("http://{}/hostname", at(&far.address, 8080)))
        .context("without the node's process")?;
    hosts[number].launch(&launched)?;
    eventually(|| get(&hosts[number], "-k https://127.0.0.1:10250/healthz -o /dev/null -w %{http_code}"))?;
    ensure!(state(&hosts[number])? == before, "the restart changed: {before} → {}", state(&hosts[number])?);
    Ok(())
}

/// The other nodes forget a deleted node.
fn a_node_leaves(k: &Kubectl, hosts: &mut [Host]) -> anyhow::Result<()> {
    let Some((gone, rest)) = hosts.split_last_mut() else { return Ok(()) };
    let range = k.run(&format!("get node {} -o 'jsonpath={{.spec.podCIDR}}'", gone.name))?;
    let leads_there = |host: &Host| -> anyhow::Result<bool> {
        Ok((host.run("ip route show")? + &host.run("ip -6 route show")?).contains(&range))
    };
    ensure!(!range.is_empty() && leads_there(&rest[0])?, "no route to {range}");
    gone.power_off()?;
    k.run(&format!("delete node {}", gone.name))?;
    for host in rest {
        eventually(|| {
            ensure!(!leads_there(host)?, "{} still leads to {range}", host.name);
            ensure!(!host.run("bridge fdb show")?.contains(&gone.address), "{} remembers it", host.name);
            Ok(())
        })?;
    }
    Ok(())
}
