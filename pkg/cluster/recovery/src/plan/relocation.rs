//! The copy of an application for another namespace. It takes no volume, port or cluster-wide object from the original.

use apimachinery::decode::decode_yaml_documents;
use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::{each_of, text};
use export::built_in_kind;
use serde_json::Value;

use super::application::Application;
use super::helm::{self, RELEASE_NAMESPACE};
use super::objects::{NAMESPACE, ObjectName, ObjectSet, VOLUME, annotation, kind_of, remove_annotation};
use crate::error::RecoveryError;

struct Relocation<'a> {
    from: &'a str,
    to: &'a str,
    /// The objects outside the namespace that still exist.
    taken: Vec<&'a ObjectName>,
}

impl Application {
    /// Also returns notes about the parts that stay with the original.
    pub fn copied_into(&self, namespace: &str, live: &ObjectSet) -> Result<(Self, Vec<String>), RecoveryError> {
        let from = self.namespace();
        let names = self.objects.all().map(|(name, _)| name);
        let taken = names.filter(|name| name.namespace != from && name.kind != NAMESPACE && live.has(name)).collect();
        let relocation = Relocation { from, to: namespace, taken };

        let mut copy = Self::unknown(ObjectName::new(namespace, &self.name.kind, &self.name.name));
        let mut notes = Vec::new();
        for (name, saved) in self.objects.all().filter(|(name, _)| name.kind != VOLUME) {
            if relocation.taken.contains(&name) {
                if self.own.contains(name) || name.kind == "clusterrolebinding" {
                    notes.push(format!("{name} stays with the original, and does not serve the copy"));
                }
                continue;
            }

            let mut object = relocation.object(saved.object.clone());
            if helm::is_record(&object) {
                object = relocation.record(&object).ok_or_else(|| RecoveryError::HelmRecord(self.name.to_string()))?;
            }
            if self.own.contains(name) {
                copy.own.insert(ObjectName::of(&object));
            }
            copy.objects.add(&saved.plural, object);
        }
        Ok((copy, notes))
    }
}

impl Relocation<'_> {
    fn rename(&self, field: Option<&mut Value>) {
        if let Some(field) = field.filter(|field| **field == self.from) {
            *field = self.to.into();
        }
    }

    fn object(&self, mut object: Value) -> Value {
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
            "Service" if object.str_at("spec/clusterIP") != "None" => {
                remove_from_spec(
                    &mut object,
                    &["clusterIP", "clusterIPs", "externalIPs", "loadBalancerIP", "healthCheckNodePort"],
                );
                if let Some(ports) = object.pointer_mut("/spec/ports") {
                    each_of(ports, |port| drop(port.remove("nodePort")));
                }
            }
            _ => {}
        }
        object
    }

    /// Helm deletes what the manifest names, so an uninstallation of the copy must find nothing of the original there.
    fn record(&self, record: &Value) -> Option<Value> {
        let mut release = helm::decode(record)?;
        release["namespace"] = self.to.into();
        release["manifest"] = self.manifest(text(&release["manifest"]))?.into();
        for hook in release["hooks"].as_array_mut().into_iter().flatten().filter(|hook| hook.is_object()) {
            hook["manifest"] = self.manifest(text(&hook["manifest"]))?.into();
        }
        helm::encode(record, &release)
    }

    fn manifest(&self, yaml: &str) -> Option<String> {
        let mut manifest = String::new();
        for document in decode_yaml_documents(yaml).ok()? {
            let objects = document["items"].as_array().cloned().unwrap_or_else(|| vec![document]);
            for object in objects.into_iter().filter(|object| object.is_object() && !self.stays(object)) {
                manifest += &format!("---\n# Recovered from the namespace {}\n{}\n", self.from, self.object(object));
            }
        }
        Some(manifest)
    }

    fn stays(&self, object: &Value) -> bool {
        let kind = kind_of(object);
        // Many charts give their cluster-wide objects a namespace too.
        let is_it = |name: &&ObjectName| {
            name.kind == kind
                && name.name == object.name()
                && ["", object.namespace()].contains(&name.namespace.as_str())
        };
        let is_elsewhere = !["", "kube-system", self.from].contains(&object.namespace());
        is_elsewhere || kind == VOLUME || kind == NAMESPACE || self.taken.iter().any(is_it)
    }
}

fn remove_from_spec(object: &mut Value, fields: &[&str]) {
    if let Some(spec) = object.get_mut("spec").and_then(Value::as_object_mut) {
        spec.retain(|field, _| !fields.contains(&field.as_str()));
    }
}
