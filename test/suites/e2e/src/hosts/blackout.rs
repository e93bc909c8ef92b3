//! A whole site loses power, and its machines return one by one. No order may look like a restored or a blank disk.

use anyhow::ensure;

use super::application::{self, LOAD_BALANCER_IP, SERVERS, VIP};
use super::remedies::until_clean;
use super::together::step;
use super::{Host, explained, traffic, wait_nodes};
use crate::kubectl::eventually;

/// The first server of an order has missed the last write.
const ORDERS: [[usize; SERVERS]; 6] = [[0, 1, 2], [2, 0, 1], [1, 2, 0], [1, 0, 2], [0, 2, 1], [2, 1, 0]];
const WAITS: &str = "waiting for the other servers";

pub fn site_returns_in_any_order() -> anyhow::Result<()> {
    explained(application::hosts()?, |hosts| {
        application::start(hosts, "")?;
        for (round, order) in ORDERS.into_iter().enumerate() {
            step(&format!("the servers return in the order {order:?}"), || {
                cut_power(hosts, order[0], &format!("last-{round}"))?;
                switch_on(hosts, order, round.is_multiple_of(2))?;
                check_site(hosts, round)
            })?;
        }
        until_clean(&hosts[0])
    })
}

/// The server `first_off` misses the last write, which creates the ConfigMap `mark`.
fn cut_power(hosts: &mut [Host], first_off: usize, mark: &str) -> anyhow::Result<()> {
    hosts[first_off].reboot()?;
    let k = hosts[(first_off + 1) % SERVERS].kubectl()?;
    eventually(|| k.apply(&format!("{{apiVersion: v1, kind: ConfigMap, metadata: {{name: {mark}}}}}")))?;
    let mut others = hosts.iter_mut().enumerate().filter(|(number, _)| *number != first_off);
    others.try_for_each(|(_, host)| host.reboot())
}

fn switch_on(hosts: &mut [Host], [first, second, third]: [usize; SERVERS], agents_first: bool) -> anyhow::Result<()> {
    let (servers, agents) = hosts.split_at_mut(SERVERS);
    let (early, late) = agents.split_at_mut(if agents_first { agents.len() } else { 0 });
    early.iter_mut().try_for_each(Host::relaunch)?;

    servers[first].relaunch_until(&[WAITS])?;
    servers[second].relaunch()?;
    servers[second].kubectl_at(VIP)?.until_ok("get namespace default")?;
    servers[third].relaunch()?;
    late.iter_mut().try_for_each(Host::relaunch)
}

fn check_site(hosts: &mut [Host], round: usize) -> anyhow::Result<()> {
    let k = hosts[0].kubectl()?;
    let count = hosts.len();
    wait_nodes(&k, hosts, count)?;
    for server in &hosts[..SERVERS] {
        let marks = eventually(|| server.coracle("kubectl get configmaps -o name"))?;
        ensure!(marks.matches("last-").count() == round + 1, "{} has only {marks}", server.name);
    }
    eventually(|| traffic::ask(LOAD_BALANCER_IP, 80).and_then(|_| traffic::ask(VIP, 80))).map(drop)
}
