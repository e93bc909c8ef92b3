//! Opens host firewalls that would block traffic between pods, to the node's DNS or to the outside. An `accept` in our
//! own table cannot override a `drop` in another one, so the exception must go into the firewall itself.

use std::path::Path;
use std::process::{Command, Stdio};

use families::{Family, HasFamily as _, PerFamily};
use ipnet::IpNet;

/// The file in the data folder that records the ranges added to firewalld, one per line, for `coracle-uninstall`.
const NOTE: &str = "firewalld";

/// Lets pod traffic through the host's firewall. Pods may work even if this fails, so a failure is only logged.
pub fn accept_pods(cluster: &PerFamily<IpNet>, data_dir: &Path) {
    for range in cluster.iter() {
        through_iptables(*range);
    }
    through_firewalld(cluster, &data_dir.join(NOTE));
}

/// Docker and ufw drop forwarded packets by default; ufw also drops packets from pods to the node, including DNS.
fn through_iptables(cluster: IpNet) {
    let program = match cluster.family() {
        Family::V4 => "iptables",
        Family::V6 => "ip6tables",
    };
    for (chain, directions) in [("FORWARD", &["-s", "-d"][..]), ("INPUT", &["-s"])] {
        let Some(rules) = answer(program, &["-w", "5", "-S", chain]) else { return };
        if !rules.lines().any(|line| line == format!("-P {chain} DROP")) {
            continue;
        }
        for direction in directions.iter().filter(|direction| !is_accepted(&rules, chain, direction, cluster)) {
            let cluster = cluster.to_string();
            let comment = ["-m", "comment", "--comment", "coracle pods", "-j", "ACCEPT"];
            let insert = [&["-w", "5", "-I", chain, direction, cluster.as_str()], &comment[..]].concat();
            match answer(program, &insert) {
                Some(_) => {
                    tracing::info!(
                        cluster,
                        chain,
                        direction,
                        "host firewall drops packets by default; allowing pod traffic"
                    );
                }
                None => {
                    tracing::warn!(cluster, chain, "host firewall drops pod traffic, and allowing it failed")
                }
            }
        }
    }
}

fn is_accepted(rules: &str, chain: &str, direction: &str, cluster: IpNet) -> bool {
    let ours = format!("-A {chain} {direction} {cluster} ");
    rules.lines().any(|line| line.starts_with(&ours) && line.ends_with("-j ACCEPT"))
}

/// firewalld rejects traffic that no zone allows. Adds the pod ranges to its zone `trusted`, both now and permanently.
fn through_firewalld(cluster: &PerFamily<IpNet>, note: &Path) {
    if answer("firewall-cmd", &["--state"]).is_none() {
        return;
    }
    for range in cluster.iter() {
        for lasting in [&[][..], &["--permanent"]] {
            let ask = |verb: &str| {
                let source = format!("--{verb}-source={range}");
                answer("firewall-cmd", &[lasting, &["--zone=trusted", &source]].concat())
            };
            if ask("query").is_some() {
                continue;
            }
            match ask("add") {
                Some(_) => {
                    tracing::info!(cluster = %range, ?lasting, "added the pod range to firewalld's zone trusted");
                    let _ = std::fs::write(note, cluster.to_string().replace(',', "\n"));
                }
                None => tracing::warn!(
                    "firewalld blocks pod traffic; allow it with: \
                     firewall-cmd --permanent --zone=trusted --add-source={range} && firewall-cmd --reload"
                ),
            }
        }
    }
}

/// The output of a program; `None` if it is missing or fails.
fn answer(program: &str, arguments: &[&str]) -> Option<String> {
    let mut command = Command::new(program);
    command.args(arguments).stdin(Stdio::null()).stderr(Stdio::null());
    let output = command.output().ok().filter(|output| output.status.success())?;
    Some(String::from_utf8_lossy(&output.stdout).into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn own_rules_are_known_again() {
        let rules = "-P FORWARD DROP\n-A FORWARD -s 10.42.0.0/16 -m comment --comment \"coracle pods\" -j ACCEPT\n\
                     -A FORWARD -d 10.42.0.0/16 -j DROP\n";
        let cluster = "10.42.0.0/16".parse().unwrap();
        assert!(is_accepted(rules, "FORWARD", "-s", cluster));
        assert!(!is_accepted(rules, "FORWARD", "-d", cluster));
        assert!(!is_accepted(rules, "INPUT", "-s", cluster));
    }
}
