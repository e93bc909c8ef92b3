//! Programs that the binary starts for the user.

use std::os::unix::fs::PermissionsExt as _;

use crate::running::coracle;

#[test]
fn kubectl_uses_the_cluster_of_the_user() {
    let directory = tempfile::tempdir().unwrap();
    let kubectl = directory.path().join("kubectl");
    std::fs::write(&kubectl, "#!/bin/sh\necho \"${KUBECONFIG-none}\"\n").unwrap();
    std::fs::set_permissions(&kubectl, std::fs::Permissions::from_mode(0o755)).unwrap();
    let ask = |words: &[&str], variable: Option<&str>| {
        let mut command = coracle(directory.path(), &[&["kubectl"], words].concat());
        command.env_remove("KUBECONFIG").envs(variable.map(|file| ("KUBECONFIG", file)));
        command.env("CORACLE_KUBECONFIG_OUTPUT", directory.path().join("missing")).env("PATH", directory.path());
        let output = command.output().unwrap();
        (output.status.success(), String::from_utf8(output.stdout).unwrap())
    };
    assert_eq!(ask(&["get", "pods"], None), (false, String::new()));
    assert_eq!(ask(&["get", "pods"], Some("mine")), (true, "mine\n".to_owned()));
    assert_eq!(ask(&["get", "pods", "--kubeconfig", "mine"], None), (true, "none\n".to_owned()));
}
