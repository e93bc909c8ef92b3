//! Pods on a runtime that answers nothing.

use serde_json::json;
use tokio::net::TcpListener;

use super::tests::Bench;

fn is_ready(bench: &Bench) -> bool {
    bench.is_ready("u")
}

#[tokio::test]
async fn readiness_follows_its_probe_while_the_runtime_hangs() {
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let probe =
        json!({"tcpSocket": {"host": "127.0.0.1", "port": address.port()}, "periodSeconds": 1, "failureThreshold": 1});
    let bench = Bench::new();
    bench.run("u", json!({"containers": [{"name": "a", "image": "busybox:1", "readinessProbe": probe}]}));
    bench.until("ready", is_ready).await;

    bench.fake.set_hanging(true);
    drop(listener);
    bench.until("not ready", |bench| !is_ready(bench)).await;
    let _listener = TcpListener::bind(address).await.expect("the same port");
    bench.until("ready again", is_ready).await;

    bench.fake.set_hanging(false);
    bench.fake.exit("sandbox-0-a-0", 1);
    bench.until("restarted", |bench| bench.called("start_container sandbox-0-a-1") == 1).await;
}
