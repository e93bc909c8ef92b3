//! Helm's record of a copied release. It must agree with the objects of the copy.

use apimachinery::decode::decode_yaml_documents;
use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::{items, text};
use serde_json::Value;

use super::{CopiedObject, Relocation};
use crate::plan::helm;
use crate::plan::objects::{ObjectName, kind_of};

impl Relocation<'_> {
    /// Helm deletes what a manifest names, creates it again in a rollback, and runs the hooks. So they all follow the rules
    /// of the copy. `None` if the record cannot be read.
    pub(super) fn record(&self, record: &Value, notes: &mut Vec<String>) -> Option<Value> {
        let mut release = helm::decode(record)?;
        release["namespace"] = self.to.into();
        release["manifest"] = self.manifest(&self.copy_documents(text(&release["manifest"]))?).into();

        let mut hooks = Vec::new();
        for hook in items(&release["hooks"]).iter().filter(|hook| hook.is_object()) {
            let objects = self.copy_documents(text(&hook["manifest"]))?;
            // Helm would wait in vain for a hook that is stopped.
            if let Some(hazard) = objects.iter().find_map(|copied| copied.hazards.first()) {
                let note = format!("the copy lacks Helm's hook {}, because {hazard}", text(&hook["name"]));
                notes.extend((!notes.contains(&note)).then_some(note));
            } else if !objects.is_empty() {
                let mut hook = hook.clone();
                hook["manifest"] = self.manifest(&objects).into();
                hooks.push(hook);
            }
        }
        if release["hooks"].is_array() {
            release["hooks"] = hooks.into();
        }
        helm::encode(&self.with_new_namespace(record.clone()), &release)
    }

    /// Leaves out the objects of other namespaces.
    fn copy_documents(&self, yaml: &str) -> Option<Vec<CopiedObject>> {
        let mut copies = Vec::new();
        for document in decode_yaml_documents(yaml).ok()? {
            let objects = document["items"].as_array().cloned().unwrap_or_else(|| vec![document]);
            for object in objects.iter().filter(|it| it.is_object() && ["", self.from].contains(&it.namespace())) {
                copies.push(self.copy(&ObjectName::new(self.from, &kind_of(object), object.name()), object));
            }
        }
        Some(copies)
    }

    fn manifest(&self, objects: &[CopiedObject]) -> String {
        let harmless = objects.iter().filter_map(CopiedObject::harmless_object);
        harmless.map(|object| format!("---\n# Recovered from the namespace {}\n{object}\n", self.from)).collect()
    }
}
