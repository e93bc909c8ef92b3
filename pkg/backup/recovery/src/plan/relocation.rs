//! The copy of an application for another namespace. It takes no volume, port, host or cluster-wide object from the
//! original, and starts no pod that could write to it.
//!
//! Each object is changed where that is certain to be right. Otherwise a workload stays stopped, and any other object
//! is left out. The notes of the plan say which, and why.
//!
//! | Module | The way to the original that it closes |
//! |---|---|
//! | [`names`] | The names and addresses of Services in the configuration |
//! | [`network`] | Routes, load balancers, the ports of nodes, and Services that lead elsewhere |
//! | [`release`] | The manifest, the hooks and the values in Helm's record |
//! | [`storage`] | Host paths, shares, and volumes that a new PVC could get |

mod names;
mod network;
mod release;
mod storage;

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::each_of;
use export::built_in_kind;
use import::switch;
use serde_json::Value;
use workload_needs::{PodNeeds, StorageUsers, pod_template};

use self::names::OriginalNames;
use super::application::Application;
use super::helm::{self, RELEASE_NAMESPACE};
use super::objects::{
    NAMESPACE, ObjectName, ObjectSet, STOPPED, VOLUME, annotation, group_of, operator_of, remove_annotation,
};
use crate::error::RecoveryError;

/// The objects of these groups install manifests from elsewhere, which nobody has changed for the copy.
const INSTALLERS: [&str; 4] =
    ["argoproj.io", "helm.cattle.io", "helm.toolkit.fluxcd.io", "kustomize.toolkit.fluxcd.io"];

struct Relocation<'a> {
    from: &'a str,
    to: &'a str,
    saved: &'a ObjectSet,
    live: &'a ObjectSet,
    /// The objects outside the namespace that still exist.
    taken: Vec<&'a ObjectName>,
    names: OriginalNames<'a>,
    users: StorageUsers,
}

/// One object as the copy would have it.
#[derive(Default)]
struct CopiedObject {
    object: Value,
    /// The changes that the user should know of. Each continues a sentence that begins with the object's name.
    changes: Vec<String>,
    /// The ways in which it could harm the original. A workload with one stays stopped, and another object is left out.
    hazards: Vec<String>,
    /// Its only hazards are names that its operator has written, and will write again for the new namespace.
    is_mended_by_operator: bool,
}

/// By the names of the originals.
type CopiedObjects = BTreeMap<ObjectName, CopiedObject>;

impl Application {
    /// Also returns the notes about all that the copy lacks, or has in another form than the original.
    pub fn copied_into(&self, namespace: &str, live: &ObjectSet) -> Result<(Self, Vec<String>), RecoveryError> {
        let relocation = Relocation::new(self, namespace, live);
        let all = relocation.copy_all();
        let in_copy = |name: &ObjectName| ObjectName::new(namespace, &name.kind, &name.name);
        let mut copy = Self { others: self.others.iter().map(in_copy).collect(), ..Self::unknown(in_copy(&self.name)) };

        let mut notes = Vec::new();
        for name in relocation.taken.iter().filter(|name| self.own.contains(name) || name.kind == "clusterrolebinding")
        {
            notes.push(format!("{name} stays with the original, and does not serve the copy"));
        }
        for (name, saved) in self.objects.all() {
            let object = match all.get(name) {
                None if helm::is_record(&saved.object) && !relocation.taken.contains(&name) => relocation
                    .record(&saved.object, &all, &mut notes)
                    .ok_or_else(|| RecoveryError::HelmRecord(self.name.to_string()))?,
                None => continue,
                Some(copied) if copied.is_left_out() && self.has_name(name) => {
                    return Err(RecoveryError::UnsafeCopy { name: name.to_string(), why: copied.hazards.join("; ") });
                }
                Some(copied) => {
                    notes.extend(copied.notes(name));
                    let Some(object) = copied.harmless_object() else { continue };
                    object
                }
            };

            if self.own.contains(name) {
                copy.own.insert(ObjectName::of(&object));
            }
            copy.objects.add(&saved.plural, object);
        }
        Ok((copy, notes))
    }
}

impl<'a> Relocation<'a> {
    fn new(application: &'a Application, to: &'a str, live: &'a ObjectSet) -> Self {
        let (from, saved) = (application.namespace(), &application.objects);
        let names = saved.all().map(|(name, _)| name);
        let taken = names.filter(|name| name.namespace != from && name.kind != NAMESPACE && live.has(name)).collect();
        let known = Vec::from_iter(live.all().chain(saved.all()).map(|(_, saved)| &saved.object));
        let outside_copy = Vec::from_iter(known.into_iter().filter(|object| object.namespace() != to));
        let names = OriginalNames::new(from, to, &outside_copy, live);
        Self { from, to, saved, live, taken, names, users: StorageUsers::of(outside_copy) }
    }

    /// All objects of the copy except Helm's records, which must agree with these.
    fn copy_all(&self) -> CopiedObjects {
        let mut all = CopiedObjects::new();
        for (name, saved) in self.saved.all() {
            if name.kind != VOLUME && !self.taken.contains(&name) && !helm::is_record(&saved.object) {
                all.insert(name.clone(), self.copy(name, &saved.object));
            }
        }

        // An operator may have an operator of its own.
        while let Some((name, hazard)) = self.next_reviver(&all) {
            all.entry(name).or_default().hazards.push(hazard);
        }
        all
    }

    /// An operator's resource or an autoscaler that would start a stopped workload, or create an object that is left out.
    fn next_reviver(&self, all: &CopiedObjects) -> Option<(ObjectName, String)> {
        let is_harmless = |name: &ObjectName| all.get(name).is_some_and(|copied| copied.hazards.is_empty());
        for (name, saved) in self.saved.all() {
            let Some(copied) = all.get(name) else { continue };
            let operator = operator_of(&saved.object).filter(is_harmless);
            if let (Some(operator), Some(hazard), false) =
                (operator, copied.hazards.first(), copied.is_mended_by_operator)
            {
                return Some((operator, format!("its operator would bring up {name}, and {hazard}")));
            }

            // A HorizontalPodAutoscaler leaves a workload at 0, unless it may scale to that itself.
            let spec = &saved.object["spec"];
            let starts_from_zero = name.kind != "horizontalpodautoscaler" || spec["minReplicas"] == 0;
            let kind = spec["scaleTargetRef"]["kind"].as_str().unwrap_or("Deployment").to_lowercase();
            let target = ObjectName::new(&name.namespace, &kind, spec.str_at("scaleTargetRef/name"));
            if starts_from_zero && is_harmless(name) && all.contains_key(&target) && !is_harmless(&target) {
                return Some((name.clone(), format!("it would start {target}")));
            }
        }
        None
    }

    /// `name` is that of the original, whose manifest may lack the namespace.
    fn copy(&self, name: &ObjectName, original: &Value) -> CopiedObject {
        let mut copied = CopiedObject { object: self.with_new_namespace(original.clone()), ..CopiedObject::default() };
        let rewritten = self.names.rewrite(&mut copied.object);
        if !rewritten.is_empty() {
            let names = Vec::from_iter(rewritten).join(", ");
            copied.changes.push(format!("gets the namespace {} in these names: {names}", self.to));
        }
        self.keep_off_network(name, &mut copied);

        if name.is_workload() {
            self.check_workload(name, &mut copied);
        } else if INSTALLERS.contains(&group_of(original)) {
            copied.hazards.push("it would install the manifests of the original".to_owned());
        } else if built_in_kind(original).is_empty() && copied.hazards.is_empty() {
            copied.hazards.extend(self.names.find(&copied.object).into_iter().map(|found| format!("it names {found}")));
            copied.hazards.extend(storage::in_custom_resource(&copied.object));
        }
        copied
    }

    fn check_workload(&self, name: &ObjectName, copied: &mut CopiedObject) {
        copied.hazards.extend(self.shared_storage(name, &copied.object));
        if name.kind == "cronjob" {
            copied.hazards.push("it would repeat the work of the original".to_owned());
        }

        copied.is_mended_by_operator = copied.hazards.is_empty() && operator_of(&copied.object).is_some();
        copied.hazards.extend(self.names.find(&copied.object).into_iter().map(|found| format!("it names {found}")));
        for (resource, source) in BTreeSet::from_iter(PodNeeds::named_objects(pod_template(&copied.object))) {
            let Some(configuration) = self.configuration(resource, &source) else { continue };
            for found in self.names.find(&configuration) {
                copied.is_mended_by_operator &= operator_of(&configuration).is_some();
                copied.hazards.push(format!("its {} names {found}", ObjectName::of(&configuration)));
            }
        }
    }

    /// The ConfigMap or Secret that the pods of the copy would get. One that the new namespace has already stays as it is.
    fn configuration(&self, resource: &str, name: &str) -> Option<Value> {
        let kind = resource.strip_suffix('s').filter(|kind| ["configmap", "secret"].contains(kind))?;
        if let Some(present) = self.live.get(&ObjectName::new(self.to, kind, name)) {
            return Some(present.clone());
        }

        let mut copied = self.saved.get(&ObjectName::new(self.from, kind, name))?.clone();
        self.names.rewrite(&mut copied);
        Some(copied)
    }

    fn rename(&self, field: Option<&mut Value>) {
        if let Some(field) = field.filter(|field| **field == self.from) {
            *field = self.to.into();
        }
    }

    fn with_new_namespace(&self, mut object: Value) -> Value {
        self.rename(object.pointer_mut("/metadata/namespace"));
        if annotation(&object, RELEASE_NAMESPACE) == self.from {
            object["metadata"]["annotations"][RELEASE_NAMESPACE] = self.to.into();
        }

        match built_in_kind(&object) {
            "Namespace" => self.rename(object.pointer_mut("/metadata/name")),
            "APIService" => self.rename(object.pointer_mut("/spec/service/namespace")),
            "RoleBinding" | "ClusterRoleBinding" => {
                each_of(&mut object["subjects"], |subject| self.rename(subject.get_mut("namespace")));
            }
            "MutatingWebhookConfiguration" | "ValidatingWebhookConfiguration" => {
                each_of(&mut object["webhooks"], |hook| {
                    self.rename(hook.get_mut("clientConfig").and_then(|it| it.pointer_mut("/service/namespace")));
                });
            }
            "PersistentVolumeClaim" => {
                remove_annotation(&mut object, volume_binding::SELECTED_NODE);
                remove_from_spec(&mut object, &["volumeName", "selector", "dataSource", "dataSourceRef"]);
            }
            "" => object.get_mut("spec").into_iter().for_each(|spec| self.rename_references(spec)),
            _ => {}
        }
        object
    }

    /// Custom resources refer to other objects by fields such as `namespace` and `targetNamespace`.
    fn rename_references(&self, value: &mut Value) {
        match value {
            Value::Array(all) => all.iter_mut().for_each(|item| self.rename_references(item)),
            Value::Object(fields) => {
                for (key, field) in fields {
                    if key == "namespace" || key.ends_with("Namespace") {
                        self.rename(Some(&mut *field));
                    }
                    self.rename_references(field);
                }
            }
            _ => {}
        }
    }
}

impl CopiedObject {
    fn is_left_out(&self) -> bool {
        !self.hazards.is_empty() && !ObjectName::of(&self.object).is_workload()
    }

    /// The object in a form in which it cannot harm the original, if it has one.
    fn harmless_object(&self) -> Option<Value> {
        if self.is_left_out() {
            return None;
        }

        let mut object = self.object.clone();
        if !self.hazards.is_empty() {
            if let Some(patch) = switch::stop_patch_with(&object, STOPPED) {
                apimachinery::patch::merge_patch(&mut object, &patch).ok()?;
            }
            // Without the annotation no recovery starts it, and without the status none waits for its pods.
            remove_annotation(&mut object, STOPPED);
            object.as_object_mut()?.remove("status");
        }
        Some(object)
    }

    fn notes(&self, name: &ObjectName) -> Vec<String> {
        let why = self.hazards.join("; ");
        if self.is_left_out() {
            return vec![format!("the copy gets no {name}, because {why}")];
        }

        let mut notes = Vec::from_iter(self.changes.iter().map(|change| format!("the copy of {name} {change}")));
        if !self.hazards.is_empty() {
            let (state, start) = self.way_to_start(name);
            notes.push(format!("the copy of {name} {state}, because {why}. Once that is safe, {start}"));
        }
        notes
    }

    fn way_to_start(&self, name: &ObjectName) -> (&'static str, String) {
        let kubectl = format!("kubectl -n {}", self.object.namespace());
        match name.kind.as_str() {
            "cronjob" | "job" => {
                ("is suspended", format!(r#"run `{kubectl} patch {name} -p '{{"spec":{{"suspend":false}}}}'`"#))
            }
            "daemonset" => ("stays stopped", format!("remove {STOPPED} from its nodeSelector")),
            "pod" => ("stays stopped", "create it again without its schedulingGates".to_owned()),
            _ => {
                let replicas = self.object.i64_at("spec/replicas").unwrap_or(1).max(1);
                ("stays at 0 replicas", format!("run `{kubectl} scale {name} --replicas={replicas}`"))
            }
        }
    }
}

fn remove_from_spec(object: &mut Value, fields: &[&str]) {
    if let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) {
        spec.retain(|field, _| !fields.contains(&field.as_str()));
    }
}
