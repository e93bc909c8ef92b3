//! Several definitions in one cluster.

mod deletions;
mod names;
mod properties;
mod statuses;

use apimachinery::meta::ObjectExt;
use serde_json::{Value, json};

use crate::status;

const NOW: &str = "2026-01-02T03:04:05Z";
const LATER: &str = "2026-01-02T04:00:00Z";

/// A newly created definition with default names, as stored.
fn definition(group: &str, names: &Value) -> Value {
    let plural = names.str_at("plural");
    let kind = match names.str_at("kind") {
        "" => format!("{}{}", plural[..1].to_uppercase(), &plural[1..]),
        kind => kind.to_owned(),
    };
    let mut all = json!({ "kind": kind, "listKind": format!("{kind}List"), "singular": kind.to_lowercase() });
    for (field, value) in names.as_object().unwrap() {
        all[field] = value.clone();
    }
    json!({
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": { "name": format!("{plural}.{group}") },
        "spec": {
            "group": group,
            "names": all,
            "scope": "Namespaced",
            "versions": [{ "name": "v1", "served": true, "storage": true }],
        },
        "status": { "acceptedNames": { "plural": "", "kind": "" }, "storedVersions": ["v1"] },
    })
}

/// All definitions of a cluster.
#[derive(Default)]
struct World(Vec<Value>);

impl World {
    /// Updates statuses until none changes, the newest definition last. Returns the number of writes.
    fn settle(&mut self) -> usize {
        let mut writes = 0;
        while let Some((i, status)) = (0..self.0.len()).find_map(|i| Some((i, self.status(i)?))) {
            self.0[i]["status"] = status;
            writes += 1;
            assert!(writes <= 20 * self.0.len(), "statuses do not settle: {:#?}", self.0);
        }
        writes
    }

    fn status(&self, i: usize) -> Option<Value> {
        status(&self.0[i], &self.0.iter().collect::<Vec<_>>(), NOW)
    }

    fn get(&mut self, plural: &str) -> &mut Value {
        self.0.iter_mut().find(|d| d.str_at("spec/names/plural") == plural).unwrap()
    }
}

/// The conditions of a definition, one per line.
fn lines(definition: &Value) -> Vec<String> {
    let line = |c: &Value| ["type", "status", "reason", "message"].map(|field| c.str_at(field)).join(" ");
    definition.array_at("status/conditions").iter().map(line).collect()
}
