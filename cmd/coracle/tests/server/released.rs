//! Data of a released version: a server starts with its data directory, another restores its snapshot, and both must
//! return all objects unchanged.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io::Write as _;
use std::path::Path;
use std::process::{Command, Stdio};

use serde_json::Value;
use tempfile::TempDir;

use crate::running::{CONFIG, Server, get};

/// The ConfigMap with the day since which the use of tokens is recorded.
const TRACKING: &str = "kube-apiserver-legacy-service-account-token-tracking";

/// The archives in `test/released`.
const RELEASES: [&str; 7] = [
    "v1.tar.zst",
    "v1-93dd8ba.tar.zst",
    "v1-b1f8eaa6.tar.zst",
    "v1-5c0cf736.tar.zst",
    "v1-5c331791.tar.zst",
    "v1-578eb274.tar.zst",
    "v1-fb6f2741.tar.zst",
];

/// Unpacks the files of a release.
pub fn unpacked(release: &str) -> TempDir {
    let directory = TempDir::new().unwrap();
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../test/released").join(release);
    let archive = zstd::decode_all(File::open(archive).unwrap()).unwrap();
    let mut tar = Command::new("tar").arg("-xC").arg(directory.path()).stdin(Stdio::piped()).spawn().unwrap();
    tar.stdin.take().unwrap().write_all(&archive).unwrap();
    assert!(tar.wait().unwrap().success());
    File::create(directory.path().join(CONFIG)).unwrap();
    directory
}

fn name_of(object: &Value) -> String {
    let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
    format!("{} {}/{}", object["kind"].as_str().unwrap_or_default(), text("namespace"), text("name"))
}

/// Reads all objects of the kinds in the sample.
async fn answered(client: &client::Client, sample: &[Value]) -> BTreeMap<String, Value> {
    let mut found = BTreeMap::new();
    let kinds: BTreeSet<(&str, &str)> =
        sample.iter().map(|o| (o["apiVersion"].as_str().unwrap(), o["kind"].as_str().unwrap())).collect();
    for (api_version, kind) in kinds {
        let (group, _) = api_version.split_once('/').unwrap_or_default();
        let defines = |spec: &&Value| spec["group"] == group && spec["names"]["kind"] == kind;
        let plural = match sample.iter().map(|object| &object["spec"]).find(defines) {
            Some(custom) => custom["names"]["plural"].as_str().unwrap().to_owned(),
            None => apis::by_kind(group, kind).unwrap().plural.to_string(),
        };
        let base = if group.is_empty() { "api" } else { "apis" };
        let list = get(client, &format!("/{base}/{api_version}/{plural}")).await.unwrap();
        let mut list: Value = serde_json::from_str(&list).unwrap();
        for mut object in std::mem::take(list["items"].as_array_mut().unwrap()) {
            object["apiVersion"] = api_version.into();
            object["kind"] = kind.into();
            found.insert(name_of(&object), object);
        }
    }
    found
}

/// Newer versions write nulls and zero values where upstream does; earlier ones left many of these fields out.
fn with_unset_fields(object: &mut Value) {
    let api_version = object["apiVersion"].as_str().unwrap();
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    if let Some(type_) = schema::Type::lookup(group, version, object["kind"].as_str().unwrap()) {
        schema::complete(type_, object);
    }
}

/// Version 1 stored CustomResourceDefinitions without acting on them; now they have a status.
fn without_new_status(object: &mut Value) {
    if object["kind"] == "CustomResourceDefinition" {
        object.as_object_mut().unwrap().remove("status");
        let metadata = object["metadata"].as_object_mut().unwrap();
        metadata.retain(|field, _| !["managedFields", "resourceVersion"].contains(&field.as_str()));
    }
}

/// Whether servers create this role or binding.
fn is_default(object: &Value) -> bool {
    object["metadata"]["labels"]["kubernetes.io/bootstrapping"] == "rbac-defaults"
}

/// A server without a scheduler and controllers removes the Services for their metrics, some time after its start.
fn is_for_metrics(object: &Value) -> bool {
    let name = name_of(object);
    let is_named = ["kube-system/kube-scheduler", "kube-system/kube-controller-manager"].map(|end| name.ends_with(end));
    (object["kind"] == "Service" || object["kind"] == "Endpoints") && is_named.contains(&true)
}

/// Default and aggregated roles gain rules with newer versions; they must keep their old ones.
fn without_new_rules(old: &mut Value, new: &mut Value) {
    let is_role = old["kind"] == "ClusterRole" || old["kind"] == "Role";
    if !is_role || (old["aggregationRule"].is_null() && !is_default(old)) {
        return;
    }
    let before = old["rules"].as_array().unwrap().clone();
    new["rules"].as_array_mut().unwrap().retain(|rule| before.contains(rule));
    for object in [old, new] {
        let metadata = object["metadata"].as_object_mut().unwrap();
        metadata.retain(|field, _| !["managedFields", "resourceVersion"].contains(&field.as_str()));
    }
}

/// The definitions of HelmCharts describe another default of `failurePolicy`, and their conditions have gained a field since
/// 0.3.0. A server updates them some time after its start.
fn without_new_chart_field(object: &mut Value) {
    let name = object["metadata"]["name"].as_str();
    if !matches!(name, Some("helmcharts.helm.cattle.io" | "helmchartconfigs.helm.cattle.io")) {
        return;
    }
    let fields = &mut object["spec"]["versions"][0]["schema"]["openAPIV3Schema"]["properties"];
    fields["spec"]["properties"]["failurePolicy"]["description"].take();
    fields["status"]["properties"]["conditions"]["items"]["properties"]["observedGeneration"] = Value::Null;
    let metadata = object["metadata"].as_object_mut().unwrap();
    metadata.retain(|field, _| !["generation", "managedFields", "resourceVersion"].contains(&field.as_str()));
}

async fn assert_same_objects(directory: &Path, data: &Path) {
    let sample = std::fs::read(directory.join("objects.json")).unwrap();
    let sample: Vec<Value> = serde_json::from_slice(&sample).unwrap();
    let mut server = Server::start(directory, data);
    let client = server.client(directory).await;
    let mut found = answered(&client, &sample).await;
    let mut differences = Vec::new();
    for mut old in sample.into_iter().filter(|object| !is_for_metrics(object)) {
        let name = name_of(&old);
        let Some(mut new) = found.remove(&name) else {
            differences.push(format!("{name} is gone"));
            continue;
        };
        with_unset_fields(&mut old);
        for object in [&mut old, &mut new] {
            without_new_status(object);
            without_new_chart_field(object);
        }
        without_new_rules(&mut old, &mut new);
        if old != new {
            differences.push(format!("{name}\n  was {old}\n  is  {new}"));
        }
    }
    // Newer versions add roles, a ConfigMap and the definitions of HelmCharts.
    let is_own = |object: &Value| {
        is_default(object) || object["metadata"]["name"] == TRACKING || object["spec"]["group"] == "helm.cattle.io"
    };
    found.retain(|_, object| !is_own(object) && !is_for_metrics(object));
    differences.extend(found.keys().map(|name| format!("{name} is new")));
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}

#[tokio::test]
async fn released_data_directories_are_complete() {
    for release in RELEASES {
        let directory = unpacked(release);
        assert_same_objects(directory.path(), &directory.path().join("data")).await;
    }
}

#[tokio::test]
async fn released_snapshots_are_complete() {
    for release in RELEASES {
        let directory = unpacked(release);
        let data = directory.path().join("new");
        // The command would look for the servers of the snapshot, at addresses that are somebody else's here.
        let snapshot = directory.path().join("snapshot");
        let archive = backup::restore::open(&snapshot).unwrap();
        let now = jiff::Timestamp::now().as_second().cast_unsigned();
        backup::restore::restore((&snapshot, archive), None, &data, now, &mut drop).unwrap();
        assert_same_objects(directory.path(), &data).await;
    }
}
