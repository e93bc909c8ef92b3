//! Two typical operators: one with kube-rs' controller, one in Python in the style of kopf. Each adds a finalizer to
//! its objects, creates a dependent object, writes the status, and cleans up before deletion.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use futures::StreamExt as _;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::api::{Api, ApiResource, DynamicObject, GroupVersionKind, Patch, PatchParams};
use kube::runtime::controller::Action;
use kube::runtime::finalizer::{Event, finalizer};
use kube::runtime::{Controller, watcher};
use kube::{Resource as _, ResourceExt as _};
use serde_json::json;

use super::in_namespace;
use crate::cluster::Cluster;
use crate::host;
use crate::kube_clients::kube_client;
use crate::kubectl::Kubectl;

const DEFINITION: &str = "
apiVersion: apiextensions.k8s.io/v1
kind: CustomResourceDefinition
metadata: {name: websites.operators.example.com}
spec:
  group: operators.example.com
  scope: Namespaced
  names: {plural: websites, singular: website, kind: Website, shortNames: [site]}
  versions:
  - name: v1
    served: true
    storage: true
    subresources: {status: {}}
    additionalPrinterColumns: [{name: Ready, type: boolean, jsonPath: .status.ready}]
    schema:
      openAPIV3Schema:
        type: object
        properties:
          spec:
            type: object
            required: [text]
            properties: {text: {type: string}, size: {type: integer, default: 1}}
          status:
            type: object
            properties: {ready: {type: boolean}, observedGeneration: {type: integer}}
";

pub fn with_kube_rs(cluster: &mut Cluster) -> anyhow::Result<()> {
    with_definition(cluster, kube_rs)
}

pub fn in_python(cluster: &mut Cluster) -> anyhow::Result<()> {
    with_definition(cluster, python)
}

/// Runs an operator while its kind is defined.
fn with_definition(cluster: &mut Cluster, operator: fn(&Cluster) -> anyhow::Result<()>) -> anyhow::Result<()> {
    in_namespace(cluster, "operators", |cluster| {
        let k = &cluster.kubectl;
        k.apply(DEFINITION)?;
        k.run("wait --for=condition=Established crd/websites.operators.example.com")?;
        let outcome = operator(cluster);
        // After a failure, the object may still have the operator's finalizer.
        let freed = "-n operators patch website --type=merge -p '{\"metadata\":{\"finalizers\":null}}'";
        for name in k.run("-n operators get websites -o 'jsonpath={.items[*].metadata.name}'")?.split_whitespace() {
            k.run(&format!("{freed} {name}"))?;
        }
        let removed = k.run("delete crd websites.operators.example.com");
        outcome.and(removed.map(drop))
    })?;
    // The next operator needs a fresh namespace.
    cluster.kubectl.run("wait --for=delete namespace/operators").map(drop)
}

/// Creates, changes and deletes an object while its operator runs.
fn life(k: &Kubectl, name: &str) -> anyhow::Result<()> {
    k.apply(&format!(
        "
apiVersion: operators.example.com/v1
kind: Website
metadata: {{name: {name}, namespace: operators}}
spec: {{text: hello}}
"
    ))?;
    let text = format!("-n operators get configmap {name} -o 'jsonpath={{.data.text}}'");
    let observed = |generation: &str| {
        let line = format!(
            "-n operators get website {name} -o 'jsonpath={{.status.ready}} {{.status.observedGeneration}} {{.spec.size}}'"
        );
        k.until(&line, |said| said == format!("true {generation} 1"))
    };
    k.until(&text, |said| said == "hello")?;
    observed("1")?;
    let shown = k.run(&format!("-n operators get site {name}"))?;
    ensure!(shown.contains("READY") && shown.contains("true"), "the printed columns are missing: {shown}");
    k.run(&format!("-n operators patch website {name} --type=merge -p '{{\"spec\":{{\"text\":\"bye\"}}}}'"))?;
    k.until(&text, |said| said == "bye")?;
    observed("2")?;

    k.run(&format!("-n operators delete website {name}"))?;
    let cleaned = format!("-n operators get configmap {name}-cleaned -o name");
    k.until(&cleaned, |said| !said.is_empty())?;
    // Its dependents are deleted with it.
    let left = format!("-n operators get configmap {name} --ignore-not-found -o name");
    k.until(&left, str::is_empty).map(drop)
}

/// The reason for a failed reconciliation.
#[derive(Debug)]
struct Failure(String);

impl std::fmt::Display for Failure {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for Failure {}

impl From<kube::Error> for Failure {
    fn from(error: kube::Error) -> Self {
        Self(error.to_string())
    }
}

struct Operator {
    client: kube::Client,
    websites: ApiResource,
}

fn kube_rs(cluster: &Cluster) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Runtime::new()?;
    let operator = runtime.spawn(operate(cluster.kubeconfig.clone()));
    let outcome = life(&cluster.kubectl, "rs");
    let ended = operator.is_finished();
    operator.abort();
    runtime.shutdown_timeout(Duration::from_secs(1));
    ensure!(!ended, "the operator ended by itself");
    outcome
}

async fn operate(kubeconfig: std::path::PathBuf) -> anyhow::Result<()> {
    let client = kube_client(&kubeconfig).await?;
    let websites = ApiResource::from_gvk(&GroupVersionKind::gvk("operators.example.com", "v1", "Website"));
    let all: Api<DynamicObject> = Api::namespaced_with(client.clone(), "operators", &websites);
    let maps: Api<ConfigMap> = Api::namespaced(client.clone(), "operators");
    let controller = Controller::new_with(all, watcher::Config::default(), websites.clone());
    let again = |_: Arc<DynamicObject>, _: &kube::runtime::finalizer::Error<Failure>, _: Arc<Operator>| {
        Action::requeue(Duration::from_secs(1))
    };
    let operator = Arc::new(Operator { client, websites });
    controller
        .owns(maps, watcher::Config::default())
        .run(reconcile, again, operator)
        .for_each(|outcome| async move {
            if let Err(error) = outcome {
                println!("operator: {error}");
            }
        })
        .await;
    Ok(())
}

async fn reconcile(
    website: Arc<DynamicObject>,
    operator: Arc<Operator>,
) -> Result<Action, kube::runtime::finalizer::Error<Failure>> {
    let api = Api::namespaced_with(operator.client.clone(), "operators", &operator.websites);
    finalizer(&api, "operators.example.com/cleanup", website, |event| async {
        match event {
            Event::Apply(website) => apply(&operator, &website).await,
            Event::Cleanup(website) => clean(&operator, &website).await,
        }
    })
    .await
}

/// Uses server-side apply, as kube-rs recommends.
async fn apply(operator: &Operator, website: &DynamicObject) -> Result<Action, Failure> {
    let name = website.name_any();
    let by = PatchParams::apply("website-operator").force();
    let maps: Api<ConfigMap> = Api::namespaced(operator.client.clone(), "operators");
    let text = website.data["spec"]["text"].as_str().unwrap_or_default().to_owned();
    let mut map = ConfigMap { data: Some(BTreeMap::from([("text".to_owned(), text)])), ..ConfigMap::default() };
    map.metadata.name = Some(name.clone());
    map.metadata.owner_references = Some(website.controller_owner_ref(&operator.websites).into_iter().collect());
    maps.patch(&name, &by, &Patch::Apply(&map)).await?;

    let websites: Api<DynamicObject> = Api::namespaced_with(operator.client.clone(), "operators", &operator.websites);
    let status = json!({
        "apiVersion": "operators.example.com/v1", "kind": "Website",
        "status": {"ready": true, "observedGeneration": website.metadata.generation},
    });
    websites.patch_status(&name, &by, &Patch::Apply(&status)).await?;
    Ok(Action::await_change())
}

async fn clean(operator: &Operator, website: &DynamicObject) -> Result<Action, Failure> {
    let maps: Api<ConfigMap> = Api::namespaced(operator.client.clone(), "operators");
    let mut map = ConfigMap::default();
    map.metadata.name = Some(format!("{}-cleaned", website.name_any()));
    match maps.create(&kube::api::PostParams::default(), &map).await {
        Err(kube::Error::Api(status)) if status.reason == "AlreadyExists" => {}
        outcome => drop(outcome?),
    }
    Ok(Action::await_change())
}

const PYTHON: &str = r#"
import sys
from kubernetes import client, config, watch

config.load_kube_config(sys.argv[1])
core, custom = client.CoreV1Api(), client.CustomObjectsApi()
place = ("operators.example.com", "v1", "operators", "websites")
finalizer = "operators.example.com/python"

def handle(website):
    meta, name = website["metadata"], website["metadata"]["name"]
    finalizers = meta.get("finalizers", [])
    if "deletionTimestamp" in meta:
        if finalizer in finalizers:
            cleaned = client.V1ConfigMap(metadata=client.V1ObjectMeta(name=name + "-cleaned"))
            core.create_namespaced_config_map("operators", cleaned)
            left = [f for f in finalizers if f != finalizer]
            custom.patch_namespaced_custom_object(*place, name, {"metadata": {"finalizers": left}})
        return
    if finalizer not in finalizers:
        # The event of this change brings it back.
        custom.patch_namespaced_custom_object(*place, name, {"metadata": {"finalizers": finalizers + [finalizer]}})
        return
    seen = website.get("status", {}).get("observedGeneration")
    if seen == meta["generation"]:
        return
    owner = client.V1OwnerReference(api_version=website["apiVersion"], kind=website["kind"], name=name, uid=meta["uid"], controller=True)
    data = {"text": website["spec"]["text"]}
    body = client.V1ConfigMap(metadata=client.V1ObjectMeta(name=name, owner_references=[owner]), data=data)
    try:
        core.create_namespaced_config_map("operators", body)
    except client.ApiException as error:
        if error.status != 409:
            raise
        core.patch_namespaced_config_map(name, "operators", {"data": data})
    status = {"status": {"ready": True, "observedGeneration": meta["generation"]}}
    custom.patch_namespaced_custom_object_status(*place, name, status)

found = custom.list_namespaced_custom_object(*place)
for website in found["items"]:
    handle(website)
version = found["metadata"]["resourceVersion"]
print("watching from", version, flush=True)
for event in watch.Watch().stream(custom.list_namespaced_custom_object, *place, resource_version=version, timeout_seconds=300):
    if event["type"] != "DELETED":
        handle(event["object"])
"#;

fn python(cluster: &Cluster) -> anyhow::Result<()> {
    let interpreter = host::repository().join("build/python/bin/python");
    ensure!(interpreter.exists(), "no Python environment at build/python; hack/test makes it");
    let log = host::work_dir().join("operator.log");
    let mut operator = Command::new(interpreter)
        .args(["-c", PYTHON])
        .arg::<&Path>(&cluster.kubeconfig)
        .stdout(std::fs::File::create(&log)?)
        .stderr(std::fs::File::options().append(true).open(&log)?)
        .spawn()?;
    let outcome = life(&cluster.kubectl, "py");
    let ended = operator.try_wait()?;
    operator.kill()?;
    operator.wait()?;
    let said = || std::fs::read_to_string(&log).unwrap_or_default();
    ensure!(ended.is_none(), "the operator ended by itself: {}", said());
    outcome.with_context(said)
}
