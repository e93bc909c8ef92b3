//! Helm's record of a copied release. It must agree with the objects of the copy.

use apimachinery::decode::decode_yaml_documents;
use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::{items, text};
use serde_json::Value;

use super::{CopiedObjects, Relocation};
use crate::plan::helm;
use crate::plan::objects::{NAMESPACE, ObjectName, VOLUME, kind_of};

impl Relocation<'_> {
    /// Helm deletes what the manifest names, runs the hooks, and renders the values again. So none of them may lead to
    /// the original.
    pub(super) fn record(&self, record: &Value, all: &CopiedObjects, notes: &mut Vec<String>) -> Option<Value> {
        let mut release = helm::decode(record)?;
        release["namespace"] = self.to.into();
        release["manifest"] = self.manifest(text(&release["manifest"]), all)?.into();
        release.get_mut("config").into_iter().for_each(|values| drop(self.names.rewrite(values)));

        let mut hooks = Vec::new();
        for hook in items(&release["hooks"]).iter().filter(|hook| hook.is_object()) {
            // Helm would wait in vain for a hook that is stopped.
            if let Some(hazard) = self.hazard_of_hook(text(&hook["manifest"]))? {
                let note = format!("the copy lacks Helm's hook {}, because {hazard}", text(&hook["name"]));
                notes.extend((!notes.contains(&note)).then_some(note));
                continue;
            }
            let mut hook = hook.clone();
            hook["manifest"] = self.manifest(text(&hook["manifest"]), all)?.into();
            hooks.push(hook);
        }
        if release["hooks"].is_array() {
            release["hooks"] = hooks.into();
        }
        helm::encode(&self.with_new_namespace(record.clone()), &release)
    }

    /// The objects of a manifest that belong to the copy, each with the name of its original. `None` if it cannot be read.
    fn objects_in(&self, yaml: &str) -> Option<Vec<(ObjectName, Value)>> {
        let mut found = Vec::new();
        for document in decode_yaml_documents(yaml).ok()? {
            let objects = document["items"].as_array().cloned().unwrap_or_else(|| vec![document]);
            for object in objects.into_iter().filter(|object| object.is_object() && !self.stays(object)) {
                let namespace = Some(object.namespace()).filter(|name| !name.is_empty()).unwrap_or(self.from);
                found.push((ObjectName::new(namespace, &kind_of(&object), object.name()), object));
            }
        }
        Some(found)
    }

    fn hazard_of_hook(&self, yaml: &str) -> Option<Option<String>> {
        let mut hazards = Vec::new();
        for (name, object) in self.objects_in(yaml)? {
            let copied = self.copy(&name, &object);
            hazards.extend(copied.hazards);
            hazards.extend(self.names.find(&copied.object).into_iter().map(|found| format!("it names {found}")));
        }
        Some(hazards.into_iter().next())
    }

    fn manifest(&self, yaml: &str, all: &CopiedObjects) -> Option<String> {
        let mut manifest = String::new();
        for (name, object) in self.objects_in(yaml)? {
            let mut copied = self.copy(&name, &object);
            copied.hazards.extend(all.get(&name).into_iter().flat_map(|stored| stored.hazards.clone()));
            if let Some(object) = copied.harmless_object() {
                manifest += &format!("---\n# Recovered from the namespace {}\n{object}\n", self.from);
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
