//! `coracle availability` predicts what a power cut does to one workload of each class. Then the power is cut.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::Host;
use super::registry::Image;
use super::scenarios::explained;
use super::together::{hosts, start, step};
use crate::host::binary;
use crate::kubectl::{Kubectl, eventually, items};

const VICTIM: &str = "agent-1";
/// Evictions come after 80 s, well after spares and permits.
const FLAGS: &str = " --node-monitor-grace-period=30s --default-unreachable-toleration-seconds=50";
/// How far the time of a return may be from its prediction. All hosts share one machine.
const EARLY: u64 = 15;
const LATE: u64 = 25;
const WEB: &str = "coracle.invalid/web:v1";
/// No registry listens at this port of a host.
const IMPORTED: &str = "localhost:5000/imported:1";

/// The name of each workload, with the outcome and the reason that the command must give.
const EXPECTED: [(&str, &str, &str); 13] = [
    ("replicated", "staysUp", "Replicas"),
    ("daemon", "endsWithNode", "PartOfNode"),
    ("single", "returns", "Spare"),
    ("permitted", "returns", "Permit"),
    ("recreated", "returns", "NoSpare"),
    ("limited", "returns", "Quota"),
    ("job", "returns", "NoSpare"),
    ("stateful", "staysDown", "NoPermit"),
    ("local", "staysDown", "LocalVolume"),
    ("large", "staysDown", "NoRoom"),
    ("choosy", "staysDown", "NoMatchingNode"),
    ("imported", "staysDown", "Image"),
    ("bare", "staysDown", "BarePod"),
];

pub fn predicted() -> anyhow::Result<()> {
    explained(hosts(3, 1)?, |hosts| {
        step("nodes are Ready", || start(hosts, 3, FLAGS))?;
        let k = hosts[0].kubectl()?;
        step("the workloads run on the agent", || deploy(&k, &hosts[3]))?;
        let before = step("the command predicts", || predict(&hosts[0]))?;
        hosts[3].switch_off()?;
        let returns = step("the power is cut", || watch_returns(&k, &before))?;
        for (name, workload) in &before {
            compare(workload, returns.get(name).copied()).with_context(|| format!("{name}: {workload}"))?;
        }
        step("waiting pods have Events", || before.values().try_for_each(|workload| has_event(&k, workload)))?;
        step("the command says the same afterwards", || {
            let after = workloads(&hosts[0])?;
            let mut down = before.iter().filter(|(_, workload)| workload["outcome"] == "staysDown");
            down.try_for_each(|(name, workload)| {
                ensure!(after.get(name) == Some(workload), "{workload} became {:?}", after.get(name));
                Ok(())
            })
        })?;
        step("the remedy for a StatefulSet works", || {
            let remedy = before["stateful"]["remedy"].as_str().unwrap_or_default();
            k.run(remedy.split('`').nth(1).and_then(|line| line.strip_prefix("kubectl ")).context("no command")?)?;
            eventually(|| {
                ensure!(ready_elsewhere(&k)?.contains(&"stateful".to_owned()), "it has not moved");
                Ok(())
            })
        })
    })
}

fn object(kind: &str, name: &str, mut pod: Value) -> Value {
    let labels = json!({"app": name});
    pod["terminationGracePeriodSeconds"] = json!(1);
    pod["containers"][0]["name"] = json!("main");
    if pod["containers"][0]["image"].is_null() {
        pod["containers"][0]["image"] = json!(WEB);
    }
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    let (version, spec) = match kind {
        "Pod" => ("v1", pod),
        "Job" => ("batch/v1", json!({"template": template})),
        _ => ("apps/v1", json!({"selector": {"matchLabels": labels}, "template": template})),
    };
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": name, "labels": labels}, "spec": spec})
}

fn manifests() -> Vec<Value> {
    let plain = |kind, name| object(kind, name, json!({"containers": [{}]}));
    let deployment = |name, pod| object("Deployment", name, pod);
    let apart =
        json!({"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "replicated"}}});
    let apart = json!({"podAntiAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [apart]}});
    let mut replicated = deployment("replicated", json!({"containers": [{}], "affinity": apart}));
    replicated["spec"]["replicas"] = json!(2);
    let mut permitted = plain("StatefulSet", "permitted");
    permitted["metadata"]["annotations"] = json!({"coracle.io/failover": "permit"});
    let mut recreated = plain("Deployment", "recreated");
    recreated["spec"]["strategy"] = json!({"type": "Recreate"});
    let mut limited = plain("Deployment", "limited");
    limited["metadata"]["namespace"] = json!("limited");
    let claim = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let local = json!({
        "containers": [{"volumeMounts": [{"name": "data", "mountPath": "/data"}]}],
        "volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": "data"}}],
    });
    let on_victim = json!({"containers": [{}], "nodeSelector": {"kubernetes.io/hostname": VICTIM}});
    vec![
        json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "data"}, "spec": claim}),
        replicated,
        permitted,
        recreated,
        limited,
        object("DaemonSet", "daemon", on_victim.clone()),
        plain("Deployment", "single"),
        object("Job", "job", json!({"containers": [{}], "restartPolicy": "Never"})),
        plain("StatefulSet", "stateful"),
        deployment("local", local),
        deployment("large", json!({"containers": [{"resources": {"limits": {"example.com/slots": "1"}}}]})),
        deployment("choosy", on_victim),
        deployment("imported", json!({"containers": [{"image": IMPORTED}]})),
        plain("Pod", "bare"),
    ]
}

fn deploy(k: &Kubectl, victim: &Host) -> anyhow::Result<()> {
    let archive = std::fs::File::open(Image::build(IMPORTED, 1024)?.archive()?)?;
    let output = victim.command(&binary()).args(["image", "import", "-"]).stdin(archive).output()?;
    ensure!(output.status.success(), "the import says {output:?}");
    let slots = json!({"example.com/slots": "1"});
    let patch = json!({"status": {"capacity": slots, "allocatable": slots}});
    k.run(&format!("patch node {VICTIM} --subresource=status --type=merge -p '{patch}'"))?;
    k.run("create namespace limited")?;
    k.run("-n limited create quota one --hard=pods=1")?;
    k.run("cordon server-1 server-2 server-3")?;
    k.apply(&json!({"apiVersion": "v1", "kind": "List", "items": manifests()}).to_string())?;
    let ready = "get pods -A -o 'jsonpath={.items[*].status.conditions[?(@.type==\"Ready\")].status}'";
    k.until(ready, |text| text.matches("True").count() == EXPECTED.len())?;
    k.until("get events --field-selector=reason=PermitGranted -o name", |events| !events.is_empty())?;
    // A node lists a new image only after half a minute.
    k.until("get nodes -o jsonpath={.items[*].status.images}", |images| images.matches(WEB).count() == 4)?;
    k.run("uncordon server-1 server-2 server-3")?;
    k.until(ready, |text| text.matches("True").count() == EXPECTED.len() + 1).map(drop)
}

/// Runs the command, and returns its exit code and its output.
fn availability(server: &Host, line: &str) -> anyhow::Result<(Option<i32>, String)> {
    let output = server.command(&binary()).arg("availability").args(line.split(' ')).output()?;
    let text = if output.stdout.is_empty() { output.stderr } else { output.stdout };
    Ok((output.status.code(), String::from_utf8(text)?))
}

/// The victim's workloads by their names.
fn workloads(server: &Host) -> anyhow::Result<BTreeMap<String, Value>> {
    let (_, text) = availability(server, &format!("{VICTIM} -o json"))?;
    let report: Value = serde_json::from_str(&text).context(text)?;
    let all = report["nodes"][0]["workloads"].as_array().into_iter().flatten();
    Ok(all.map(|workload| (workload["name"].as_str().unwrap_or_default().to_owned(), workload.clone())).collect())
}

fn predict(server: &Host) -> anyhow::Result<BTreeMap<String, Value>> {
    println!("{}", availability(server, "-o table")?.1);
    let codes = [(VICTIM, 3), ("server-2", 0), ("-n limited", 0), ("-n limited --within 20s", 3), ("no-such-node", 1)];
    for (line, expected) in codes {
        let (code, text) = availability(server, line)?;
        ensure!(code == Some(expected), "`availability {line}` exits with {code:?}: {text}");
    }
    let all = workloads(server)?;
    ensure!(all.len() == EXPECTED.len(), "the workloads are {:?}", all.keys());
    for (name, outcome, reason) in EXPECTED {
        let workload = all.get(name).context(name)?;
        ensure!(workload["outcome"] == outcome && workload["reason"] == reason, "{name}: {workload}");
    }
    Ok(all)
}

/// The workloads that have a ready pod on another node than the victim.
fn ready_elsewhere(k: &Kubectl) -> anyhow::Result<Vec<String>> {
    let line = format!("get pods -A --field-selector=spec.nodeName!={VICTIM} -o json");
    let pods: Value = serde_json::from_str(&k.until_ok(&line)?)?;
    let is_ready = |pod: &&Value| {
        let mut conditions = pod["status"]["conditions"].as_array().into_iter().flatten();
        conditions.any(|it| it["type"] == "Ready" && it["status"] == "True")
    };
    let names = items(&pods).iter().filter(is_ready).filter_map(|pod| pod["metadata"]["labels"]["app"].as_str());
    Ok(names.map(str::to_owned).collect())
}

/// Watches until every predicted return is overdue. Returns the second from which each workload was ready to the end.
fn watch_returns(k: &Kubectl, predicted: &BTreeMap<String, Value>) -> anyhow::Result<BTreeMap<String, u64>> {
    let cut = Instant::now();
    let last = predicted.values().filter_map(|workload| workload["afterSeconds"].as_u64()).max().unwrap_or(0);
    let mut returns = BTreeMap::new();
    while cut.elapsed().as_secs() <= last + LATE {
        let asked = cut.elapsed().as_secs();
        let ready = ready_elsewhere(k)?;
        returns.retain(|name, _| ready.contains(name));
        for name in ready {
            returns.entry(name).or_insert(asked);
        }
        // The interval of the samples.
        std::thread::sleep(Duration::from_secs(1));
    }
    Ok(returns)
}

fn compare(workload: &Value, returned: Option<u64>) -> anyhow::Result<()> {
    let predicted = if workload["outcome"] == "staysUp" { Some(0) } else { workload["afterSeconds"].as_u64() };
    println!("  {}: predicted {predicted:?}, seen {returned:?}", workload["name"]);
    let agrees = match (predicted, returned) {
        (Some(0), returned) => returned == Some(0),
        (Some(predicted), Some(seen)) => (predicted.saturating_sub(EARLY)..=predicted + LATE).contains(&seen),
        (predicted, returned) => predicted == returned,
    };
    ensure!(agrees, "it was ready elsewhere from second {returned:?} on");
    Ok(())
}

/// A pod has an Event with the command's words if it has a remedy, and none otherwise.
fn has_event(k: &Kubectl, workload: &Value) -> anyhow::Result<()> {
    let pod = &workload["pods"][0];
    let text = |field: &str| pod[field].as_str().unwrap_or_default();
    let selector = format!("reason=WaitingOnLostNode,involvedObject.name={}", text("name"));
    let said = k.run(&format!("get events -A --field-selector={selector} -o 'jsonpath={{.items[*].message}}'"))?;
    let is_right = match text("remedy") {
        "" => said.is_empty(),
        _ => ["reason", "message", "remedy"].iter().all(|field| said.contains(text(field))),
    };
    ensure!(is_right, "the Events of {pod} say {said:?}");
    Ok(())
}
