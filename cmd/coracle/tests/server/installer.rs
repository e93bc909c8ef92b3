//! What `install.sh` keeps of an earlier installation. It writes below `DESTDIR`, and installs a stand-in for the program.

use std::fs;
use std::os::unix::fs::{PermissionsExt as _, symlink};
use std::path::Path;
use std::process::Command;

const SCRIPTS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../hack/service");
const UNIT: &str = "etc/systemd/system/coracle.service";

fn machine() -> tempfile::TempDir {
    let root = tempfile::tempdir().unwrap();
    for name in ["coracle.service", "coracle-killall", "coracle-uninstall"] {
        symlink(Path::new(SCRIPTS).join(name), root.path().join(name)).unwrap();
    }
    fs::write(root.path().join("coracle"), "#!/bin/sh\necho coracle 1.0.0\n").unwrap();
    fs::set_permissions(root.path().join("coracle"), fs::Permissions::from_mode(0o755)).unwrap();
    root
}

/// Returns the service's flags and variables.
fn install(root: &Path, variables: &[(&str, &str)], flags: &[&str]) -> [String; 2] {
    let mut script = Command::new(Path::new(SCRIPTS).join("install.sh"));
    script.env_clear().env("PATH", "/usr/bin:/bin").env("DESTDIR", root).env("INSTALL_CORACLE_FROM", root);
    let output = script.envs(variables.iter().copied()).arg("server").args(flags).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let unit = fs::read_to_string(root.join(UNIT)).unwrap();
    let (_, flags) = unit.lines().find_map(|line| line.split_once("/coracle server")).unwrap();
    [flags.trim().to_owned(), fs::read_to_string(root.join("etc/coracle/coracle.env")).unwrap_or_default()]
}

#[test]
fn an_upgrade_changes_only_the_settings_that_it_gives() {
    let machine = machine();
    let root = machine.path();
    let variables = [("CORACLE_TOKEN", "a="), ("CORACLE_URL", "u"), ("HTTPS_PROXY", "p")];
    let first = install(root, &variables, &["-d", "/a", r#"--node-label=a "b" \ $c %d"#, "--pod-max-pids", "-1"]);
    assert_eq!(install(root, &[], &[]), first);

    let left_by_uninstall = root.join("etc/coracle/coracle.service.kept");
    fs::rename(root.join(UNIT), &left_by_uninstall).unwrap();
    assert_eq!(install(root, &[], &[]), first);
    assert!(!left_by_uninstall.exists());

    let [flags, stored] = install(root, &[("CORACLE_TOKEN_FILE", "/t")], &["--data-dir=/b", "--pod-max-pids=9"]);
    assert_eq!(flags, r#""--node-label=a \"b\" \\ $$c %%d" "--data-dir=/b" "--pod-max-pids=9""#);
    assert_eq!(stored, "CORACLE_URL=u\nHTTPS_PROXY=p\nCORACLE_TOKEN_FILE=/t\n");

    let forgetting = [("INSTALL_CORACLE_KEEP_FLAGS", "0"), ("HTTPS_PROXY", ""), ("CORACLE_TOKEN", "")];
    assert_eq!(install(root, &forgetting, &[]), ["", "CORACLE_URL=u\n"]);
}

#[test]
fn an_edited_unit_keeps_all_but_the_flags_for_one_start() {
    let machine = machine();
    let root = machine.path();
    install(root, &[], &[]);
    let edited =
        "ExecStart=/opt/coracle server \\\n# why\n\t'--tls-san' 'a b' \\\n --resync --node-name=old --selinux\n";
    fs::write(root.join(UNIT), edited).unwrap();

    assert_eq!(install(root, &[("CORACLE_NODE_NAME", "new")], &[])[0], "'--tls-san' 'a b' --selinux");
    assert!(root.join("opt/coracle").exists());
}
