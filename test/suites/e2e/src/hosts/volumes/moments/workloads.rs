//! The cases with plain manifests, and those of expired snapshots.

use std::path::Path;

use anyhow::ensure;
use serde_json::{Value, json};

use super::Namespace;

const START: &str = "trap exit TERM; for d in /data*; do [ -e $d/db ] || echo blank >$d/db; done; touch /started; \
    sleep 3600 & wait";
const GENERATED_KEY: &str =
    "apiVersion: v1\nkind: Secret\nmetadata: {name: vault}\nstringData: {KEY: '{{ randAlphaNum 12 }}'}\n";

/// A Deployment with this many PVCs. Its variables come from the Secret of the same name, if that exists.
fn manifest(name: &str, version: u32, claims: usize) -> String {
    let names: Vec<String> = (1..=claims).map(|number| format!("{name}-{number}")).collect();
    let volumes = names.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
    let mounts = names.iter().map(|name| json!({"name": name, "mountPath": format!("/data-{name}")}));
    let container = json!({
        "name": "main", "image": "coracle.invalid/busybox:test", "command": ["sh", "-c", START],
        "env": [{"name": "VERSION", "value": version.to_string()}],
        "envFrom": [{"secretRef": {"name": name, "optional": true}}],
        "volumeMounts": Value::from_iter(mounts),
    });
    let pod =
        json!({"terminationGracePeriodSeconds": 1, "volumes": Value::from_iter(volumes), "containers": [container]});
    let deployment = json!({
        "apiVersion": "apps/v1", "kind": "Deployment", "metadata": {"name": name},
        "spec": {
            "strategy": {"type": "Recreate"}, "selector": {"matchLabels": {"app": name}},
            "template": {"metadata": {"labels": {"app": name}}, "spec": pod},
        },
    });

    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let claims = names.iter().map(
        |name| json!({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": name}, "spec": spec}),
    );
    claims.chain([deployment]).map(|object| format!("---\n{object}\n")).collect()
}

/// Runs this version of a Deployment, and writes `schema-VERSION` into its PVCs.
fn deploy(namespace: &Namespace<'_>, name: &str, version: u32, claims: usize) -> anyhow::Result<()> {
    namespace.k.feed(&format!("-n {} apply -f -", namespace.name), &manifest(name, version, claims))?;
    let workload = format!("deployment/{name}");
    namespace.expect_output(&workload, "echo $VERSION", &version.to_string())?;
    namespace.write(&workload, &format!("schema-{version}"))
}

pub fn take_back(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    deploy(namespace, "wiki", 1, 2)?;
    let good = namespace.back_up("deployment/wiki")?;
    deploy(namespace, "wiki", 2, 2)?;

    let undo = namespace.recover(&format!("deployment/wiki --version {good} --yes"))?;
    namespace.expect("deployment/wiki", "1 schema-1 schema-1")?;

    let rows = namespace.rows("deployment/wiki")?;
    ensure!(rows.iter().any(|row| row.note.contains("before a restore")), "the undo has no row");

    namespace.follow(&undo.take_back_command()?)?;
    namespace.expect("deployment/wiki", "2 schema-2 schema-2")
}

pub fn database_beside(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    deploy(namespace, "postgres", 1, 1)?;
    deploy(namespace, "wiki", 1, 1)?;
    let good = namespace.back_up("deployment/wiki")?;
    deploy(namespace, "wiki", 2, 1)?;
    namespace.write("deployment/postgres", "schema-2")?;

    let undo = namespace.recover(&format!("deployment/wiki --version {good} --yes"))?;
    namespace.expect("deployment/wiki", "1 schema-1")?;
    namespace.expect("deployment/postgres", "1 schema-2")?;

    undo.line_with("keep their later data: deployment/postgres")?;
    namespace.recover(&format!("deployment/wiki deployment/postgres --version {good} --yes"))?;
    namespace.expect("deployment/wiki", "1 schema-1")?;
    namespace.expect("deployment/postgres", "1 schema-1")
}

pub fn revoked_permission(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    const REVIVED: &str = "get roles,rolebindings --field-selector metadata.name!=kept -o name";
    namespace.kubectl("create rolebinding contractor --clusterrole admin --user contractor")?;
    namespace.kubectl("create role reader --verb get --resource secrets")?;
    namespace.kubectl("create rolebinding kept --role reader --user auditor")?;
    namespace.kubectl("create configmap conf --from-literal a=1")?;
    namespace.server.coracle("snapshot save")?;
    namespace.kubectl("delete rolebinding/contractor role/reader configmap/conf")?;

    let output = namespace.recover("--yes")?;
    namespace.kubectl("get configmap conf")?;
    let revived = namespace.kubectl(REVIVED)?;
    ensure!(revived.is_empty(), "these permissions have returned: {revived}");

    output.command_in("/reader")?;
    namespace.follow(&output.command_in("/contractor")?)?;
    let revived = namespace.kubectl(REVIVED)?;
    ensure!(
        revived.trim() == "rolebinding.rbac.authorization.k8s.io/contractor",
        "its command has created {revived:?}"
    );
    Ok(())
}

pub fn without_root(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    // The checkout may be in a directory that only root can enter.
    let server = namespace.server;
    std::fs::File::create(server.path("/run/coracle-for-all"))?;
    server.run(&format!("mount --bind {} /run/coracle-for-all", server.program.display()))?;

    let mut command = server.command(Path::new("setpriv"));
    let output = command
        .args(["--reuid=65534", "--regid=65534", "--clear-groups", "/run/coracle-for-all", "recover"])
        .output()?;
    let said = String::from_utf8_lossy(&output.stderr);
    let is_right = said.contains("root") && !said.contains("--to") && !said.contains("Start the server");
    ensure!(output.status.code() == Some(1) && is_right, "it ended with {}: {said}", output.status);
    Ok(())
}

/// Installs a release whose data only its generated key opens, and returns that key.
fn install_vault(namespace: &Namespace<'_>) -> anyhow::Result<String> {
    namespace.helm.write_chart("vault", &format!("{GENERATED_KEY}{}", manifest("vault", 1, 1)))?;
    namespace.helm.run("install vault ./vault")?;
    namespace.write("deployment/vault", "early")?;
    namespace.server.coracle(&format!("volume backup -n {} vault-1", namespace.name))?;
    namespace.write("deployment/vault", "$KEY")?;
    Ok(namespace.kubectl("exec deployment/vault -- sh -c 'echo $KEY'")?.trim().to_owned())
}

/// Does what the retention does within days: only a snapshot from after the deletion is left, and no earlier log can be replayed.
fn expire_snapshots(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    namespace.k.until("get pv -o jsonpath={..claimRef.namespace}", |all| !all.contains(namespace.name))?;
    let listed = namespace.server.coracle("snapshot ls")?;
    let mut names: Vec<&str> = listed.lines().skip(1).filter_map(|row| row.split_whitespace().next()).collect();
    names.sort_unstable();
    names.dedup();

    namespace.server.coracle(&format!("snapshot save --name after-{}", namespace.name))?;
    namespace.server.coracle(&format!("snapshot delete {}", names.join(" "))).map(drop)
}

fn check_vault(namespace: &Namespace<'_>, key: &str) -> anyhow::Result<()> {
    namespace.expect_output("deployment/vault", "echo $KEY; cat /data*/db", &format!("{key} {key}"))?;
    ensure!(namespace.helm.json("status vault")?["info"]["status"] == "deployed", "Helm disagrees");
    Ok(())
}

pub fn release_without_snapshots(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    let key = install_vault(namespace)?;
    namespace.helm.run("uninstall vault")?;
    expire_snapshots(namespace)?;
    namespace.recover("release/vault --yes")?;
    check_vault(namespace, &key)
}

pub fn namespace_without_snapshots(namespace: &Namespace<'_>) -> anyhow::Result<()> {
    let key = install_vault(namespace)?;
    namespace.k.run(&format!("delete namespace {}", namespace.name))?;
    expire_snapshots(namespace)?;
    namespace.recover("--yes")?;
    check_vault(namespace, &key)
}
