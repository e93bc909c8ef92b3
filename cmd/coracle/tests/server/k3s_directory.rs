//! A configuration file of k3s may name k3s' own data directory. That of a newer release is refused in the same way.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::running::{CONFIG, NO_AGENT, Server, coracle};

const NODE_FILE: &str = "agent/k3scontroller.kubeconfig";

fn create(data: &Path, file: &str) {
    let path = data.join(file);
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, "1000").unwrap();
}

fn listing(directory: &Path) -> String {
    let found = Command::new("find").arg(directory).args(["-printf", "%P %m %s\n"]).output().unwrap();
    assert!(found.status.success());
    String::from_utf8(found.stdout).unwrap()
}

#[test]
fn servers_and_agents_refuse_it_before_they_write() {
    let server = ["server", NO_AGENT, "--bind-address=127.0.0.1", "--node-ip=127.0.0.1"];
    let agent = ["agent", "--server=https://127.0.0.1:6443"];
    for (words, file, why) in [
        (&server[..], "server/cred/admin.kubeconfig", "belongs to k3s: it has server/cred/admin.kubeconfig"),
        (&agent[..], NODE_FILE, "belongs to k3s: it has agent/k3scontroller.kubeconfig"),
        (&server[..], "VERSION", "belongs to a newer release of Coracle: its version is 1000"),
        (&agent[..], "VERSION", "belongs to a newer release of Coracle: its version is 1000"),
    ] {
        let directory = tempfile::tempdir().unwrap();
        let data = directory.path().join("k3s");
        create(&data, file);
        create(&data, "server/db/state.db");
        fs::write(directory.path().join(CONFIG), format!("data-dir: {}\n", data.display())).unwrap();
        let before = listing(&data);
        let output = coracle(directory.path(), words).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && message.contains(why), "{message}");
        assert_eq!(listing(&data), before);
    }
}

#[tokio::test]
async fn a_server_that_already_has_its_data_there_starts() {
    let directory = tempfile::tempdir().unwrap();
    let (directory, data) = (directory.path(), directory.path().join("data"));
    fs::write(directory.join(CONFIG), "").unwrap();
    Server::start(directory, &data).client(directory).await;
    create(&data, NODE_FILE);
    Server::start(directory, &data).client(directory).await;
}
