//! Tries what the network of a node needs from nft and the kernel.

use cni::bridge_filter;
use cni::trial::{KernelFeature, try_all};
use families::{HasFamily as _, PerFamily};
use ipnet::IpNet;

use crate::finding::HostCheckResult;

const FOR_RULES: &str = "install nft 1.0.1 or later, and boot Linux 5.13 or later with the modules nf_tables, nft_chain_nat, nft_nat, \
                         nft_masq, nft_ct, nft_numgen, nft_fib and nft_reject";
const FOR_VXLAN: &str = "modprobe vxlan (Ubuntu has it in linux-modules-extra on some machines, and before 24.04 in \
                         linux-modules-extra-raspi on a Raspberry Pi), or set --flannel-backend=host-gw";

/// The settings that decide what a node uses.
pub struct NetworkUse {
    pub cluster_cidr: PerFamily<IpNet>,
    pub flannel_backend: String,
    pub disable: Vec<String>,
}

struct NetworkTrial {
    what: String,
    feature: KernelFeature,
    remedy: &'static str,
}

impl NetworkUse {
    pub fn has_own_pod_network(&self) -> bool {
        self.flannel_backend != "none"
    }

    /// The built-in network routes between pods, but another plugin may bridge them.
    pub fn needs_bridge_filter(&self) -> bool {
        !self.has_own_pod_network() && !self.disable.iter().any(|part| part == "proxy")
    }

    fn check_bridge_filter(&self) -> HostCheckResult {
        let off = self.cluster_cidr.families().find(|family| bridge_filter::is_on(*family) != Some(true));
        let setting = off.map(|family| bridge_filter::setting(family).replace('/', "."));
        HostCheckResult {
            what: "br_netfilter, for Services under a plugin with a bridge, such as flannel".to_owned(),
            remedy: setting
                .map(|name| format!("modprobe br_netfilter && sysctl {name}=1; a node tries that when it starts")),
            needed: false,
        }
    }

    /// Blocks for some tens of milliseconds, and needs root.
    pub fn check(&self) -> Vec<HostCheckResult> {
        let trials = self.trials();
        let outcomes = match try_all(trials.iter().map(|trial| &trial.feature)) {
            Ok(outcomes) => outcomes,
            Err(error) => {
                let remedy = with_cause("run with CAP_SYS_ADMIN on a kernel with CONFIG_NET_NS", error);
                return vec![HostCheckResult {
                    what: "network namespaces".to_owned(),
                    remedy: Some(remedy),
                    needed: true,
                }];
            }
        };
        let finding = |(trial, outcome): (NetworkTrial, Result<(), cni::Error>)| HostCheckResult {
            what: trial.what,
            remedy: outcome.err().map(|error| with_cause(trial.remedy, error)),
            // A single node works without these.
            needed: !matches!(
                trial.feature,
                KernelFeature::Vxlan | KernelFeature::WireGuard | KernelFeature::Conntrack
            ),
        };
        let bridge_filter = self.needs_bridge_filter().then(|| self.check_bridge_filter());
        trials.into_iter().zip(outcomes).map(finding).chain(bridge_filter).collect()
    }

    fn trials(&self) -> Vec<NetworkTrial> {
        let has_pods = self.has_own_pod_network();
        let runs = |part: &str| !self.disable.iter().any(|disabled| disabled == part);
        let mut all = Vec::new();
        let mut add = |is_used: bool, what: &str, feature, remedy| {
            all.extend(is_used.then(|| NetworkTrial { what: what.to_owned(), feature, remedy }))
        };
        add(has_pods, "bridges", KernelFeature::Bridge, "modprobe bridge, or boot a kernel with CONFIG_BRIDGE");
        add(has_pods, "veth interfaces", KernelFeature::Veth, "modprobe veth, or boot a kernel with CONFIG_VETH");
        add(
            self.flannel_backend == "vxlan",
            "VXLAN, to reach the pods of other nodes",
            KernelFeature::Vxlan,
            FOR_VXLAN,
        );
        add(
            self.flannel_backend == "wireguard-native",
            "the kernel's WireGuard, to reach the pods of other nodes",
            KernelFeature::WireGuard,
            "modprobe wireguard, boot a kernel with CONFIG_WIREGUARD, or keep `wireguard-go coracle-wg` running",
        );
        add(
            has_pods || runs("proxy"),
            "access to conntrack, to move UDP clients to new pods",
            KernelFeature::Conntrack,
            "modprobe nf_conntrack_netlink",
        );
        for pods in self.cluster_cidr.iter().copied() {
            for (is_used, purpose, feature) in [
                (has_pods, "pods", KernelFeature::pod_rules(pods)),
                (runs("proxy"), "Services", KernelFeature::Rules(proxy::rules::trial_script(pods))),
                (runs("dns"), "DNS", KernelFeature::Rules(dns::table::trial_script(pods))),
                (
                    has_pods && runs("network-policy"),
                    "network policies",
                    KernelFeature::Rules(network_policy::trial_script(pods)),
                ),
            ] {
                add(is_used, &format!("nftables features for {purpose} ({})", pods.family()), feature, FOR_RULES);
            }
        }
        all
    }
}

/// One line, with nft's first message and the rule that it refused.
fn with_cause(remedy: &str, error: cni::Error) -> String {
    let cause = format!("{:#}", anyhow::Error::new(error));
    format!("{remedy} ({})", cause.lines().take(2).map(str::trim).collect::<Vec<_>>().join(": "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use component_base::programs::is_installed;

    #[test]
    fn the_machine_of_the_tests_passes_every_trial() {
        if !rustix::process::geteuid().is_root() || !is_installed("nft") {
            eprintln!("SKIPPED: needs root and nftables");
            return;
        }
        let cluster_cidr = "10.42.0.0/16,fd42::/48".parse().unwrap();
        for finding in (NetworkUse { cluster_cidr, flannel_backend: "vxlan".into(), disable: Vec::new() }).check() {
            assert_eq!(finding.remedy, None, "{}", finding.what);
        }
    }
}
