//! The commands that check settings read the files that a start reads.

use std::fs;
use std::path::Path;
use std::process::Command;

/// Returns whether the command succeeds, and all that it prints.
fn run(directory: &Path, line: &str) -> (bool, String) {
    let mut command = Command::new(env!("CARGO_BIN_EXE_coracle"));
    let output = command.env_clear().current_dir(directory).args(line.split(' ')).output().unwrap();
    (output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

fn configured(setting: &str, file: &str) -> tempfile::TempDir {
    let directory = tempfile::tempdir().unwrap();
    fs::write(directory.path().join("config.yaml"), format!("node-name: a\ndata-dir: data\n{setting}")).unwrap();
    fs::write(directory.path().join("named.toml"), file).unwrap();
    directory
}

#[test]
fn every_check_reads_the_registries_and_changes_nothing() {
    let [good, bad] = ["mirrors: {}", "mirors: {}"].map(|file| configured("private-registry: named.toml", file));
    let agent = "settings agent --server=https://127.0.0.1 --token=secret -c";
    for line in ["settings server -c", agent, "check-settings server", "check-settings agent"] {
        let line = format!("{line} config.yaml");
        let (has_passed, said) = run(good.path(), &line);
        assert!(has_passed && !good.path().join("data").exists(), "{line}: {said}");

        let (has_passed, said) = run(bad.path(), &line);
        assert!(!has_passed && said.contains("mirors"), "{line}: {said}");
    }
}

#[test]
fn a_mistake_in_any_named_file_is_found() {
    for (setting, cause) in [
        ("containerd-config-dir: .", "named.toml"),
        ("image-credential-provider-config: named.toml", "named.toml"),
        ("resolv-conf: absent", "absent"),
        ("token-file: absent", "absent"),
        ("secrets-encryption-key-file: absent", "absent"),
        ("authentication-config: named.toml", "named.toml"),
        ("audit-log-path: log\naudit-policy-file: named.toml", "named.toml"),
    ] {
        let directory = configured(setting, "[");
        let (has_passed, said) = run(directory.path(), "check-settings server config.yaml");
        assert!(!has_passed && said.contains(cause), "{setting}: {said}");
    }
}

#[test]
fn an_agent_is_checked_against_its_machine() {
    const JOIN: &str = "server: https://127.0.0.1\ntoken: secret\n";
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let taken = format!("{JOIN}kubelet-port: {}", listener.local_addr().unwrap().port());

    for (setting, causes) in [
        ("", &["--server"][..]),
        ("server: https://127.0.0.1", &["a token is needed"]),
        ("server: 127.0.0.1:6443\ntoken: secret\nlog-level: debg", &["https://", "--log-level"]),
        (&format!("{JOIN}node-ip: 203.0.113.77\nbind-address: 203.0.113.77"), &["--node-ip", "--bind-address"]),
        (&format!("{JOIN}container-runtime-endpoint: unix:///no/such.sock"), &["no runtime answers"]),
        (&taken, &["in use by another process", "--kubelet-port"]),
    ] {
        let (has_passed, said) = run(configured(setting, "").path(), "settings agent -c config.yaml");
        assert!(!has_passed && causes.iter().all(|cause| said.contains(cause)), "{setting}: {said}");
    }
}

#[test]
fn a_drop_in_that_is_not_read_is_named() {
    let directory = configured("disable-agent: true", "");
    fs::create_dir(directory.path().join("config.yaml.d")).unwrap();
    fs::write(directory.path().join("config.yaml.d/more.YAML"), "max-pods: 9").unwrap();

    let (has_passed, said) = run(directory.path(), "settings server -c config.yaml");
    assert!(has_passed && said.contains("more.YAML is not read"), "{said}");
}
