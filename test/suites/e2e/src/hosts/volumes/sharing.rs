//! A restore leaves the files of other users alone, and a copy cannot write to its original.

use std::fs;

use anyhow::{Context as _, ensure};
use serde_json::{Value, json};

use super::recover_output::RecoverOutput;
use super::recovery::Administrator;
use super::{lean_hosts, refused};
use crate::helm::Helm;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::hosts::{GATEWAY, Host, s3};
use crate::kubectl::{Kubectl, eventually};

const IMAGE: &str = "coracle.invalid/busybox:test";
const MEDIA: &str = "/var/lib/coracle/media";
const WIKI: &str = "/var/lib/coracle/wiki";
const CHART: &str = r#"
apiVersion: apps/v1
kind: StatefulSet
metadata: {name: db}
spec:
  selector: {matchLabels: {app: db}}
  volumeClaimTemplates: [{metadata: {name: data}, spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}}]
  template:
    metadata: {labels: {app: db}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: coracle.invalid/busybox:test
        command: [sh, -c, 'exec nc -ll -p 5000 -e sh -c "head -1 >>/data/db"']
        volumeMounts: [{name: data, mountPath: /data}]
---
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: main
        image: coracle.invalid/busybox:test
        env:
        - {name: NS, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
        - {name: DB_HOST, value: "db.{{ .Release.Namespace }}.svc.cluster.local"}
        - {name: NODE, valueFrom: {fieldRef: {fieldPath: status.hostIP}}}
        # The short name means the database beside it, and the long one always that of the original.
        command: [sh, -c, 'httpd -p 5001 -h /etc; for i in $(seq 600); do for db in $DB_HOST db; do echo $NS | nc -w5 $db 5000; done; sleep 1; done']
---
apiVersion: batch/v1
kind: CronJob
metadata: {name: invoices}
spec:
  schedule: "0 0 1 1 *"
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: none}]}}}}
---
{apiVersion: v1, kind: Service, metadata: {name: db}, spec: {selector: {app: db}, ports: [{port: 5000}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {type: LoadBalancer, selector: {app: web}, ports: [{port: 5001}]}}
---
{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: open}, spec: {podSelector: {}, ingress: [{}], egress: [{}]}}
---
apiVersion: networking.k8s.io/v1
kind: Ingress
metadata: {name: web}
spec:
  rules:
  - host: shop.example.com
    http: {paths: [{path: /, pathType: Prefix, backend: {service: {name: web, port: {number: 5001}}}}]}
"#;

type Case = fn(&Cluster<'_>) -> anyhow::Result<()>;

const CASES: &[(&str, Case)] = &[
    ("a recovery sets back no files of another namespace", shared_directory),
    ("a copy does not start on the original's host path", host_path),
    ("a copy reaches neither the original's database nor its visitors", release),
];

struct Cluster<'a> {
    admin: &'a Administrator,
    server: &'a Host,
    k: Kubectl,
}

pub fn harms_no_neighbour() -> anyhow::Result<()> {
    let (key, recipient) = s3::recovery_key("sharing.key")?;
    let admin = Administrator { bucket: bucket::Server::start(GATEWAY.parse()?)?, key };
    let settings = admin.bucket.settings("one");
    explained(lean_hosts(1, 0)?, |hosts| {
        let config =
            format!("{settings}{recipient}\nvolume-backups: true\nlog-archive: true\nlog-archive-interval: 1s\n");
        hosts[0].write("etc/config.yaml", &config)?;
        step("the node is Ready", || start(hosts, 1, ""))?;
        let cluster = Cluster { admin: &admin, server: &hosts[0], k: hosts[0].kubectl()? };

        let mut failures = Vec::new();
        for (name, case) in CASES {
            if let Err(error) = step(name, || case(&cluster)) {
                println!("    {error:#}");
                failures.push(*name);
            }
        }
        ensure!(failures.is_empty(), "these cases failed: {failures:?}");
        Ok(())
    })
}

impl Cluster<'_> {
    /// Runs the Deployment `app`, whose pod has the volume at `/data`.
    fn deploy(&self, namespace: &str, volume: Value, script: &str) -> anyhow::Result<()> {
        let labels = json!({"app": "app"});
        let template = json!({"metadata": {"labels": labels}, "spec": pod(volume, script, false)});
        let spec = json!({"strategy": {"type": "Recreate"}, "selector": {"matchLabels": labels}, "template": template});
        self.apply("apps/v1", "Deployment", namespace, "app", &spec)?;
        self.k.run(&format!("-n {namespace} rollout status deployment/app")).map(drop)
    }

    fn apply(&self, api_version: &str, kind: &str, namespace: &str, name: &str, spec: &Value) -> anyhow::Result<()> {
        let metadata = json!({"namespace": namespace, "name": name});
        self.k
            .apply(&json!({"apiVersion": api_version, "kind": kind, "metadata": metadata, "spec": spec}).to_string())?;
        Ok(())
    }

    fn deploy_on_media(&self, namespace: &str) -> anyhow::Result<()> {
        self.k.run(&format!("create namespace {namespace}"))?;
        let size = json!({"storage": "1Mi"});
        let volume = json!({"storageClassName": "", "accessModes": ["ReadWriteOnce"], "capacity": size, "hostPath": {"path": MEDIA}});
        self.apply("v1", "PersistentVolume", "", namespace, &volume)?;
        let claim = json!({"storageClassName": "", "accessModes": ["ReadWriteOnce"], "volumeName": namespace, "resources": {"requests": size}});
        self.apply("v1", "PersistentVolumeClaim", namespace, "media", &claim)?;
        self.deploy(namespace, json!({"persistentVolumeClaim": {"claimName": "media"}}), "true")
    }

    /// Returns all that `coracle recover` has printed, with its notes.
    fn recover(&self, words: &str) -> anyhow::Result<(bool, String)> {
        let output = self.admin.command(self.server, &format!("{words} --yes")).output()?;
        Ok((output.status.success(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned()))
    }
}

fn pod(mut volume: Value, script: &str, is_read_only: bool) -> Value {
    volume["name"] = "data".into();
    let command = json!(["sh", "-c", format!("{script}; exec sleep 3600")]);
    let mounts = json!([{"name": "data", "mountPath": "/data", "readOnly": is_read_only}]);
    let container = json!({"name": "main", "image": IMAGE, "command": command, "volumeMounts": mounts});
    json!({"terminationGracePeriodSeconds": 1, "volumes": [volume], "containers": [container]})
}

fn require_said(said: &str, parts: &[&str]) -> anyhow::Result<()> {
    let lacking = parts.iter().find(|part| !said.contains(*part));
    lacking.map_or(Ok(()), |part| Err(anyhow::anyhow!("the output lacks {part:?}: {said}")))
}

fn shared_directory(cluster: &Cluster<'_>) -> anyhow::Result<()> {
    let Cluster { admin, server, k } = cluster;
    let media = server.path(MEDIA);
    fs::create_dir_all(&media)?;
    fs::write(media.join("old"), "1")?;
    cluster.deploy_on_media("sorter")?;
    k.until("get pv sorter -o jsonpath={.metadata.annotations}", |all| all.contains("coracle.io/data-node"))?;
    cluster.deploy_on_media("photos")?;
    server.coracle("volume backup -n sorter media")?;
    let recovery = format!("-n sorter --to {}", admin.archived_moment(server)?);
    k.run("-n photos exec deployment/app -- touch /data/photo")?;
    k.run("-n photos scale deployment/app --replicas=0")?;
    k.until("-n photos get pods -o name", |names| names.trim().is_empty())?;

    let (is_done, said) = cluster.recover(&recovery)?;
    ensure!(!is_done && media.join("photo").exists(), "the photo was set back: {said}");
    require_said(&said, &["photos/media", "nothing was changed"])?;
    let restore = "volume restore -n sorter media --replace";
    refused(server, restore, &["photos/media", "--as media-old"])?;
    server.coracle("volume restore -n sorter media --as media-old")?;

    k.run("delete namespace photos")?;
    refused(server, restore, &["kubectl delete pv photos"])?;
    k.run("delete pv photos")?;
    let mut job = pod(json!({"hostPath": {"path": format!("{MEDIA}/2030/")}}), "true", false);
    job["restartPolicy"] = "Never".into();
    let nightly = json!({"schedule": "0 0 1 1 *", "jobTemplate": {"spec": {"template": {"spec": job}}}});
    cluster.apply("batch/v1", "CronJob", "default", "thumbnails", &nightly)?;
    refused(server, restore, &["CronJob default/thumbnails"])?;
    let operation = json!({"action": "Restore", "claims": ["media"], "replace": true});
    cluster.apply("coracle.io/v1", "VolumeOperation", "sorter", "by-hand", &operation)?;
    k.run("-n sorter wait volumeoperation/by-hand --for=condition=Failed")?;
    require_said(&k.run("-n sorter get volumeoperation by-hand -o yaml")?, &["default/thumbnails"])?;
    k.run("delete cronjob thumbnails")?;

    cluster.apply("v1", "Pod", "default", "exporter", &pod(json!({"hostPath": {"path": "/var/lib"}}), "true", true))?;
    k.run("wait pod/exporter --for=condition=Ready")?;
    let (is_done, said) = cluster.recover(&recovery)?;
    ensure!(is_done && !media.join("photo").exists(), "a reader of /var/lib stops the recovery: {said}");

    // The directory that is set aside now has the only photo.
    cluster.apply("batch/v1", "CronJob", "default", "thumbnails", &nightly)?;
    ensure!(server.coracle("volume prune -n sorter --yes")?.contains("nothing to delete"), "prune deletes the photo");
    k.run("delete cronjob/thumbnails pod/exporter")?;
    require_said(&server.coracle("volume prune -n sorter --yes")?, &["deleted"])
}

fn host_path(cluster: &Cluster<'_>) -> anyhow::Result<()> {
    let Cluster { admin, server, k } = cluster;
    let volume = json!({"hostPath": {"path": WIKI, "type": "DirectoryOrCreate"}});
    let read = || fs::read_to_string(server.path(WIKI).join("db")).unwrap_or_default();
    k.run("create namespace wiki")?;
    cluster.deploy("wiki", volume.clone(), "echo version-1 >/data/db")?;
    let moment = admin.archived_moment(server)?;
    cluster.deploy("wiki", volume, "echo version-2 >/data/db")?;
    eventually(|| (read() == "version-2\n").then_some(()).context("the new version has not started"))?;

    let (is_done, said) = cluster.recover(&format!("-n wiki deployment/app --to {moment} --into old-wiki"))?;
    let replicas = k.run("-n old-wiki get deployment app -o jsonpath={.spec.replicas}")?;
    ensure!(is_done && replicas == "0" && read() == "version-2\n", "the copy has {replicas} pods: {said}");
    require_said(&said, &["deployment/app stays at 0", WIKI])
}

fn release(cluster: &Cluster<'_>) -> anyhow::Result<()> {
    let Cluster { admin, server, k } = cluster;
    let writers = |namespace| format!("-n {namespace} exec db-0 -- sort -u /data/db");
    let has_writer = |namespace| eventually(|| require_said(&k.run(&writers(namespace))?, &[namespace]));
    let helm = Helm::new(server.kubeconfig_at(&server.address)?, "shop")?;
    helm.write_chart("shop", CHART)?;
    helm.run("install shop ./shop --create-namespace")?;
    has_writer("shop")?;
    server.coracle("backup now -n shop")?;
    admin.archived_moment(server)?;

    let listed = RecoverOutput::attempt(server, "coracle recover -n shop release/shop --dry-run")?.rows()?;
    let copy = format!("-n shop release/shop --version {}", listed.last().context("no backup is listed")?.id);
    let (is_done, said) = cluster.recover(&format!("{copy} --into wiki"))?;
    ensure!(!is_done && said.contains("choose another namespace"), "the policy cuts off other workloads: {said}");

    let (is_done, said) = cluster.recover(&format!("{copy} --into trial"))?;
    ensure!(is_done, "{said}");
    has_writer("trial").context("the copy does not write to its own database")?;
    ensure!(k.run(&writers("shop"))?.trim() == "shop", "the copy has written to the original");
    let visit = |namespace| {
        let script = "timeout 10 wget -qO- --header Host:shop.example.com http://$NODE/hostname";
        k.run(&format!("-n {namespace} exec deployment/web -- sh -c '{script}'"))
    };
    eventually(|| visit("shop"))?;
    ensure!(visit("trial").is_err(), "the copy reaches the original through the gateway on its node");
    ensure!(k.run("-n trial get cronjob invoices -o jsonpath={.spec.suspend}")? == "true", "the CronJob is active");
    ensure!(k.run("-n trial get service web -o jsonpath={.spec.type}")? == "ClusterIP", "the copy has a load balancer");
    k.lacks("-n trial ingress/web")?;
    require_said(&said, &["cronjob/invoices is suspended", "gets no ingress/web"])?;
    let manifest = helm.run("get manifest -n trial shop")?;
    ensure!(!manifest.contains("shop.example.com") && !manifest.contains("egress"), "Helm disagrees: {manifest}");

    let opening = said.split('`').find(|part| part.contains("delete networkpolicy")).context("no step opens it")?;
    k.run(opening.trim_start_matches("kubectl "))?;
    eventually(|| visit("trial"))?;
    eventually(|| require_said(&k.run(&writers("shop"))?, &["trial"]))?;

    helm.run("uninstall shop")?;
    let (is_done, said) = cluster.recover("-n shop release/shop")?;
    let owners = k.run("get ingresses -A -o jsonpath={..metadata.namespace}")?;
    ensure!(is_done && owners == "shop", "the host belongs to {owners}: {said}");
    Ok(())
}
