//! Stands in for a plugin that enforces NetworkPolicies. Like Calico, it knows only the addresses and labels of the pods in
//! the API, and judges packets after their translation. It shares no code with Coracle.

use serde_json::Value;

use crate::hosts::Host;
use crate::kubectl::Kubectl;

/// Gives all hosts the rules for the present pods and policies.
pub fn enforce(k: &Kubectl, hosts: &[Host]) -> anyhow::Result<()> {
    let all: Value = serde_json::from_str(&k.run("get pods,networkpolicies -A -o json")?)?;
    let (pods, policies): (Vec<_>, Vec<_>) = list(&all["items"]).iter().partition(|item| item["kind"] == "Pod");

    for host in hosts {
        let local = || pods.iter().filter(|pod| pod["spec"]["nodeName"] == *host.name);
        let [egress, ingress] = [EGRESS, INGRESS]
            .map(|direction| local().map(|pod| direction.rules(pod, &pods, &policies)).collect::<String>());
        // Open connections are judged too, so that the gateway's pool hides nothing.
        let known = "ct direction reply accept; meta l4proto ipv6-icmp accept";
        let script = format!(
            "table inet stand_in\ndelete table inet stand_in\ntable inet stand_in {{
                chain from-pods {{\n{egress}}}
                chain to-pods {{\n{ingress}}}
                chain through {{ type filter hook forward priority 0; {known}; jump from-pods; jump to-pods; }}
                chain to-node {{ type filter hook input priority 0; {known}; jump from-pods; }}
            }}\n"
        );
        host.write("etc/filter.nft", &script)?;
        host.run("nft -f /etc/coracle/filter.nft")?;
    }
    Ok(())
}

struct PolicyDirection {
    policy_type: &'static str,
    peers: &'static str,
    own_end: &'static str,
    other_end: &'static str,
}

const EGRESS: PolicyDirection =
    PolicyDirection { policy_type: "Egress", peers: "to", own_end: "saddr", other_end: "daddr" };
const INGRESS: PolicyDirection =
    PolicyDirection { policy_type: "Ingress", peers: "from", own_end: "daddr", other_end: "saddr" };

impl PolicyDirection {
    fn rules(&self, pod: &Value, pods: &[&Value], policies: &[&Value]) -> String {
        let mut selecting = policies.to_vec();
        selecting.retain(|policy| {
            selects(&policy["spec"], policy, pod)
                && list(&policy["spec"]["policyTypes"]).contains(&self.policy_type.into())
        });
        if selecting.is_empty() {
            return String::new();
        }

        let mut script = String::new();
        for (family, address) in addresses(pod) {
            let own = format!("{family} {} {address}", self.own_end);
            for policy in &selecting {
                for rule in list(&policy["spec"][self.policy_type.to_lowercase()]) {
                    for peer in self.peer_matches(rule, policy, family, pods) {
                        script.extend(port_matches(rule).iter().map(|port| format!("{own} {peer} {port} return\n")));
                    }
                }
            }
            script += &format!("{own} drop\n");
        }
        script
    }

    fn peer_matches(&self, rule: &Value, policy: &Value, family: &str, pods: &[&Value]) -> Vec<String> {
        let peers = list(&rule[self.peers]);
        if peers.is_empty() {
            return vec![String::new()];
        }
        let chosen = pods.iter().filter(|pod| peers.iter().any(|peer| selects(peer, policy, pod)));
        let of_family = chosen.flat_map(|pod| addresses(pod)).filter(|(other, _)| *other == family);
        of_family.map(|(_, address)| format!("{family} {} {address}", self.other_end)).collect()
    }
}

fn port_matches(rule: &Value) -> Vec<String> {
    let text =
        |port: &Value| format!("{} dport {}", if port["protocol"] == "UDP" { "udp" } else { "tcp" }, port["port"]);
    match list(&rule["ports"]) {
        [] => vec![String::new()],
        ports => ports.iter().map(text).collect(),
    }
}

/// The scenarios use only `matchLabels`, and of a namespace's labels only its name.
fn selects(selectors: &Value, policy: &Value, pod: &Value) -> bool {
    let matches = |selector: &Value, labels: &Value| {
        selector["matchLabels"].as_object().into_iter().flatten().all(|(key, value)| labels[key] == *value)
    };
    let namespace = &pod["metadata"]["namespace"];
    let is_in_namespace = match selectors.get("namespaceSelector") {
        Some(selector) => matches(selector, &serde_json::json!({"kubernetes.io/metadata.name": namespace})),
        None => policy["metadata"]["namespace"] == *namespace,
    };
    is_in_namespace && matches(&selectors["podSelector"], &pod["metadata"]["labels"])
}

/// Each address with nft's name of its family.
fn addresses(pod: &Value) -> impl Iterator<Item = (&'static str, &str)> {
    let all = list(&pod["status"]["podIPs"]).iter().filter_map(|entry| entry["ip"].as_str());
    all.map(|address| (if address.contains(':') { "ip6" } else { "ip" }, address))
}

fn list(value: &Value) -> &[Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
