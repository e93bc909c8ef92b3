//! A single server whose log was cut short: the damage is named, and each remedy works.

use std::path::Path;

use serde_json::json;
use tempfile::TempDir;

use crate::running::{CONFIG, Server, coracle, get, until};

const CONFIG_MAPS: &str = "/api/v1/namespaces/default/configmaps";

/// Whether the command succeeded, and all its output.
fn run(directory: &Path, line: &str) -> (bool, String) {
    let output = coracle(directory, &Vec::from_iter(line.split(' '))).arg("--data-dir=data").output().unwrap();
    (output.status.success(), String::from_utf8([output.stdout, output.stderr].concat()).unwrap())
}

/// Starts the server, and returns those of the test's objects that it has.
async fn names(directory: &Path) -> Vec<&'static str> {
    let mut server = Server::start(directory, &directory.join("data"));
    let list = get(&server.client(directory).await, CONFIG_MAPS).await.unwrap();
    ["saved", "early", "late"].into_iter().filter(|name| list.contains(&format!("\"{name}\""))).collect()
}

#[tokio::test]
async fn a_log_that_was_cut_short_is_damage() {
    let root = TempDir::new().unwrap();
    let directory = root.path();
    std::fs::write(directory.join(CONFIG), "").unwrap();
    let mut server = Server::start(directory, &directory.join("data"));
    let client = server.client(directory).await;
    for name in ["saved", "early", "late"] {
        client::raw::send(&client, "POST", CONFIG_MAPS, &json!({"metadata": {"name": name}})).await.unwrap();
        if name == "saved" {
            assert!(run(directory, "snapshot save --kubeconfig=kubeconfig").0);
        }
    }
    drop(server);

    let log = directory.join("data/server/db/0000000000000001.log");
    let content = std::fs::read(&log).unwrap();
    let key = b"configmaps/default/late";
    std::fs::write(&log, &content[..content.windows(key.len()).position(|bytes| bytes == key).unwrap()]).unwrap();
    let (is_ok, said) = run(directory, "store verify");
    assert!(!is_ok && said.contains("cut short") && said.contains("--cluster-reset"), "{said}");
    let server = Server::start(directory, &directory.join("data"));
    until("the start is refused", async || server.log().contains("0000000000000001.log is damaged")).await;
    drop(server);

    let (is_ok, said) = run(directory, "recover data/snapshots --to=latest --dry-run --kubeconfig=kubeconfig");
    assert!(is_ok && said.contains("snapshots/on-demand-"), "{said}");
    let (is_ok, said) = run(directory, "server --cluster-reset");
    assert!(is_ok && said.contains("cut short") && said.contains("`coracle recover "), "{said}");
    assert_eq!(names(directory).await, ["saved", "early"]);

    // The reset has kept the damaged store, and a snapshot of what could be read.
    assert!(said.contains("db-old-") && said.contains(".kept"), "{said}");
    let old = said.split('`').find_map(|command| command.strip_prefix("coracle recover ")).unwrap();
    let (is_ok, said) = run(directory, &format!("recover {old} --dry-run --kubeconfig=kubeconfig"));
    assert!(is_ok && said.contains("replaced-") && !said.contains("Later changes"), "its age is unknown: {said}");
    let (is_ok, said) = run(directory, &format!("snapshot restore {old}"));
    assert!(is_ok, "{said}");
    assert_eq!(names(directory).await, ["saved", "early"]);
}
