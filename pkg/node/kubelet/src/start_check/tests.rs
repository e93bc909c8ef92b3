//! The start check on a fake runtime, with paused time.

use cri::RuntimeService as _;
use serde_json::json;

use super::*;
use crate::worker::tests::Bench;

const TRIAL: &str = "run_pod_sandbox coracle-start-check";

async fn checked_node(name: &str) -> Bench {
    let bench = Bench::configured(|config| config.node_name = name.to_owned());
    bench.fake.add_image(kubelet_images::pause::IMAGE);
    bench.kubelet.shutdown.spawn_until_triggered(run(bench.kubelet.clone()));
    bench.until("a first verdict", |bench| verdict(bench) == Some(Ok(()))).await;
    bench
}

fn verdict(bench: &Bench) -> Option<Result<(), String>> {
    bench.kubelet.config.start_health.borrow().clone()
}

#[tokio::test(start_paused = true)]
async fn a_broken_runtime_is_named_and_heals() {
    for call in ["run_pod_sandbox", "create_container", "start_container"] {
        let bench = checked_node(call).await;
        bench.fake.fail(call, u32::MAX);
        bench.run("victim", json!({"containers": [{"name": "a", "image": "busybox:1"}]}));
        let expected = Some(Err(format!("new pods do not start: planted failure of {call}")));
        bench.until(call, |bench| verdict(bench) == expected).await;

        bench.fake.fail(call, 0);
        bench.until("healing", |bench| verdict(bench) == Some(Ok(()))).await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_broken_pod_costs_one_trial_and_condemns_no_node() {
    let bench = checked_node("sound").await;
    let mut verdicts = bench.kubelet.config.start_health.subscribe();
    assert!(timeout(Duration::from_mins(4), verdicts.changed()).await.is_err());
    assert_eq!(bench.called(TRIAL), 0);

    let containers = json!([{"name": "a", "image": "busybox:1"}]);
    bench.run("long-name", json!({"subdomain": "a".repeat(63), "setHostnameAsFQDN": true, "containers": containers}));
    assert!(timeout(Duration::from_mins(4), verdicts.changed()).await.is_err());
    assert_eq!(bench.called(TRIAL), 1);
    assert!(bench.fake.list_pod_sandboxes(None).await.unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn the_status_finds_a_fault_before_any_pod_does() {
    let bench = checked_node("asked").await;
    for _ in 0..2 {
        assert_eq!(check_now(&bench.kubelet).await, None);
        assert_eq!(bench.called(TRIAL), 1);
    }

    bench.fake.fail("start_container", u32::MAX);
    tokio::time::advance(REST).await;
    let cause = check_now(&bench.kubelet).await;
    assert_eq!(cause.as_deref(), Some("new pods do not start: planted failure of start_container"));
}

#[test]
fn a_cause_has_no_ids() {
    let error = format!("open /run/{}/1798900000.log: status 1", "0a".repeat(32));
    assert_eq!(describe(&error), "new pods do not start: open /run/ID/ID.log: status 1");
}
