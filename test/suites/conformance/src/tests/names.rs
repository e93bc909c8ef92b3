//! DNS names of Services and pods, as pods see them.

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use crate::Cluster;
use crate::case::Case;
use crate::kinds::{POD, SERVICE};
use crate::samples::{idle, pod_spec};
use crate::visitor::{Visitor, http_port, is_ready, servers, service};
use crate::wait::eventually;

tests!(names:
    hosts_file, of_the_cluster, of_services, partly_qualified, hostname_of_a_pod, subdomain_of_a_pod, external_name,
    own_configuration,
);

/// A pod that looks up names.
struct Querier<'a>(&'a Cluster);

impl<'a> Querier<'a> {
    /// `spec`: fields of the pod, beside its container.
    async fn start(cluster: &'a Cluster, fields: &Value) -> anyhow::Result<Self> {
        let mut spec = pod_spec(idle());
        for (name, value) in fields.as_object().into_iter().flatten() {
            spec[name] = value.clone();
        }
        let pods = cluster.of(POD);
        pods.create(&json!({"metadata": {"name": "querier", "labels": {"app": "querier"}}, "spec": spec})).await?;
        pods.until("querier", "the pod MUST be ready", is_ready).await?;
        Ok(Self(cluster))
    }

    /// Waits until the records of a name, or the names of an IP address, contain each of these texts.
    async fn finds(&self, kind: &str, name: &str, expected: &[&str]) -> anyhow::Result<()> {
        let question = if kind == "ptr" { name.to_owned() } else { format!("-type={kind} {name}") };
        eventually(async || {
            let records = self.0.kubectl(&format!("exec querier -- nslookup {question}")).await?;
            for text in expected {
                ensure!(records.contains(text), "the {kind} records of {name} MUST contain {text}: {records}");
            }
            Ok(())
        })
        .await
    }

    /// Waits until a name has this address.
    async fn leads_to(&self, name: &str, ip: &Value) -> anyhow::Result<()> {
        let ip = ip.as_str().context("an address")?;
        self.finds(if ip.contains(':') { "aaaa" } else { "a" }, name, &[ip]).await
    }

    /// The full name of a Service, or of something below it.
    fn full(&self, name: &str) -> String {
        format!("{name}.{}.svc.cluster.local", self.0.unique)
    }
}

/// A pod with a host name in the domain of the headless Service `group`.
fn member() -> Value {
    json!({"hostname": "member", "subdomain": "group"})
}

/// A headless Service for the querier.
async fn group(cluster: &Cluster) -> anyhow::Result<Value> {
    service(cluster, "group", "querier", json!({"clusterIP": "None", "ports": [{"name": "http", "port": 80}]})).await
}

async fn hosts_file(cluster: &Cluster) -> anyhow::Result<()> {
    group(cluster).await?;
    let full = format!("member.group.{}.svc.cluster.local", cluster.unique);
    Case::new("member")
        .set("spec", "hostname", json!("member"))
        .set("spec", "subdomain", json!("group"))
        .asks(format!("grep -q -w -F -e {full} /etc/hosts && echo full"), "full")
        .asks("grep -q -w member /etc/hosts && echo short", "short")
        .run(cluster)
        .await
}

async fn of_the_cluster(cluster: &Cluster) -> anyhow::Result<()> {
    let server = cluster.within(SERVICE, "default").get("kubernetes").await?;
    let querier = Querier::start(cluster, &json!({})).await?;
    querier.leads_to("kubernetes.default.svc.cluster.local", &server["spec"]["clusterIP"]).await
}

async fn of_services(cluster: &Cluster) -> anyhow::Result<()> {
    let querier = Querier::start(cluster, &json!({})).await?;
    group(cluster).await?;
    let ports = json!([{"name": "http", "port": 80}]);
    let normal = service(cluster, "normal", "querier", json!({"ports": ports})).await?;
    let pod = cluster.of(POD).get("querier").await?;
    let cluster_ip = &normal["spec"]["clusterIP"];
    for (name, ip) in [("group", &pod["status"]["podIP"]), ("normal", cluster_ip)] {
        let full = querier.full(name);
        querier.leads_to(&full, ip).await?;
        querier.finds("srv", &format!("_http._tcp.{full}"), &[" 80 ", &full]).await?;
    }
    querier.finds("ptr", cluster_ip.as_str().context("a ClusterIP")?, &[&querier.full("normal")]).await
}

async fn partly_qualified(cluster: &Cluster) -> anyhow::Result<()> {
    let visitor = Visitor::start(cluster).await?;
    let pods = servers(cluster, "web", 1).await?;
    service(cluster, "normal", "web", json!({"ports": http_port()})).await?;
    service(cluster, "direct", "web", json!({"clusterIP": "None", "ports": [{"port": 8080}]})).await?;
    for (service, port) in [("normal", 80), ("direct", 8080)] {
        for domain in [String::new(), format!(".{}", cluster.unique), format!(".{}.svc", cluster.unique)] {
            visitor.meets_all(&format!("http://{service}{domain}:{port}/hostname"), &pods).await?;
        }
    }
    Ok(())
}

async fn hostname_of_a_pod(cluster: &Cluster) -> anyhow::Result<()> {
    group(cluster).await?;
    let querier = Querier::start(cluster, &member()).await?;
    let pod = cluster.of(POD).get("querier").await?;
    querier.leads_to(&querier.full("member.group"), &pod["status"]["podIP"]).await?;
    let name = cluster.kubectl("exec querier -- hostname").await?;
    ensure!(name.trim() == "member", "the pod MUST have its host name, not {name:?}");
    Ok(())
}

async fn subdomain_of_a_pod(cluster: &Cluster) -> anyhow::Result<()> {
    group(cluster).await?;
    let querier = Querier::start(cluster, &member()).await?;
    let pod = cluster.of(POD).get("querier").await?;
    querier.leads_to(&querier.full("group"), &pod["status"]["podIP"]).await?;
    // Programs learn it from this file; `hostname -f` of the image reads IPv4 lines only.
    let line = cluster.kubectl("exec querier -- grep member /etc/hosts").await?;
    let name = line.split_whitespace().nth(1);
    ensure!(name == Some(&querier.full("member.group")), "the pod MUST know its domain, not {line:?}");
    Ok(())
}

async fn external_name(cluster: &Cluster) -> anyhow::Result<()> {
    let querier = Querier::start(cluster, &json!({})).await?;
    let full = querier.full("alias");
    service(cluster, "alias", "", json!({"type": "ExternalName", "externalName": "foo.example.com"})).await?;
    querier.finds("cname", &full, &["foo.example.com"]).await?;
    cluster.of(SERVICE).change("alias", |s| s["spec"]["externalName"] = json!("bar.example.com")).await?;
    querier.finds("cname", &full, &["bar.example.com"]).await?;
    let services = cluster.of(SERVICE);
    let changed = services.change("alias", |s| {
        s["spec"]["type"] = json!("ClusterIP");
        s["spec"]["externalName"] = Value::Null;
        s["spec"]["ports"] = json!([{"name": "http", "port": 80}]);
    });
    let changed = changed.await?;
    querier.leads_to(&full, &changed["spec"]["clusterIP"]).await
}

async fn own_configuration(cluster: &Cluster) -> anyhow::Result<()> {
    let configuration = json!({"nameservers": ["192.0.2.53"], "searches": ["resolv.conf.local"]});
    Case::new("pod")
        .set("spec", "dnsPolicy", json!("None"))
        .set("spec", "dnsConfig", configuration)
        .asks("grep nameserver /etc/resolv.conf", "nameserver 192.0.2.53")
        .asks("grep search /etc/resolv.conf", "search resolv.conf.local")
        .run(cluster)
        .await
}
