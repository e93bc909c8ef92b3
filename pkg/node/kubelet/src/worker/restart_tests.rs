//! Restart policies and rules of single containers, on a fake runtime.

use serde_json::{Value, json};

use super::tests::Bench;

fn with_rule(name: &str, policy: &str, action: &str) -> Value {
    let rule = json!({"action": action, "exitCodes": {"operator": "In", "values": [7]}});
    json!({"name": name, "image": "busybox:1", "restartPolicy": policy, "restartPolicyRules": [rule]})
}

async fn started(bench: &Bench, container: &str) {
    bench.until(container, |b| b.called(&format!("start_container sandbox-0-{container}")) == 1).await;
}

#[tokio::test]
async fn a_rule_restarts_a_container_of_a_pod_that_never_restarts() {
    let bench = Bench::new();
    let init = with_rule("i", "Never", "Restart");
    let main = with_rule("a", "Never", "Restart");
    bench.run("rule", json!({"restartPolicy": "Never", "initContainers": [init], "containers": [main]}));
    for (container, code) in [("i-0", 7), ("i-1", 0), ("a-0", 7), ("a-1", 1)] {
        started(&bench, container).await;
        bench.fake.exit(&format!("sandbox-0-{container}"), code);
    }
    bench.until("failed", |b| b.phase("rule") == "Failed").await;
}

#[tokio::test]
async fn a_container_that_never_restarts_ends_a_pod_that_always_does() {
    let bench = Bench::new();
    bench.run("once", json!({"containers": [{"name": "a", "image": "busybox:1", "restartPolicy": "Never"}]}));
    started(&bench, "a-0").await;
    bench.fake.exit("sandbox-0-a-0", 0);
    bench.until("succeeded", |b| b.phase("once") == "Succeeded").await;
}

#[tokio::test]
async fn a_rule_restarts_all_containers_in_their_sandbox() {
    let bench = Bench::new();
    let plain = |name: &str| json!({"name": name, "image": "busybox:1"});
    let containers = [plain("idle"), with_rule("a", "Never", "RestartAllContainers")];
    bench.run("all", json!({"restartPolicy": "Never", "initContainers": [plain("i")], "containers": containers}));
    for (container, code) in [("i-0", 0), ("a-0", 7)] {
        started(&bench, container).await;
        bench.fake.exit(&format!("sandbox-0-{container}"), code);
    }
    started(&bench, "i-1").await;
    assert_eq!((bench.called("stop_container sandbox-0-idle-0"), bench.called("create_container")), (1, 4));
    for container in ["i-1", "idle-1", "a-1"] {
        started(&bench, container).await;
        bench.fake.exit(&format!("sandbox-0-{container}"), 0);
    }
    bench.until("succeeded", |b| b.phase("all") == "Succeeded").await;
    let conditions = bench.kubelet.statuses.get("all").and_then(|status| status.conditions).unwrap_or_default();
    assert!(conditions.iter().any(|c| c.type_ == "AllContainersRestarting" && c.status == "False"));
    assert_eq!(bench.called("run_pod_sandbox"), 1);
}
