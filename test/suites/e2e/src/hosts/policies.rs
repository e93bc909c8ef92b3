//! Network policies on three nodes: the recipes that people publish, each as a table of who reaches whom.

use std::time::Duration;

use anyhow::{Context as _, ensure};

use super::Host;
use super::scenarios::explained;
use super::together::{hosts, start, step};
use crate::kubectl::{Kubectl, eventually};

/// After this time, the gateway has closed an unused connection to a pod.
const GATEWAY_IDLE: Duration = Duration::from_millis(4500);

/// Pods as `namespace/name` with their labels and the host that runs them.
const PODS: &[(&str, &str, &str, &str)] = &[
    ("prod", "web", "app: web", "server-1"),
    ("prod", "client", "app: client, role: monitoring", "agent-1"),
    ("prod", "other", "app: other", "agent-2"),
    ("dev", "client", "app: client", "server-1"),
];

/// A recipe: its policies, and the pods that reach `prod/web` with them. Neighbours differ in these pods, or the
/// rules of one would pass for the next.
const RECIPES: &[(&str, &str, &[&str])] = &[
    ("no policy", "", &["prod/client", "prod/other", "dev/client"]),
    ("deny all traffic to an application", "{podSelector: {matchLabels: {app: web}}, ingress: []}", &[]),
    (
        "limit traffic to an application",
        "{podSelector: {matchLabels: {app: web}}, ingress: [{from: [{podSelector: {matchLabels: {app: client}}}]}]}",
        &["prod/client"],
    ),
    ("deny all traffic in a namespace", "{podSelector: {}, ingress: []}", &[]),
    (
        "deny traffic from other namespaces",
        "{podSelector: {}, ingress: [{from: [{podSelector: {}}]}]}",
        &["prod/client", "prod/other"],
    ),
    (
        "allow traffic from a namespace",
        "{podSelector: {}, ingress: [{from: [{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: dev}}}]}]}",
        &["dev/client"],
    ),
    (
        "allow some pods of any namespace",
        "{podSelector: {}, ingress: [{from: [{namespaceSelector: {}, podSelector: {matchLabels: {app: client}}}]}]}",
        &["prod/client", "dev/client"],
    ),
    (
        "allow a port",
        "{podSelector: {}, ingress: [{ports: [{port: 8080}]}]}",
        &["prod/client", "prod/other", "dev/client"],
    ),
    ("allow another port", "{podSelector: {}, ingress: [{ports: [{port: 5000}]}]}", &[]),
    (
        "allow addresses, except some",
        "{podSelector: {}, ingress: [{from: [{ipBlock: {cidr: 10.42.0.0/16, except: [OTHER/32]}}]}]}",
        &["prod/client", "dev/client"],
    ),
    (
        "allow a named port from monitoring",
        "{podSelector: {}, ingress: [{ports: [{port: http}], from: [{podSelector: {matchLabels: {role: monitoring}}}]}]}",
        &["prod/client"],
    ),
    (
        "deny traffic from some pods",
        "{podSelector: {matchLabels: {app: other}}, policyTypes: [Egress], egress: []}",
        &["prod/client", "dev/client"],
    ),
];

pub fn enforced() -> anyhow::Result<()> {
    explained(hosts(1, 2)?, |hosts| {
        start(hosts, 1, "")?;
        let k = hosts[0].kubectl()?;
        create_pods(&k)?;
        for (name, policy, allowed) in RECIPES {
            step(name, || recipe(&k, policy, allowed))?;
        }
        step("a Service leads to a pod of the same node", || service_of_the_same_node(&hosts[0], &k))?;
        step("policies of the cluster", || cluster_policies(&k))?;
        step("the gateway is a pod of kube-system", || gateway(hosts, &k))?;
        step("egress to DNS alone", || only_dns(&k))?;
        step("a policy is in force before the first container", || before_the_first_container(&k))?;
        step("policies outlive a restart of the agent", || restarted(hosts, &k))
    })
}

fn create_pods(k: &Kubectl) -> anyhow::Result<()> {
    k.run("create namespace prod")?;
    k.run("create namespace dev")?;
    for (namespace, name, labels, host) in PODS {
        let container = match *name {
            "web" => "{name: main, image: \"coracle.invalid/web:v1\", ports: [{name: http, containerPort: 8080}]}",
            _ => "{name: main, image: \"coracle.invalid/busybox:test\", command: [sleep, \"10000\"]}",
        };
        k.apply(&format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, namespace: {namespace}, labels: {{{labels}}}}}\nspec:\n  \
             nodeName: {host}\n  terminationGracePeriodSeconds: 0\n  containers: [{container}]\n"
        ))?;
    }
    for namespace in ["prod", "dev"] {
        k.run(&format!("-n {namespace} wait --for=condition=Ready pod --all"))?;
    }
    k.run("-n prod expose pod web --port=80 --target-port=8080").map(drop)
}

/// Whether a command in a pod succeeds. It is an error if the command does not run.
fn succeeds(k: &Kubectl, pod: &str, command: &str) -> anyhow::Result<bool> {
    let (namespace, name) = pod.split_once('/').unwrap_or(("default", pod));
    match k.run(&format!("-n {namespace} exec {name} -- {command}")) {
        Err(error) if error.to_string().contains("command terminated with exit code") => Ok(false),
        outcome => outcome.map(|_| true),
    }
}

/// Whether a pod reaches a URL. The static wget of Debian crashes with a timeout of its own.
fn reaches(k: &Kubectl, pod: &str, url: &str) -> anyhow::Result<bool> {
    succeeds(k, pod, &format!("timeout 1 wget -q -O - {url}"))
}

fn address(k: &Kubectl, pod: &str) -> anyhow::Result<String> {
    let (namespace, name) = pod.split_once('/').context("namespace/name")?;
    k.run(&format!("-n {namespace} get pod {name} -o 'jsonpath={{.status.podIP}}'"))
}

fn set_policy(k: &Kubectl, name: &str, spec: &str) -> anyhow::Result<()> {
    k.apply(&format!(
        "apiVersion: networking.k8s.io/v1\nkind: NetworkPolicy\nmetadata: {{name: {name}, namespace: prod}}\nspec: {spec}\n"
    ))
    .map(drop)
}

fn recipe(k: &Kubectl, policy: &str, allowed: &[&str]) -> anyhow::Result<()> {
    k.run("-n prod delete networkpolicy --all")?;
    if !policy.is_empty() {
        set_policy(k, "recipe", &policy.replace("OTHER", &address(k, "prod/other")?))?;
    }
    let web = format!("http://{}:8080/hostname", address(k, "prod/web")?);
    let clients =
        PODS.iter().filter(|(_, name, ..)| *name != "web").map(|(namespace, name, ..)| format!("{namespace}/{name}"));
    let clients: Vec<String> = clients.collect();
    eventually(|| {
        // All at once, because those that do not reach it wait for their timeout.
        let reached: Vec<bool> = std::thread::scope(|scope| {
            let attempts: Vec<_> = clients.iter().map(|pod| scope.spawn(|| reaches(k, pod, &web))).collect();
            attempts
                .into_iter()
                .map(|attempt| attempt.join().ok().context("an attempt panicked")?)
                .collect::<anyhow::Result<_>>()
        })?;
        let reaching: Vec<&str> =
            clients.iter().zip(reached).filter(|(_, reached)| *reached).map(|(pod, _)| pod.as_str()).collect();
        ensure!(reaching == *allowed, "{reaching:?} reach it, not {allowed:?}");
        Ok(())
    })
}

/// Docker turns `br_netfilter` on, and these packets then take another way through the kernel.
fn service_of_the_same_node(server: &Host, k: &Kubectl) -> anyhow::Result<()> {
    let url = format!("http://{}/hostname", k.run("-n prod get service web -o 'jsonpath={.spec.clusterIP}'")?);
    for filter in [0, 1] {
        server.run(&format!("sysctl --ignore net.bridge.bridge-nf-call-iptables={filter}"))?;
        for (rules, is_allowed) in [("[]", false), ("[{}]", true)] {
            set_policy(k, "recipe", &format!("{{podSelector: {{}}, ingress: {rules}}}"))?;
            eventually(|| {
                ensure!(reaches(k, "dev/client", &url)? == is_allowed, "{rules} do not hold with the filter {filter}");
                Ok(())
            })?;
        }
    }
    Ok(())
}

const DEFINITION: &str = "clusternetworkpolicies.policy.networking.k8s.io";

/// Rules of administrators come before NetworkPolicies, or after them, from the moment when a user installs their definition.
fn cluster_policies(k: &Kubectl) -> anyhow::Result<()> {
    let all = ["prod/client", "prod/other", "dev/client"];
    let own = ["prod/client", "prod/other"];
    k.apply(&format!(
        "apiVersion: apiextensions.k8s.io/v1\nkind: CustomResourceDefinition\nmetadata:\n  name: {DEFINITION}\n  annotations: \
         {{api-approved.kubernetes.io: unapproved}}\nspec:\n  group: policy.networking.k8s.io\n  scope: Cluster\n  names: {{kind: \
         ClusterNetworkPolicy, plural: clusternetworkpolicies}}\n  versions:\n  - name: v1alpha2\n    served: true\n    storage: true\n    \
         schema: {{openAPIV3Schema: {{type: object, x-kubernetes-preserve-unknown-fields: true}}}}\n"
    ))?;
    k.run(&format!("wait --for=condition=Established crd/{DEFINITION}"))?;
    let deny = |tier: &str, from: &str| {
        k.apply(&format!(
            "apiVersion: policy.networking.k8s.io/v1alpha2\nkind: ClusterNetworkPolicy\nmetadata: {{name: deny}}\nspec: {{tier: {tier}, \
             priority: 1, subject: {{namespaces: {{matchLabels: {{kubernetes.io/metadata.name: prod}}}}}}, \
             ingress: [{{action: Deny, from: [{{namespaces: {from}}}]}}]}}\n"
        ))
    };
    deny("Admin", "{matchLabels: {kubernetes.io/metadata.name: dev}}")?;
    recipe(k, "", &own)?;
    recipe(k, "{podSelector: {}, ingress: [{}]}", &own)?;
    deny("Baseline", "{}")?;
    recipe(k, "", &[])?;
    recipe(k, "{podSelector: {}, ingress: [{}]}", &all)?;
    k.run(&format!("delete crd {DEFINITION}"))?;
    recipe(k, "", &all)
}

/// Policies judge the gateway's requests alike for pods on its own node and on others, while kubelets reach their pods.
fn gateway(hosts: &[Host], k: &Kubectl) -> anyhow::Result<()> {
    k.run(r#"-n prod run far --image=coracle.invalid/web:v1 --overrides '{"spec":{"nodeName":"agent-1"}}'"#)?;
    k.run("-n prod expose pod far --port=80 --target-port=8080")?;
    k.run("-n prod create ingress both --rule=web/*=web:80 --rule=far/*=far:80")?;
    let from = |namespace: &str| {
        format!("[{{from: [{{namespaceSelector: {{matchLabels: {{kubernetes.io/metadata.name: {namespace}}}}}}}]}}]")
    };
    for (rules, expected) in [(from("kube-system"), "200"), (from("dev"), "502"), (from("kube-system"), "200")] {
        set_policy(k, "recipe", &format!("{{podSelector: {{}}, ingress: {rules}}}"))?;
        for pod in ["web", "far"] {
            // Changes apply to new connections.
            let line =
                format!("curl -s -o /dev/null -w %{{http_code}} -H Host:{pod} http://{}/hostname", hosts[0].address);
            eventually(|| {
                let code = hosts[2].run(&line)?;
                if code == "200" && expected != code {
                    std::thread::sleep(GATEWAY_IDLE);
                }
                ensure!(code == expected, "{pod} answers {code} with {rules}");
                Ok(())
            })?;
        }
        hosts[0].run(&format!("curl -sS -m 3 http://{}:8080/hostname", address(k, "prod/web")?))?;
    }
    k.run("-n prod delete ingress/both pod/far --wait=false").map(drop)
}

/// The usual exception from a closed egress: the DNS server, named by the labels of kube-dns.
fn only_dns(k: &Kubectl) -> anyhow::Result<()> {
    let client = "prod/other";
    let name = "http://web.prod.svc.cluster.local/hostname";
    let address = format!("http://{}:8080/hostname", address(k, "prod/web")?);
    let resolves = |k: &Kubectl| succeeds(k, client, "timeout 2 nslookup web.prod.svc.cluster.local");
    k.run("-n prod delete networkpolicy --all")?;
    eventually(|| {
        ensure!(resolves(k)? && reaches(k, client, name)?, "{name} is not reached without a policy");
        Ok(())
    })?;
    set_policy(k, "closed", "{podSelector: {matchLabels: {app: other}}, policyTypes: [Egress]}")?;
    eventually(|| {
        ensure!(!resolves(k)? && !reaches(k, client, &address)?, "a closed egress is open");
        Ok(())
    })?;
    let dns = "{namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}, \
               podSelector: {matchLabels: {k8s-app: kube-dns}}}";
    let spec = format!(
        "{{podSelector: {{matchLabels: {{app: other}}}}, policyTypes: [Egress], \
         egress: [{{to: [{dns}], ports: [{{port: 53, protocol: UDP}}]}}]}}"
    );
    set_policy(k, "dns", &spec)?;
    eventually(|| {
        ensure!(resolves(k)?, "the DNS server is not reached");
        ensure!(!reaches(k, client, &address)?, "more than DNS is open");
        Ok(())
    })
}

/// Pods that connect as soon as they run, although a policy closes their egress. `CORACLE_E2E_PODS` sets their number.
fn before_the_first_container(k: &Kubectl) -> anyhow::Result<()> {
    let count: usize = std::env::var("CORACLE_E2E_PODS").ok().and_then(|text| text.parse().ok()).unwrap_or(20);
    k.run("-n prod delete networkpolicy --all")?;
    set_policy(k, "closed", "{podSelector: {matchLabels: {app: eager}}, policyTypes: [Egress]}")?;
    let web = address(k, "prod/web")?;
    k.apply(&format!(
        "apiVersion: batch/v1\nkind: Job\nmetadata: {{name: eager, namespace: prod}}\nspec:\n  completions: {count}\n  \
         parallelism: 10\n  backoffLimit: 0\n  template:\n    metadata: {{labels: {{app: eager}}}}\n    spec:\n      \
         restartPolicy: Never\n      containers:\n      - name: main\n        image: coracle.invalid/busybox:test\n        \
         command: [sh, -c, \"! timeout 1 wget -q -O - http://{web}:8080/hostname\"]\n"
    ))?;
    k.run(&format!("-n prod wait --for=condition=Complete job/eager --timeout={}s", 60 + count))?;
    k.run("-n prod delete job eager").map(drop)
}

/// A pod tries to connect all the time, while the agent of its node is killed and starts again.
fn restarted(hosts: &mut [Host], k: &Kubectl) -> anyhow::Result<()> {
    k.run("-n prod delete networkpolicy --all")?;
    set_policy(k, "closed", "{podSelector: {matchLabels: {app: restless}}, policyTypes: [Egress]}")?;
    let web = address(k, "prod/web")?;
    k.apply(&format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: restless, namespace: prod, labels: {{app: restless}}}}\nspec:\n  \
         nodeName: agent-1\n  terminationGracePeriodSeconds: 0\n  containers:\n  - name: main\n    \
         image: coracle.invalid/busybox:test\n    command:\n    - sh\n    - -c\n    - |\n      while sleep 0.05; do \
         timeout 0.2 wget -q -O - http://{web}:8080/hostname && echo open || echo closed; done\n"
    ))?;
    let attempts = |k: &Kubectl| -> anyhow::Result<usize> {
        let log = k.run("-n prod logs restless")?;
        ensure!(!log.contains("open"), "a connection got through: {log}");
        Ok(log.lines().filter(|line| *line == "closed").count())
    };
    let enough = |k: &Kubectl, least: usize| {
        eventually(|| {
            let count = attempts(k)?;
            ensure!(count >= least, "only {count} attempts");
            Ok(count)
        })
    };
    let before = enough(k, 10)?;
    let launched = hosts[1].launched().to_owned();
    hosts[1].kill()?;
    hosts[1].launch(&launched)?;
    enough(k, before + 40).map(drop)
}
