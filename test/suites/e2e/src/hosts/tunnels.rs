//! Servers reach kubelets whose port they cannot reach.

use std::io::{BufRead as _, BufReader};
use std::process::Stdio;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;
use testkit::Wait;

use super::nat::{NatRouter, SITE_GATEWAY};
use super::together::{hosts, step};
use super::volumes::application::Application;
use super::{Host, explained, wait_members, wait_nodes};
use crate::host;
use crate::kube_clients::conformance_client;
use crate::kubectl::{Kubectl, eventually};

pub const CLOSE_KUBELET: &str =
    "nft table inet closed { chain in { type filter hook input priority 0; tcp dport 10250 drop; }; }";
const NODES: [&str; 3] = ["server-1", "agent-1", "agent-2"];

/// A server without a node reaches an agent behind a NAT, also after a crash of each. A broken stream is no success.
pub fn carry_streams() -> anyhow::Result<()> {
    let router = NatRouter::start(30)?;
    explained(vec![Host::start("server-1", 1)?, router.start_host("agent-1", 11, 2)?], |hosts| {
        hosts[0].launch("server --disable-agent")?;
        let k = &hosts[0].kubectl()?;
        let join = format!("agent -s https://{}:6443 -t {}", hosts[0].address, hosts[0].token()?);
        hosts[1].launch(&join)?;
        wait_nodes(k, hosts, 1)?;
        run_pods(k, &["agent-1"])?;

        for host in &mut *hosts {
            host.kill()?;
            host.relaunch()?;
            let bytes = k.until_ok("get --raw /api/v1/namespaces/default/pods/agent-1:8080/proxy/bytes/300000")?.len();
            ensure!(bytes == 300_000, "{bytes} bytes came through the proxy");
            eventually(|| streams_pass(k, &["agent-1"]))?;
        }
        step("exec fails if containerd ends", || exec_fails_without_containerd(k, &hosts[1]))
    })
}

/// The commands never end, so kubectl has no exit status that it could report as a success.
fn exec_fails_without_containerd(k: &Kubectl, agent: &Host) -> anyhow::Result<()> {
    let mut running = Vec::new();
    for (protocol, has_websockets) in [("WebSocket", "true"), ("SPDY", "false")] {
        let mut command = k.command(&format!("exec {} -- sh -c 'echo begun; exec sleep 3600'", agent.name));
        command.env("KUBECTL_REMOTE_COMMAND_WEBSOCKETS", has_websockets);
        let mut child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()?;
        let mut line = String::new();
        BufReader::new(child.stdout.as_mut().context("no output")?).read_line(&mut line)?;
        ensure!(line == "begun\n", "exec over {protocol}: {:?}", child.wait_with_output()?);
        running.push((protocol, child));
    }

    agent.run(&format!("kill {}", agent.run("cat /run/coracle/containerd/containerd.pid")?.trim()))?;
    let mut wrong = Vec::new();
    for (protocol, mut child) in running {
        eventually(|| child.try_wait()?.with_context(|| format!("exec over {protocol} goes on")))?;
        let output = child.wait_with_output()?;
        let said = String::from_utf8_lossy(&output.stderr);
        println!("    {protocol}: {}, {said:?}", output.status);
        if output.status.success() || said.trim().is_empty() {
            wrong.push(protocol);
        }
    }
    ensure!(wrong.is_empty(), "exec reports no error over {wrong:?}");
    Ok(())
}

/// Two sites with equal addresses reach nothing but one port of a balancer, so they do not even have a pod network.
/// Only the first of the three servers has a node.
pub fn behind_nat() -> anyhow::Result<()> {
    let mut all = hosts(3, 0)?;
    let balancer = Host::start("balancer", 20)?;
    balance(&balancer, &all)?;
    let routers = [NatRouter::start(30)?, NatRouter::start(31)?];
    for (router, number) in routers.iter().zip(1..) {
        router.host.run("nft add rule ip router in iifname lan0 th dport != 7443 drop")?;
        all.push(router.start_host(&format!("agent-{number}"), 10 + number, 2)?);
    }
    for host in &all {
        host.add_images(&["extension"])?;
    }

    explained(all, |hosts| {
        step("nodes are Ready", || join(hosts, &balancer))?;
        let k = &hosts[0].kubectl()?;
        run_pods(k, &NODES)?;
        step("only the server is a load balancer", || {
            k.run("expose pod agent-2 --port=8080 --type=LoadBalancer")?;
            k.until("get service agent-2 -o jsonpath={.status.loadBalancer.ingress[*].ip}", |all| {
                all == hosts[0].address
            })
        })?;
        for server in &hosts[..3] {
            step(&format!("streams by {}", server.name), || everything_passes(&server.kubectl()?))?;
        }
        step("the Service kubernetes answers", || {
            eventually(|| hosts[3].run("curl -fsk -m 3 https://10.43.0.1/cacerts"))?;
            k.run("exec agent-1 -- nc -w 5 10.43.0.1 443 -e true")
        })?;

        k.run("cordon server-1")?;
        step("webhooks and aggregated APIs answer", || extensions_answer(&hosts[0]))?;
        step("a volume moves between the sites", || {
            let app = Application::start(hosts, "moved", "local-path", &["data"])?;
            app.write("travelled")?;
            app.volume("move data-db-0 --to agent-2")?;
            app.expect("travelled")
        })?;
        step("no restart, pause or new address makes a copy", || stays_the_node(k, &mut hosts[3]))?;
        step("the routers restart, and a server dies", || {
            balance(&balancer, &hosts[2..3])?;
            // The kernel forgets the translated connections of a link that goes down.
            for router in &routers {
                router.host.run("ip link set eth0 down")?;
                router.host.run("ip link set eth0 up")?;
            }
            eventually(|| streams_pass(k, &NODES))?;

            balance(&balancer, &hosts[..2])?;
            hosts[2].switch_off()?;
            eventually(|| streams_pass(k, &NODES))
        })?;

        let nodes = k.run("get nodes,events -o json")?;
        ensure!(!nodes.contains("DuplicateMachine") && !nodes.contains("KubeletUnreachable"), "{nodes}");
        step("a closed port without a tunnel is named", || named_without_tunnel(k, &mut hosts[4]))
    })
}

fn stays_the_node(k: &Kubectl, agent: &mut Host) -> anyhow::Result<()> {
    let answers = || eventually(|| streams_pass(k, &NODES[1..2]));
    for _ in 0..3 {
        agent.kill()?;
        agent.relaunch()?;
        answers()?;
    }

    agent.signal("STOP")?;
    k.refused("logs agent-1")?;
    agent.signal("CONT")?;
    answers()?;

    agent.run("ip -4 addr flush dev eth0")?;
    agent.run("ip addr add 192.168.1.3/24 dev eth0")?;
    agent.run(&format!("ip route add default via {SITE_GATEWAY}"))?;
    k.until("get node agent-1 -o jsonpath={.status.addresses[0].address}", |address| address == "192.168.1.3")?;
    answers()
}

/// Sends each connection to the next server.
fn balance(balancer: &Host, servers: &[Host]) -> anyhow::Result<()> {
    let turns: Vec<_> =
        servers.iter().enumerate().map(|(turn, it)| format!("{turn} : {} . 6443", it.address)).collect();
    balancer.run("sysctl -w net.ipv4.ip_forward=1")?;
    balancer.run(&format!(
        "nft flush ruleset; table ip balancer {{ chain out {{ type nat hook postrouting priority srcnat; masquerade; }}; \
         chain in {{ type nat hook prerouting priority dstnat; \
         tcp dport 7443 dnat ip addr . port to numgen inc mod {} map {{ {} }}; }}; }}",
        turns.len(),
        turns.join(", ")
    ))?;
    Ok(())
}

fn join(hosts: &mut [Host], balancer: &Host) -> anyhow::Result<()> {
    hosts[0].run(CLOSE_KUBELET)?;
    hosts[0].launch("server --cluster-init")?;
    let token = hosts[0].token()?;
    let further = format!("server --disable-agent -s https://{}:6443 -t {token}", hosts[0].address);
    for (server, count) in hosts[1..3].iter_mut().zip(2..) {
        server.launch(&further)?;
        wait_members(server, count)?;
    }

    for agent in &mut hosts[3..] {
        agent.launch(&format!("agent -s https://{}:7443 -t {token}", balancer.address))?;
    }
    wait_nodes(&hosts[0].kubectl()?, hosts, NODES.len())
}

/// Each pod has the name of its node.
pub fn run_pods(k: &Kubectl, nodes: &[&str]) -> anyhow::Result<()> {
    for node in nodes {
        // Without a token, it also starts on an agent that reaches no server.
        let spec = format!(r#"{{"spec":{{"nodeName":"{node}","automountServiceAccountToken":false}}}}"#);
        k.run(&format!("run {node} --image=coracle.invalid/web:v1 '--overrides={spec}'"))?;
    }
    for pod in nodes {
        k.until(&format!("get pod {pod} -o jsonpath={{.status.phase}}"), |phase| phase == "Running")?;
    }
    eventually(|| streams_pass(k, nodes))
}

pub fn streams_pass(k: &Kubectl, pods: &[&str]) -> anyhow::Result<()> {
    for pod in pods {
        let answer = k.feed(&format!("exec -i {pod} -- sh -c 'cat; hostname'"), "from ")?;
        ensure!(answer.trim() == format!("from {pod}"), "{pod} answers {answer:?}");
        k.run(&format!("logs {pod}"))?;
    }
    Ok(())
}

fn everything_passes(k: &Kubectl) -> anyhow::Result<()> {
    streams_pass(k, &NODES)?;
    let bytes = k.run("get --raw /api/v1/namespaces/default/services/agent-2/proxy/bytes/3000000")?.len();
    ensure!(bytes == 3_000_000, "{bytes} bytes came through the proxy");
    k.until("top pods", |table| NODES.iter().all(|pod| table.contains(pod)))?;

    let mut forward = k.start("port-forward pod/agent-1 18080:8080")?;
    let answer = eventually(|| host::shell("curl -s -m 3 http://127.0.0.1:18080/hostname"));
    forward.kill()?;
    forward.wait()?;
    ensure!(answer?.trim() == "agent-1", "port-forward has reached another pod");
    Ok(())
}

fn extensions_answer(server: &Host) -> anyhow::Result<()> {
    let tests = conformance::run::choose(&["mutate_config_maps", "a_server_of_its_own"])?.unwrap_or_default();
    let kubeconfig = server.kubeconfig_at(&server.address)?;
    let label = |test: &str| testkit::TestLabel {
        name: format!("{test} through a tunnel"),
        repeat: "test/suites/e2e/run agents_need_only_outbound_connections".to_owned(),
    };
    tokio::runtime::Runtime::new()?.block_on(async {
        conformance::run::run(&conformance_client(&kubeconfig).await?, &Kubectl::new(&kubeconfig), tests, label).await
    })
}

/// The test sends the heartbeats of a killed agent, which then looks like a stock kubelet behind a firewall.
fn named_without_tunnel(k: &Kubectl, agent: &mut Host) -> anyhow::Result<()> {
    const HEARTBEAT: Duration = Duration::from_secs(4);
    let message = r#"{.status.conditions[?(@.type=="KubeletUnreachable")].message}"#;
    let verdict = format!("get node {} -o 'jsonpath={message}'", agent.name);

    agent.kill()?;
    Wait::every(HEARTBEAT).until_blocking(|| {
        let renewal = serde_json::json!({"spec": {"renewTime": format!("{:.6}", Timestamp::now())}});
        k.run(&format!("-n kube-node-lease patch lease {} --type=merge -p '{renewal}'", agent.name))?;
        let said = k.until_ok(&verdict)?;
        ensure!(said.contains(&format!("{}:10250", agent.address)), "the node says {said:?}");
        Ok(())
    })?;

    agent.relaunch()?;
    k.until(&verdict, str::is_empty).map(drop)
}
