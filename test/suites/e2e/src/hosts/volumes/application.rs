//! A StatefulSet `db` that, like most applications, creates its database if there is none. It prefers `agent-1`.

use anyhow::ensure;
use serde_json::{Value, json};

use super::{refused, row_in, text};
use crate::hosts::Host;
use crate::kubectl::{Kubectl, eventually};

const START: &str = "for d in /claims/*; do [ -e $d/db ] || echo blank >$d/db; done; touch /started; exec sleep 3600";

pub struct Application<'a> {
    server: &'a Host,
    k: Kubectl,
    namespace: &'a str,
    manifest: String,
}

pub fn class(name: &str, more: &str) -> String {
    format!(
        "apiVersion: storage.k8s.io/v1\nkind: StorageClass\nmetadata: {{name: {name}}}\n\
         provisioner: rancher.io/local-path\nvolumeBindingMode: WaitForFirstConsumer\n{more}\n"
    )
}

fn manifest(namespace: &str, class: &str, claims: &[&str]) -> Value {
    let spec = json!({"storageClassName": class, "accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Mi"}}});
    let templates: Vec<_> = claims.iter().map(|name| json!({"metadata": {"name": name}, "spec": spec})).collect();
    let mounts: Vec<_> =
        claims.iter().map(|name| json!({"name": name, "mountPath": format!("/claims/{name}")})).collect();
    let agent = json!({"key": "kubernetes.io/hostname", "operator": "In", "values": ["agent-1"]});
    let preferred = json!([{"weight": 100, "preference": {"matchExpressions": [agent]}}]);
    let pod = json!({
        "terminationGracePeriodSeconds": 1,
        "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}},
        "containers": [{
            "name": "main", "image": "coracle.invalid/busybox:test", "command": ["sh", "-c", START], "volumeMounts": mounts,
        }],
    });

    let set = json!({
        "apiVersion": "apps/v1", "kind": "StatefulSet", "metadata": {"name": "db", "namespace": namespace},
        "spec": {
            "replicas": 1, "selector": {"matchLabels": {"app": "db"}}, "volumeClaimTemplates": templates,
            "template": {"metadata": {"labels": {"app": "db"}}, "spec": pod},
        },
    });
    let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": namespace}});
    json!({"apiVersion": "v1", "kind": "List", "items": [namespace, set]})
}

impl<'a> Application<'a> {
    /// The first of the claim templates must be `data`.
    pub fn new(hosts: &'a [Host], namespace: &'a str, class: &str, claims: &[&str]) -> anyhow::Result<Self> {
        let manifest = manifest(namespace, class, claims).to_string();
        Ok(Self { server: &hosts[0], k: hosts[0].kubectl()?, namespace, manifest })
    }

    pub fn start(hosts: &'a [Host], namespace: &'a str, class: &str, claims: &[&str]) -> anyhow::Result<Self> {
        let app = Self::new(hosts, namespace, class, claims)?;
        app.apply()?;
        app.expect(&vec!["blank"; claims.len()].join(" "))?;
        Ok(app)
    }

    pub fn apply(&self) -> anyhow::Result<()> {
        self.k.apply(&self.manifest).map(drop)
    }

    pub fn stop(&self) -> anyhow::Result<()> {
        self.k.run(&format!("-n {} scale statefulset db --replicas=0", self.namespace))?;
        self.k.until(&format!("-n {} get pods -o name", self.namespace), |names| names.trim().is_empty()).map(drop)
    }

    pub fn delete(&self) -> anyhow::Result<()> {
        self.k.run(&format!("delete namespace {}", self.namespace)).map(drop)
    }

    /// Does not wait until the application is gone.
    pub fn discard(&self) -> anyhow::Result<()> {
        self.k.run(&format!("delete namespace {} --wait=false", self.namespace)).map(drop)
    }

    /// Writes a word into each claim.
    pub fn write(&self, word: &str) -> anyhow::Result<()> {
        self.k.run(&format!("-n {} exec db-0 -- sh -c 'echo {word} | tee /claims/*/db'", self.namespace)).map(drop)
    }

    /// The first pod that answers must see these words in its claims.
    pub fn expect(&self, words: &str) -> anyhow::Result<()> {
        let namespace = self.namespace;
        let state = format!("-n {namespace} get pod db-0 -o jsonpath={{.status.phase}}{{.metadata.deletionTimestamp}}");
        self.k.until(&state, |state| state == "Running")?;
        let seen = self.k.until_ok(&format!("-n {namespace} exec db-0 -- sh -c 'cat /started /claims/*/db'"))?;
        ensure!(seen.split_whitespace().eq(words.split(' ')), "the pod sees {seen:?} instead of {words:?}");
        Ok(())
    }

    /// Runs `coracle volume` in the namespace.
    pub fn volume(&self, line: &str) -> anyhow::Result<String> {
        self.server.coracle(&format!("volume -n {} {line}", self.namespace))
    }

    pub fn refused(&self, line: &str, parts: &[&str]) -> anyhow::Result<()> {
        refused(self.server, &format!("volume -n {} {line}", self.namespace), parts)
    }

    pub fn row(&self) -> anyhow::Result<Value> {
        row_in(self.server, self.namespace, "data-db-0")
    }

    pub fn volume_name(&self) -> anyhow::Result<String> {
        Ok(text(&self.row()?["volume"]).to_owned())
    }

    pub fn until_state(&self, state: &str) -> anyhow::Result<()> {
        eventually(|| {
            let row = self.row()?;
            ensure!(row["state"] == state, "the volume is not {state:?}: {row}");
            Ok(())
        })
    }
}
