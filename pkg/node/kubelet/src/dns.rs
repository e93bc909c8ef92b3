//! Generates the resolv.conf and hosts files of pods. Follows `k8s.io/kubernetes/pkg/kubelet/network/dns`.

use component_base::resolv_conf::ResolvConf;
use cri::v1;
use k8s_openapi::api::core::v1::Pod;
use kubelet_base::pod::PodExt as _;

use crate::config::Config;

/// The limits of the C library's resolver.
const SERVERS_MAX: usize = 3;
const SEARCHES_MAX: usize = 32;
const SEARCH_CHARACTERS_MAX: usize = 2048;

/// The DNS configuration for the pod's DNS policy.
pub fn pod_dns(pod: &Pod, config: &Config) -> v1::DnsConfig {
    let spec = pod.pod_spec();
    let policy = spec.dns_policy.as_deref().unwrap_or("ClusterFirst");
    let cluster = !config.cluster_dns.is_empty()
        && (policy == "ClusterFirstWithHostNet" || policy == "ClusterFirst" && !pod.host_network());
    let mut dns = match policy {
        "None" => ResolvConf::default(),
        _ if cluster => cluster_dns(pod, config),
        _ if pod.host_network() => config.resolv_conf.read(),
        _ => config.resolv_conf.read_for_pod_network(&config.cluster_dns),
    };
    if let Some(extra) = &spec.dns_config {
        append_new(&mut dns.servers, extra.nameservers.iter().flatten().cloned());
        append_new(&mut dns.searches, extra.searches.iter().flatten().cloned());
        let options = extra.options.iter().flatten().map(|o| {
            let name = o.name.clone().unwrap_or_default();
            o.value.as_ref().filter(|value| !value.is_empty()).map_or(name.clone(), |value| format!("{name}:{value}"))
        });
        dns.set_options(options);
    }
    limit(&mut dns);
    v1::DnsConfig { servers: dns.servers, searches: dns.searches, options: dns.options }
}

fn cluster_dns(pod: &Pod, config: &Config) -> ResolvConf {
    let domain = &config.cluster_domain;
    let mut searches = vec![format!("{}.svc.{domain}", pod.namespace()), format!("svc.{domain}"), domain.clone()];
    append_new(&mut searches, config.resolv_conf.read().searches.into_iter());
    let servers = config.cluster_dns.iter().map(ToString::to_string).collect();
    ResolvConf { servers, searches, options: vec!["ndots:5".to_owned()] }
}

fn append_new(list: &mut Vec<String>, more: impl Iterator<Item = String>) {
    for item in more {
        if !list.contains(&item) {
            list.push(item);
        }
    }
}

fn limit(dns: &mut ResolvConf) {
    dns.servers.truncate(SERVERS_MAX);
    dns.searches.truncate(SEARCHES_MAX);
    while dns.searches.iter().map(|s| s.len() + 1).sum::<usize>() > SEARCH_CHARACTERS_MAX + 1 {
        dns.searches.pop();
    }
}

/// The pod's `/etc/hosts`: its own names and aliases or, on the host network, the node's file and the aliases.
pub fn hosts_file(pod: &Pod, ips: &[String], hostname: &str, domain: &str, node_hosts: &str) -> String {
    let mut text = if pod.host_network() {
        format!("# Kubernetes-managed hosts file (host network).\n{node_hosts}")
    } else {
        let mut text = String::from(
            "# Kubernetes-managed hosts file.\n127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n\
             fe00::0\tip6-localnet\nfe00::0\tip6-mcastprefix\nfe00::1\tip6-allnodes\nfe00::2\tip6-allrouters\n",
        );
        for ip in ips {
            let names =
                if domain.is_empty() { hostname.to_owned() } else { format!("{hostname}.{domain}\t{hostname}") };
            text.push_str(&format!("{ip}\t{names}\n"));
        }
        text
    };
    let aliases = pod.pod_spec().host_aliases.as_deref().unwrap_or_default();
    if !aliases.is_empty() {
        text.push_str("\n# Entries added by HostAliases.\n");
        for alias in aliases {
            text.push_str(&format!(
                "{}\t{}\n",
                alias.ip,
                alias.hostnames.iter().flatten().cloned().collect::<Vec<_>>().join("\t")
            ));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn dns(spec: serde_json::Value) -> v1::DnsConfig {
        let mut config = Config::for_tests();
        config.cluster_dns = vec!["10.43.0.10".parse().expect("an address")];
        let of_node = ResolvConf::parse("nameserver 9.9.9.9\nsearch corp.example # x\noptions rotate\n");
        config.resolv_conf = crate::resolv_conf::ResolvConfSource::Fixed(of_node);
        let pod = json!({"metadata": {"name": "p", "namespace": "n"}, "spec": spec});
        pod_dns(&serde_json::from_value(pod).expect("a pod"), &config)
    }

    #[test]
    fn policies() {
        let cluster = dns(json!({}));
        assert_eq!(cluster.servers, ["10.43.0.10"]);
        assert_eq!(cluster.searches, ["n.svc.cluster.local", "svc.cluster.local", "cluster.local", "corp.example"]);
        assert_eq!(cluster.options, ["ndots:5"]);
        assert_eq!(dns(json!({"hostNetwork": true})).servers, ["9.9.9.9"]);
        assert_eq!(dns(json!({"hostNetwork": true, "dnsPolicy": "ClusterFirstWithHostNet"})).servers, ["10.43.0.10"]);
        assert_eq!(dns(json!({"dnsPolicy": "Default"})).options, ["rotate"]);
        let own = json!({"dnsPolicy": "None", "dnsConfig": {"nameservers": ["1.1.1.1"],
            "options": [{"name": "ndots", "value": "2"}, {"name": "edns0"}]}});
        let own = dns(own);
        assert_eq!((own.servers, own.options), (vec!["1.1.1.1".into()], vec!["ndots:2".into(), "edns0".into()]));
        let merged = dns(json!({"dnsConfig": {"options": [{"name": "ndots", "value": "1"}]}}));
        assert_eq!(merged.options, ["ndots:1"]);
    }

    #[test]
    fn hosts_have_aliases() {
        let pod = json!({"spec": {"hostAliases": [{"ip": "1.2.3.4", "hostnames": ["a", "b"]}]}});
        let pod: Pod = serde_json::from_value(pod).expect("a pod");
        let text = hosts_file(&pod, &["10.42.0.2".into()], "p", "s.n.svc.cluster.local", "");
        assert!(text.contains("10.42.0.2\tp.s.n.svc.cluster.local\tp\n"), "{text}");
        assert!(text.ends_with("# Entries added by HostAliases.\n1.2.3.4\ta\tb\n"), "{text}");
    }
}
