//! Helm's records of a release: one Secret or ConfigMap for each revision, with compressed JSON.

use std::io::{Read as _, Write as _};

use apimachinery::decode::decode_yaml_documents;
use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::{parse, text};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use export::built_in_kind;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use serde_json::Value;

use super::objects::{ObjectName, ObjectSet, RELEASE, annotation, kind_of};

pub const RELEASE_NAMESPACE: &str = "meta.helm.sh/release-namespace";
const RECORD_PREFIX: &str = "sh.helm.release.v1.";
const RECORD_BYTES_MAX: u64 = 64 << 20;

fn label<'a>(object: &'a Value, key: &str) -> &'a str {
    text(&object["metadata"]["labels"][key])
}

pub fn is_record(object: &Value) -> bool {
    object.name().starts_with(RECORD_PREFIX) && ["Secret", "ConfigMap"].contains(&built_in_kind(object))
}

pub fn revision(record: &Value) -> u32 {
    label(record, "version").parse().unwrap_or(0)
}

/// Whether Helm is in the middle of an installation, an upgrade or a rollback.
pub fn is_pending(object: &Value) -> bool {
    is_record(object) && label(object, "status").starts_with("pending")
}

pub fn is_failed(record: &Value) -> bool {
    label(record, "status") == "failed"
}

pub fn is_uninstalled(record: &Value) -> bool {
    label(record, "status").starts_with("uninstall")
}

/// The release that has installed an object, or whose record it is.
pub fn release_of(object: &Value) -> Option<ObjectName> {
    let (namespace, name) = if is_record(object) {
        (object.namespace(), label(object, "name"))
    } else {
        (annotation(object, RELEASE_NAMESPACE), annotation(object, "meta.helm.sh/release-name"))
    };
    // The editors of another namespace can write any annotation there.
    let is_credible = ["", "kube-system", namespace].contains(&object.namespace());
    (is_credible && !namespace.is_empty() && !name.is_empty()).then(|| ObjectName::new(namespace, RELEASE, name))
}

/// The start of the names of a release's records.
pub fn record_prefix(release: &str) -> String {
    format!("{RECORD_PREFIX}{release}.v")
}

pub fn records<'a>(objects: &'a ObjectSet, release: &ObjectName) -> Vec<&'a Value> {
    let prefix = record_prefix(&release.name);
    let stores = ["configmap", "secret"].map(|kind| ObjectName::new(&release.namespace, kind, &prefix));
    let all = stores.into_iter().flat_map(|start| objects.beginning_with(start)).map(|(_, record)| record);
    all.filter(|record| label(record, "name") == release.name).collect()
}

pub fn last_record<'a>(objects: &'a ObjectSet, release: &ObjectName) -> Option<&'a Value> {
    records(objects, release).into_iter().max_by_key(|record| revision(record))
}

pub fn decode(record: &Value) -> Option<Value> {
    let mut bytes = STANDARD.decode(record.str_at("data/release")).ok()?;
    if record.kind() == "Secret" {
        bytes = STANDARD.decode(bytes).ok()?;
    }

    let mut plain = Vec::new();
    GzDecoder::new(&bytes[..]).take(RECORD_BYTES_MAX).read_to_end(&mut plain).ok()?;
    parse(&plain).ok().filter(|release| release["info"].is_object())
}

/// `record` with these contents, and with the name and the labels that follow from them.
pub fn encode(record: &Value, release: &Value) -> Option<Value> {
    let mut compressed = GzEncoder::new(Vec::new(), Compression::best());
    compressed.write_all(release.to_string().as_bytes()).ok()?;
    let mut data = STANDARD.encode(compressed.finish().ok()?);
    if record.kind() == "Secret" {
        data = STANDARD.encode(data);
    }

    let revision = release["version"].as_u64()?;
    let mut changed = record.clone();
    changed["data"]["release"] = data.into();
    changed["metadata"]["name"] = format!("{RECORD_PREFIX}{}.v{revision}", label(record, "name")).into();
    changed["metadata"]["labels"]["version"] = revision.to_string().into();
    changed["metadata"]["labels"]["status"] = release["info"]["status"].clone();
    Some(changed)
}

/// Whether two revisions install the same objects and run the same hooks, as a rollback and its original do.
pub fn has_same_contents(one: &Value, other: &Value) -> bool {
    let is_same_record = one.uid() == other.uid() && one.name() == other.name();
    is_same_record || decode(one).zip(decode(other)).is_some_and(|(one, other)| contents(&one) == contents(&other))
}

fn contents(release: &Value) -> Vec<&Value> {
    let hooks = release.array_at("hooks").iter().map(|hook| &hook["manifest"]);
    hooks.chain([&release["manifest"], &release["config"]]).collect()
}

/// The name of the release, if this is the name of one of its records.
pub fn release_in(record: &str) -> Option<&str> {
    Some(record.strip_prefix(RECORD_PREFIX)?.rsplit_once(".v")?.0)
}

/// The names of the objects that a revision installs. An object without a namespace counts as one of the release's namespace.
pub fn installed_by(record: &Value) -> Vec<ObjectName> {
    let release = decode(record).unwrap_or_default();
    let documents = decode_yaml_documents(text(&release["manifest"])).unwrap_or_default();
    documents.iter().map(|object| ObjectName::new(record.namespace(), &kind_of(object), object.name())).collect()
}

/// Whether a revision runs this Job as a hook.
pub fn has_hook(record: &Value, job: &ObjectName) -> bool {
    let is_it = |hook: &Value| hook["kind"] == "Job" && hook["name"] == job.name.as_str();
    job.kind == "job" && decode(record).is_some_and(|release| release.array_at("hooks").iter().any(is_it))
}

/// The record that Helm takes for the release: a failed or unfinished revision leaves the one before it deployed.
pub fn deployed_record<'a>(objects: &'a ObjectSet, release: &ObjectName) -> Option<&'a Value> {
    let deployed = records(objects, release).into_iter().filter(|record| label(record, "status") == "deployed");
    deployed.max_by_key(|record| revision(record)).or_else(|| last_record(objects, release))
}

/// The records to write if the release has gone on since `saved`. As with `helm rollback`, that one becomes a new
/// revision, and the later ones stay in the history. `None` if a record cannot be read.
pub fn roll_back(saved: &Value, live: &[&Value]) -> Option<Vec<Value>> {
    let last = live.iter().max_by_key(|record| revision(record))?;
    let description = format!("Recovered revision {}", revision(saved));
    let is_done = decode(last)?["info"]["description"] == description
        && label(last, "status") == "deployed"
        && has_same_contents(last, saved);
    let new_revision = revision(last).checked_add(u32::from(!is_done))?;

    let mut written = Vec::new();
    for record in live.iter().filter(|record| revision(record) != new_revision) {
        if label(record, "status") == "deployed" || is_pending(record) {
            let mut release = decode(record)?;
            release["info"]["status"] = "superseded".into();
            written.push(encode(record, &release)?);
        }
    }

    if !is_done {
        let mut release = decode(saved)?;
        release["version"] = new_revision.into();
        release["info"]["status"] = "deployed".into();
        release["info"]["description"] = description.into();
        written.push(encode(saved, &release)?);
    }
    Some(written)
}
