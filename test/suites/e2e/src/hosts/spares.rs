//! Spare pods: a lost machine makes them, and lesser faults do not.

use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread::sleep;
use std::time::Duration;

use anyhow::{anyhow, ensure};
use testkit::{HANG_LIMIT, Wait};

use super::scenarios::{explained, wait_nodes};
use super::together::{hosts, start, step};
use super::{Host, traffic};
use crate::kubectl::{Kubectl, eventually};

/// Generous for a busy machine, but over before a node is NotReady, which would also give it spares.
const SUSPICION_LIMIT: Duration = Duration::from_secs(30);
/// A false alarm would have come by then.
const AFTERWARDS: Duration = Duration::from_secs(8);
const REQUEST_PERIOD: Duration = Duration::from_millis(20);
const SERVICE_IP: &str = "10.43.0.80";
/// One pod that prefers the node `FIRST`, and then an agent.
const WEB: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: APP}
spec:
  selector: {matchLabels: {app: APP}}
  template:
    metadata: {labels: {app: APP}}
    spec:
      terminationGracePeriodSeconds: 1
      affinity:
        nodeAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
          - {weight: 100, preference: {matchFields: [{key: metadata.name, operator: In, values: [FIRST]}]}}
          - {weight: 40, preference: {matchFields: [{key: metadata.name, operator: In, values: [agent-1]}]}}
      containers:
      - {name: main, image: 'coracle.invalid/web:v1', volumeMounts: [{name: data, mountPath: /data}]}
      volumes: [{name: data, emptyDir: {}}]
";

/// Starts a Deployment with one pod on this node, and returns the pod's name.
fn deploy(k: &Kubectl, app: &str, node: &str) -> anyhow::Result<String> {
    k.until("get nodes -o jsonpath={.items[*].spec.taints}", |taints| taints.trim().is_empty())?;
    k.apply(&WEB.replace("APP", app).replace("FIRST", node))?;
    k.run(&format!("wait --for=condition=Available deployment/{app}"))?;
    k.run(&format!(
        "get pods -l app={app} --field-selector spec.nodeName={node} -o jsonpath={{.items[0].metadata.name}}"
    ))
}

/// Waits until the Service answers a client on this host, and returns the name of the pod that did.
pub(super) fn answer(client: &Host, limit: Duration) -> anyhow::Result<String> {
    Wait::polling().within(limit).until_blocking(|| traffic::from(&client.proc_dir(), || traffic::ask(SERVICE_IP, 80)))
}

pub(super) fn serve(k: &Kubectl, node: &str, client: &Host) -> anyhow::Result<String> {
    deploy(k, "web", node)?;
    k.run(&format!("expose deployment web --port=80 --target-port=8080 --cluster-ip={SERVICE_IP}"))?;
    answer(client, HANG_LIMIT)
}

/// Waits until no other pod of `web` exists, not even one that is being deleted.
pub(super) fn until_alone(k: &Kubectl, pod: &str) -> anyhow::Result<()> {
    k.until("get pods -l app=web -o jsonpath={.items[*].metadata.name}", |names| names == pod).map(drop)
}

/// Cuts the power of the original's host. Returns the name of the spare.
fn cut_power(k: &Kubectl, victim: &mut Host, client: &Host, original: &str) -> anyhow::Result<String> {
    let address = k.run(&format!("get pod {original} -o jsonpath={{.status.podIP}}"))?;
    let spare = step("a spare answers after the power cut", || {
        victim.switch_off()?;
        answer(client, SUSPICION_LIMIT)
    })?;
    // A later connection from the same port would follow such an entry to the dead pod.
    Wait::polling().within(SUSPICION_LIMIT).until_blocking(|| {
        let waiting = client.run(&format!("conntrack -L -p tcp --state SYN_SENT --reply-src {address}"))?;
        ensure!(waiting.trim().is_empty(), "connections still go to the original: {waiting}");
        Ok(())
    })?;
    let stands_in_for =
        k.run(&format!(r"get pod {spare} -o 'jsonpath={{.metadata.annotations.coracle\.io/spare-for}}'"))?;
    ensure!(stands_in_for == original, "{spare} is no spare for {original}");
    is_relieved(k, original, &spare)?;
    Ok(spare)
}

/// The Service has only the spare, and the original is not being deleted.
pub(super) fn is_relieved(k: &Kubectl, original: &str, spare: &str) -> anyhow::Result<()> {
    k.until("get endpointslices -l kubernetes.io/service-name=web -o jsonpath={..targetRef.name}", |pods| {
        pods == spare
    })?;
    k.run("rollout status deployment/web")?;
    let deleted = k.run(&format!("get pod {original} -o jsonpath={{.metadata.deletionTimestamp}}"))?;
    ensure!(deleted.is_empty(), "the original was deleted at {deleted}");
    Ok(())
}

/// Waits until the original is alone again. Every request to the Service must succeed meanwhile.
fn until_handed_back(k: &Kubectl, client: &Host, original: &str) -> anyhow::Result<()> {
    let network = client.proc_dir();
    std::thread::scope(|scope| {
        let (running, done) = channel::<()>();
        let asking = scope.spawn(move || {
            traffic::from(&network, move || {
                while done.recv_timeout(REQUEST_PERIOD) == Err(RecvTimeoutError::Timeout) {
                    traffic::ask(SERVICE_IP, 80)?;
                }
                Ok(())
            })
        });
        until_alone(k, original)?;
        drop(running);
        asking.join().map_err(|_| anyhow!("the client panicked"))?
    })?;
    ensure!(answer(client, HANG_LIMIT)? == original, "the original does not answer");
    Ok(())
}

/// The agent's cable is out until a spare answers, and then its power is off. Its pod keeps its files through both.
pub fn leave_the_original() -> anyhow::Result<()> {
    explained(hosts(1, 1)?, |hosts| {
        step("nodes are Ready", || start(hosts, 1, ""))?;
        let [server, agent] = hosts else { anyhow::bail!("two hosts") };
        let k = server.kubectl()?;
        let original = serve(&k, &agent.name, server)?;
        k.run("create poddisruptionbudget web --selector=app=web --min-available=1")?;
        k.run("exec deployment/web -- touch /data/precious")?;

        agent.unplug()?;
        let spare = step("a spare answers", || answer(server, SUSPICION_LIMIT))?;
        is_relieved(&k, &original, &spare)?;
        agent.plug_in()?;
        step("the cable is back", || until_handed_back(&k, server, &original))?;
        k.until_ok("exec deployment/web -- test -e /data/precious")?;

        cut_power(&k, agent, server, &original)?;
        agent.boot()?;
        agent.relaunch()?;
        step("the power is back", || until_handed_back(&k, server, &original))?;
        k.until_ok("exec deployment/web -- test -e /data/precious").map(drop)
    })
}

/// One server and its agent. The agent returns from a first outage before the spare runs, and never from a second one.
pub fn follow_an_agent() -> anyhow::Result<()> {
    explained(hosts(1, 1)?, |hosts| {
        step("nodes are Ready", || start(hosts, 1, ""))?;
        let [server, agent] = hosts else { anyhow::bail!("two hosts") };
        let k = server.kubectl()?;
        let original = serve(&k, &agent.name, server)?;

        // The spare cannot start, so the node is sure to return first.
        k.run("cordon server-1")?;
        agent.unplug()?;
        step("a spare is made", || k.within(SUSPICION_LIMIT, "get pods -o name", |pods| pods.lines().count() == 2))?;
        agent.plug_in()?;
        step("the spare is removed", || until_alone(&k, &original))?;
        let taints = k.run("get node agent-1 -o jsonpath={.spec.taints[*].effect}")?;
        ensure!(taints == "PreferNoSchedule", "the node that returned has the taints {taints:?}");

        k.run("uncordon server-1")?;
        cut_power(&k, agent, server, &original).map(drop)
    })
}

/// The pod's machine also leads the store, the controllers and the scheduler. The spare starts on an agent.
pub fn follow_a_leader() -> anyhow::Result<()> {
    explained(hosts(3, 1)?, |hosts| {
        step("nodes are Ready", || start(hosts, 3, ""))?;
        let [first, second, _, agent] = hosts else { anyhow::bail!("four hosts") };
        let k = second.kubectl()?;
        let original = serve(&k, &first.name, agent)?;
        // Usually the first server has them all, but a busy machine may move them.
        let holders = "-n kube-system get lease kube-controller-manager kube-scheduler -o jsonpath={..holderIdentity}";
        println!("  Leases: {}\n  store: {}", k.run(holders)?, k.run("get --raw /v1-coracle/servers")?);
        cut_power(&k, first, agent, &original)?;

        first.boot()?;
        first.relaunch()?;
        step("the machine is back, and the spare goes", || until_alone(&k, &original))?;
        step("its taint ends", || k.until("get node server-1 -o jsonpath={.spec.taints}", str::is_empty))?;
        until_alone(&k, &original)
    })
}

/// Runs `fault` on three servers and an agent, each with the only pod of a Deployment. Nobody may be suspected.
pub(super) fn without_alarm(
    hosts: &mut [Host],
    fault: impl FnOnce(&mut [Host]) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    let k = hosts[0].kubectl()?;
    hosts.iter().try_for_each(|host| deploy(&k, &host.name, &host.name).map(drop))?;
    let pods = k.run("get pods -o name")?;
    fault(hosts)?;
    sleep(AFTERWARDS);
    for host in hosts.iter_mut() {
        host.check_alive()?;
        ensure!(!host.log_tail(usize::MAX).contains("node is suspected"), "{} has suspected a node", host.name);
    }
    let (now, events) = eventually(|| Ok((k.run("get pods -o name")?, k.run("get events")?)))?;
    ensure!(now == pods && !events.contains("SpareCreated"), "the pods {pods} became {now}");
    Ok(())
}

pub fn none_from_short_outages() -> anyhow::Result<()> {
    explained(hosts(3, 1)?, |hosts| {
        step("nodes are Ready", || start(hosts, 3, ""))?;
        without_alarm(hosts, |hosts| {
            for number in [0, 3] {
                step(&format!("a cut of 2 s at {}", hosts[number].name), || cut_briefly(&mut hosts[number]))?;
            }
            for number in [0, 3] {
                step(&format!("a crash on {}", hosts[number].name), || restart(hosts, number, Host::kill, AFTERWARDS))?;
            }
            step("a rolling upgrade", || {
                (0..hosts.len()).try_for_each(|number| restart(hosts, number, Host::terminate, Duration::ZERO))
            })?;
            step("an agent that drops only pings", || drop_pings(hosts))?;
            hosts[3].run("ip rule add to 10.42.0.0/16 ipproto tcp sport 10000-10999 blackhole")?;
            step("an agent that drops pings and connections, but not for its pods", || drop_pings(hosts))
        })
    })
}

fn cut_briefly(host: &mut Host) -> anyhow::Result<()> {
    host.unplug()?;
    sleep(Duration::from_secs(2));
    host.plug_in()?;
    sleep(AFTERWARDS);
    Ok(())
}

/// Stops Coracle on a host, starts it after `pause`, and waits until its node answers through the API.
fn restart(
    hosts: &mut [Host],
    number: usize,
    stop: fn(&mut Host) -> anyhow::Result<()>,
    pause: Duration,
) -> anyhow::Result<()> {
    stop(&mut hosts[number])?;
    sleep(pause);
    hosts[number].relaunch()?;
    let k = hosts[number.min(2)].kubectl()?;
    k.until_ok(&format!("get --raw /api/v1/nodes/{}/proxy/healthz", hosts[number].name))?;
    let count = hosts.len();
    wait_nodes(&k, hosts, count)
}

fn drop_pings(hosts: &[Host]) -> anyhow::Result<()> {
    for value in [1, 0] {
        hosts[3].run(&format!("sysctl -w net.ipv4.icmp_echo_ignore_all={value}"))?;
        sleep(AFTERWARDS);
    }
    ensure!(hosts[0].log_tail(100).contains("answers no pings"), "the log does not name the blocked pings");
    Ok(())
}
