//! `coracle settings`, and the scripts that depend on it.

use std::path::Path;
use std::process::Command;

const PROGRAM: &str = env!("CARGO_BIN_EXE_coracle");

fn output(command: &mut Command) -> String {
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

#[test]
fn secrets_are_printed_only_on_request() {
    let config = tempfile::NamedTempFile::new().unwrap();
    std::fs::write(&config, "token: SECRET-1\ntls-san: [a, b]\nkube-apiserver-arg: [secure-port=7443]\n").unwrap();
    let settings = |options: &[&str]| {
        let mut command = Command::new(PROGRAM);
        command.arg("settings").args(options).args(["server", "--agent-token=SECRET-2", "--config"]).arg(config.path());
        output(command.env("AWS_SECRET_ACCESS_KEY", "SECRET-3"))
    };
    let text = settings(&[]);
    assert!(!text.contains("SECRET") && text.contains("# token is set"), "{text}");
    assert!(text.contains("\ntls-san: [\"a\",\"b\"]\n") && text.contains("\nhttps-listen-port: \"7443\"\n"), "{text}");
    assert_eq!(settings(&["--show-secrets"]).matches("SECRET").count(), 3);
    assert_eq!(settings(&["--get", "tls-san"]), "a\nb\n");
}

#[test]
fn the_script_of_coracle_cluster_reads_a_file_as_the_server_does() {
    let etc = tempfile::tempdir().unwrap();
    std::fs::write(etc.path().join("config.yaml"), "\u{feff}{\"data-dir\":\n  \"/srv/c\"} \n").unwrap();
    let functions = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../pkg/cluster/fleet/src/remote.sh");
    let script = r#". "$0"; program=$1 etc=$2 unit_file=/dev/null; setting data-dir"#;
    assert_eq!(output(Command::new("sh").args(["-c", script]).arg(functions).arg(PROGRAM).arg(etc.path())), "/srv/c\n");
}
