//! `coracle recover` undoes the mistakes of one application, beside a neighbour that keeps all its data.

use std::process::Stdio;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;

use super::recover_output::RecoverOutput;
use super::recovery::Administrator;
use super::{lean_hosts, refused, row_in, standby_class};
use crate::helm::Helm;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::hosts::{GATEWAY, Host, s3};
use crate::kubectl::{Kubectl, eventually};

/// Like most applications, it creates its database if there is none.
const APPLICATION: &str = "
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: NAME, namespace: 'SPACE'}
spec: {storageClassName: local-path, accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME, namespace: 'SPACE'}
spec:
  replicas: 1
  strategy: {type: Recreate}
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      terminationGracePeriodSeconds: 1
      volumes: [{name: data, persistentVolumeClaim: {claimName: NAME}}]
      containers:
      - name: main
        image: coracle.invalid/busybox:test
        command: [sh, -c, 'trap exit TERM; [ -e /data/db ] || echo blank >/data/db; MIGRATION; sleep 3600 & wait']
        volumeMounts: [{name: data, mountPath: /data}]
";
/// Without a space, it can be an argument of Helm.
const RUIN: &str = "echo\truined>/data/db";
const ROLE: &str = "---\napiVersion: rbac.authorization.k8s.io/v1\nkind: ClusterRole\nmetadata: {name: wiki}\n";
pub(super) const DEFINITION: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: dbs.example.com}
spec:
  group: example.com
  scope: Namespaced
  names: {plural: dbs, kind: Db}
  versions: [{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}]
";
const OPEN_SCHEMA: &str = "{type: object, x-kubernetes-preserve-unknown-fields: true}";
const HAND_WRITTEN: &str = "
apiVersion: v1
kind: PersistentVolume
metadata: {name: manual}
spec:
  storageClassName: manual
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Mi}
  hostPath: {path: /var/lib/coracle/manual, type: DirectoryOrCreate}
---";

type Case = fn(&Shop<'_>) -> anyhow::Result<()>;

const CASES: &[(&str, &str, Case)] = &[
    ("a release returns, goes back and is copied, and Helm agrees", "helm", release),
    ("a deletion before the last snapshot is undone without the key", "late", deletion),
    ("an interrupted recovery never starts the bad version", "moment", interrupted),
    ("a namespace returns with its cluster-wide objects", "needs", cluster_wide),
    ("an operator's pods wait, and an undo can be given up", "operated", operated),
];

struct Shop<'a> {
    admin: &'a Administrator,
    server: &'a Host,
    k: Kubectl,
    namespace: &'static str,
}

fn manifest(namespace: &str, name: &str, migration: &str) -> String {
    APPLICATION.replace("SPACE", namespace).replace("NAME", name).replace("MIGRATION", migration)
}

impl<'a> Shop<'a> {
    fn new(admin: &'a Administrator, server: &'a Host, namespace: &'static str) -> anyhow::Result<Self> {
        Ok(Self { admin, server, k: server.kubectl()?, namespace })
    }

    fn deploy(&self, name: &str, migration: &str) -> anyhow::Result<()> {
        self.k.apply(&manifest(self.namespace, name, migration)).map(drop)
    }

    /// Repeats the script until it succeeds.
    fn inside(&self, name: &str, script: &str) -> anyhow::Result<()> {
        eventually(|| {
            let output = self
                .k
                .command(&format!("-n {} exec deployment/{name} -- sh -c", self.namespace))
                .arg(script)
                .output()?;
            ensure!(output.status.success(), "{name}: {script}: {output:?}");
            Ok(())
        })
    }

    fn write(&self, name: &str, text: &str) -> anyhow::Result<()> {
        self.inside(name, &format!("[ -s /data/db ] && echo {text} >/data/db"))
    }

    fn expect(&self, name: &str, text: &str) -> anyhow::Result<()> {
        self.inside(name, &format!("cat /data/db; grep -qx {text} /data/db"))
    }

    fn back_up(&self) -> anyhow::Result<()> {
        self.server.coracle(&format!("backup now -n {}", self.namespace)).map(drop)
    }

    /// Backs up, and returns the words that take an application back to that backup.
    fn backup_of(&self, application: &str) -> anyhow::Result<String> {
        self.back_up()?;
        let list =
            RecoverOutput::run(self.server, &format!("coracle recover -n {} {application} --dry-run", self.namespace))?;
        Ok(format!("{application} --version {}", list.rows()?.last().context("no backup is listed")?.id))
    }

    fn recover(&self, words: &str) -> anyhow::Result<String> {
        self.admin.recover(self.server, &format!("-n {} --yes {words}", self.namespace))
    }
}

pub fn one_application() -> anyhow::Result<()> {
    let hosts = lean_hosts(1, 1)?;
    let (key, recipient) = s3::recovery_key("undo.key")?;
    let admin = Administrator { bucket: bucket::Server::start(GATEWAY.parse()?)?, key };
    let settings = admin.bucket.settings("one");
    explained(hosts, |hosts| {
        let config =
            format!("{settings}{recipient}\nvolume-backups: true\nlog-archive: true\nlog-archive-interval: 1s\n");
        hosts[0].write("etc/config.yaml", &config)?;
        step("nodes are Ready", || start(hosts, 1, ""))?;
        let (servers, agents) = hosts.split_at_mut(1);
        let k = servers[0].kubectl()?;
        k.run("cordon agent-1")?;

        let mut failures = Vec::new();
        for (name, namespace, case) in CASES {
            k.run(&format!("create namespace {namespace}"))?;
            if let Err(error) = step(name, || case(&Shop::new(&admin, &servers[0], namespace)?)) {
                println!("    {error:#}");
                failures.push(*name);
            }
        }
        step("one command follows a lost node", || {
            lost_node(&Shop::new(&admin, &servers[0], "default")?, &mut agents[0])
        })?;
        ensure!(failures.is_empty(), "these cases failed: {failures:?}");
        Ok(())
    })
}

fn release(shop: &Shop<'_>) -> anyhow::Result<()> {
    const NEIGHBOUR: &str = "-n helm get pods -l app=orders -o name";
    let helm = Helm::new(shop.server.kubeconfig_at(&shop.server.address)?, shop.namespace)?;
    helm.write_chart("wiki", &(manifest("{{ .Release.Namespace }}", "wiki", "{{ .Values.migration }}") + ROLE))?;
    helm.run("install wiki ./wiki --set migration=true")?;
    shop.deploy("orders", "true")?;
    shop.write("orders", "night")?;
    shop.write("wiki", "precious")?;
    shop.server.coracle("volume backup -n helm orders")?;
    shop.write("orders", "morning")?;
    let neighbour = shop.k.run(NEIGHBOUR)?;

    helm.run("uninstall wiki")?;
    refused(shop.server, "recover -n helm release/wiki", &["coracle recover -n helm release/wiki --recovery-key"])?;
    let listed = shop.admin.recover(shop.server, "--dry-run")?;
    ensure!(listed.matches("coracle recover -n helm ").count() == 1 && listed.contains("release/wiki"), "wrong list");
    shop.recover("release/wiki")?;
    shop.expect("wiki", "precious")?;
    ensure!(
        shop.k.run("-n helm get pvc wiki -o json")?.contains("meta.helm.sh/release-name"),
        "the claim is not Helm's"
    );

    let good = shop.backup_of("release/wiki")?;
    helm.run(&format!("upgrade wiki ./wiki --set migration={RUIN}"))?;
    shop.expect("wiki", "ruined")?;
    shop.back_up()?;
    let trial = Shop::new(shop.admin, shop.server, "trial")?;
    shop.recover(&format!("{good} --into trial"))?;
    trial.expect("wiki", "precious")?;
    helm.run("uninstall -n trial wiki")?;
    shop.expect("wiki", "ruined")?;
    shop.k.run("get clusterrole wiki")?;

    let list = RecoverOutput::attempt(shop.server, "coracle recover -n helm release/wiki --yes")?;
    ensure!(!list.has_succeeded && list.rows()?.len() > 1, "a script that picks nothing gets no list and no error");
    list.line_with("helm rollback -n helm wiki")?;
    shop.expect("wiki", "ruined")?;
    ensure!(shop.recover(&good)?.contains("The recovery is complete.\n"), "it is not complete");
    shop.expect("wiki", "precious")?;

    // The second attempt fails like the first.
    shop.write("wiki", "later")?;
    let later = shop.backup_of("release/wiki")?;
    helm.run(&format!("upgrade wiki ./wiki --set migration={RUIN}"))?;
    shop.expect("wiki", "ruined")?;
    shop.recover(&later)?;
    shop.expect("wiki", "later")?;
    ensure!(
        helm.run("list")?.contains("deployed") && !helm.run("get values wiki")?.contains("ruined"),
        "Helm disagrees"
    );
    helm.run("upgrade wiki ./wiki --set migration=date")?;

    ensure!(shop.k.run(NEIGHBOUR)? == neighbour, "the neighbour has restarted");
    shop.expect("orders", "morning")
}

fn deletion(shop: &Shop<'_>) -> anyhow::Result<()> {
    shop.deploy("wiki", "true")?;
    shop.deploy("orders", "true")?;
    shop.write("wiki", "precious")?;
    shop.write("orders", "night")?;
    shop.back_up()?;
    shop.write("orders", "morning")?;
    shop.k.run("-n late delete deployment/wiki pvc/wiki")?;
    shop.server.coracle("snapshot save")?;

    let listed = RecoverOutput::run(shop.server, "coracle recover -n late --yes")?;
    RecoverOutput::run(shop.server, &listed.command_in("deployment/wiki")?)?;
    shop.expect("wiki", "precious")?;
    let versions = shop.recover("pvc/orders --dry-run")?;
    shop.expect("orders", "morning")?;

    let backup = versions.lines().find(|line| line.contains(" backup ")).and_then(|row| row.split_whitespace().nth(2));
    shop.recover(&format!("pvc/orders --version {}", backup.context("no backup is listed")?))?;
    shop.expect("orders", "night")
}

fn interrupted(shop: &Shop<'_>) -> anyhow::Result<()> {
    shop.deploy("wiki", "true")?;
    shop.write("wiki", "precious")?;
    shop.back_up()?;
    let goal = format!("--to {}", shop.admin.archived_moment(shop.server)?);
    shop.deploy("wiki", RUIN)?;
    shop.expect("wiki", "ruined")?;

    let mut first =
        shop.admin.command(shop.server, &format!("-n moment --yes {goal}")).stdout(Stdio::null()).spawn()?;
    let begun = shop.k.until("-n moment get volumeoperations -o name", |all| all.contains("recovery"));
    first.kill()?;
    first.wait()?;
    begun?;
    shop.k.run("-n moment wait volumeoperations --all --for=condition=Complete")?;
    ensure!(
        shop.k.run("-n moment get deployment wiki -o jsonpath={.spec.replicas}")? == "0",
        "the bad version may start"
    );
    // As Flux would.
    shop.deploy("wiki", RUIN)?;
    shop.k.until("-n moment get events", |all| all.contains("waits for the end of a recovery"))?;
    refused(shop.server, "recover -n moment --yes", &[&goal, "has not finished"])?;
    ensure!(shop.server.coracle("status").is_err(), "the status is green");

    let output = shop.recover(&goal)?;
    ensure!(output.contains("To take this back:"), "the second run does not name the backup of the first: {output}");
    shop.expect("wiki", "precious")
}

fn cluster_wide(shop: &Shop<'_>) -> anyhow::Result<()> {
    let k = &shop.k;
    k.apply(DEFINITION)?;
    k.apply(&(HAND_WRITTEN.to_owned() + &manifest("needs", "wiki", "true").replace("local-path", "manual")))?;
    k.run("-n needs create serviceaccount wiki")?;
    k.run("create clusterrole reader --verb=list --resource=nodes")?;
    k.run("create clusterrolebinding reader --clusterrole=reader --serviceaccount=needs:wiki")?;
    shop.write("wiki", "precious")?;
    k.apply("apiVersion: example.com/v1\nkind: Db\nmetadata: {name: one, namespace: needs}")?;
    shop.back_up()?;
    k.run("delete namespace/needs crd/dbs.example.com clusterrole/reader clusterrolebinding/reader pv/manual")?;
    std::fs::remove_dir_all(shop.server.path("/var/lib/coracle/manual"))?;

    shop.admin.recover(shop.server, "-n needs --yes")?;
    k.run("-n needs get db one")?;
    k.run("auth can-i list nodes --as=system:serviceaccount:needs:wiki")?;
    shop.expect("wiki", "precious")
}

/// The test stands in for the operator. With a rolling update, the ReplicaSet of the bad version would keep its pod.
fn operated(shop: &Shop<'_>) -> anyhow::Result<()> {
    let k = &shop.k;
    k.apply(&DEFINITION.replace("dbs", "sites").replace("Db", "Site").replace("{type: object}", OPEN_SCHEMA))?;
    let upgrade = |version: u32, migration: &str| {
        let site = format!(
            "apiVersion: example.com/v1\nkind: Site\nmetadata: {{name: one, namespace: operated}}\nspec: {{v: {version}}}"
        );
        eventually(|| k.apply(&site))?;
        let uid = k.run("-n operated get site one -o jsonpath={.metadata.uid}")?;
        let owner = format!("{{apiVersion: example.com/v1, kind: Site, name: one, uid: '{uid}', controller: true}}");
        let all = manifest("operated", "wiki", migration).replace("Recreate", "RollingUpdate");
        k.apply(&all.replace("'operated'}", &format!("operated, ownerReferences: [{owner}]}}")))
    };
    upgrade(1, "true")?;
    shop.write("wiki", "precious")?;
    let good = shop.backup_of("site.example.com/one")?;
    upgrade(2, RUIN)?;
    shop.expect("wiki", "ruined")?;
    k.run("-n operated rollout status deployment/wiki")?;
    refused(shop.server, "recover -n operated deployment/wiki", &["coracle recover -n operated site.example.com/one"])?;
    shop.recover(&good)?;
    shop.expect("wiki", "precious")?;

    shop.deploy("plain", "true")?;
    shop.write("plain", "precious")?;
    let good = shop.backup_of("deployment/plain")?;
    shop.deploy("plain", RUIN)?;
    shop.expect("plain", "ruined")?;
    let pod = "{volumes: [{name: data, persistentVolumeClaim: {claimName: plain}}], schedulingGates: [{name: later}], \
        containers: [{name: main, image: none}]}";
    k.apply(&format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: bare, namespace: operated}}\nspec: {pod}"))?;
    refused(shop.server, &format!("recover -n operated {good} --yes"), &["pod/bare came later", "--version current"])?;
    shop.recover("--version current")?;
    shop.expect("plain", "ruined")?;
    ensure!(!k.run("get namespace operated -o yaml")?.contains("recovery.coracle.io"), "the undo is still marked");
    Ok(())
}

fn lost_node(shop: &Shop<'_>, agent: &mut Host) -> anyhow::Result<()> {
    let k = &shop.k;
    k.run("uncordon agent-1")?;
    k.run("cordon server-1")?;
    k.apply(&format!(
        "{}---{}",
        standby_class(""),
        manifest("default", "wiki", "true").replace("local-path", "often")
    ))?;
    shop.deploy("orders", "true")?;
    shop.write("wiki", "precious")?;
    shop.write("orders", "saved")?;
    let written = Timestamp::now();
    k.run("uncordon server-1")?;
    shop.server.coracle("volume backup orders")?;
    eventually(|| {
        let copied = super::time(&row_in(shop.server, "default", "wiki")?["standby"]["time"])?;
        (copied > written).then_some(()).context("the standby copy is too old")
    })?;

    agent.switch_off()?;
    eventually(|| refused(shop.server, "recover", &["--machine-is-off"]))?;
    shop.server.coracle("recover --machine-is-off --yes")?;
    shop.expect("wiki", "precious")?;
    shop.expect("orders", "saved")?;
    k.until("get pvc wiki -o jsonpath={.status.conditions[*].type}", |all| !all.contains("WritesLost")).map(drop)
}
