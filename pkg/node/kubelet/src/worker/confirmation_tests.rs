//! The first moments of a container, in paused time.

use std::time::Duration;

use cri::ExecOutput;
use serde_json::json;
use tokio::time::sleep;

use super::tests::{Bench, container};
use crate::runtime::confirmation::CONFIRMATION_TIME;

const MOMENT: Duration = Duration::from_millis(100);

async fn started(bench: &Bench, id: &str) {
    bench.until("started", |bench| bench.called(&format!("start_container {id}")) == 1).await;
}

#[tokio::test(start_paused = true)]
async fn a_container_that_ends_at_once_is_never_ready() {
    let bench = Bench::new();
    bench.run("u", json!({"containers": [container("a")]}));
    started(&bench, "sandbox-0-a-0").await;
    sleep(CONFIRMATION_TIME - MOMENT).await;
    assert_eq!((bench.phase("u").as_str(), bench.is_ready("u")), ("Pending", false));

    bench.fake.exit("sandbox-0-a-0", 1);
    started(&bench, "sandbox-0-a-1").await;
    sleep(CONFIRMATION_TIME - MOMENT).await;
    assert_eq!((bench.phase("u").as_str(), bench.is_ready("u")), ("Running", false));

    sleep(MOMENT * 2).await;
    assert!(bench.is_ready("u"));
}

#[tokio::test(start_paused = true)]
async fn an_exit_counts_before_the_runtime_shows_it() {
    let bench = Bench::new();
    bench.run("u", json!({"restartPolicy": "Never", "containers": [container("a")]}));
    started(&bench, "sandbox-0-a-0").await;
    bench.fake.emit("sandbox-0-a-0", cri::EventKind::Exited);
    sleep(CONFIRMATION_TIME * 5).await;
    assert_eq!(bench.phase("u"), "Pending");

    bench.fake.note_exit("sandbox-0-a-0", 0);
    bench.until("succeeded", |bench| bench.phase("u") == "Succeeded").await;
}

#[tokio::test(start_paused = true)]
async fn nothing_follows_a_sidecar_that_ends_at_once() {
    let bench = Bench::new();
    let sidecar = json!({"name": "s", "image": "busybox:1", "restartPolicy": "Always"});
    bench.run("u", json!({"initContainers": [sidecar], "containers": [container("a")]}));
    for id in ["sandbox-0-s-0", "sandbox-0-s-1"] {
        started(&bench, id).await;
        sleep(MOMENT).await;
        bench.fake.exit(id, 1);
    }

    sleep(CONFIRMATION_TIME * 2).await;
    assert_eq!(bench.called("start_container sandbox-0-a"), 0);
}

#[tokio::test(start_paused = true)]
async fn a_program_gets_a_moment_to_answer_its_probes() {
    let probe = json!({"exec": {"command": ["check"]}, "failureThreshold": 1});
    for kind in ["startupProbe", "readinessProbe", "livenessProbe"] {
        let bench = Bench::new();
        bench.fake.set_exec("check", ExecOutput { exit_code: 1, ..ExecOutput::default() });
        bench.run("u", json!({"containers": [{"name": "a", "image": "busybox:1", kind: probe}]}));
        started(&bench, "sandbox-0-a-0").await;
        sleep(MOMENT).await;
        bench.fake.set_exec("check", ExecOutput::default());
        sleep(MOMENT * 2).await;
        assert_eq!(bench.is_ready("u"), kind != "livenessProbe", "{kind}");

        sleep(CONFIRMATION_TIME).await;
        assert_eq!((bench.is_ready("u"), bench.called("stop_container")), (true, 0), "{kind}");
    }
}
