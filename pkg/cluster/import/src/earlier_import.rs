//! Finds the changes of the old cluster since an earlier import. An import replaces and deletes nothing, so the new cluster
//! would lack them. Secrets in the new cluster keep a digest of each imported object, which tells them from its own changes.

use std::collections::{BTreeMap, HashSet};

use apimachinery::meta::ObjectExt as _;
use k8s_openapi::ByteString;
use serde_json::{Value, json};

use crate::cluster::{ClusterApi, describe, member};
use crate::difference::digest;
use crate::error::ImportError;
use crate::inventory::Inventory;
use crate::prepare::ImportedObject;
use crate::selection::{RECORD_TYPE, SYSTEM};

const SECRETS: &str = "/api/v1/namespaces/kube-system/secrets";
const KEY: &str = "digests";
/// With the longest names, these fit into one Secret.
const ENTRIES_MAX: usize = 1000;

/// The cluster that the objects come from.
pub struct ImportSource {
    uid: String,
    /// The paths of all its objects, whether this import takes them or not.
    paths: HashSet<String>,
}

impl ImportSource {
    pub fn of(old: &Inventory) -> Self {
        Self {
            uid: old.get("namespaces", "", SYSTEM).map_or("", |system| system.uid()).to_owned(),
            paths: old.all().map(|(resource, object)| resource.path(object)).collect(),
        }
    }

    fn secret_name(&self, part: usize) -> String {
        format!("coracle-import-{}-{part}", self.uid)
    }
}

/// The paths of objects, each with its digest at the time of its import.
type Digests = Vec<(String, String)>;

pub struct ImportRecord<'a> {
    source: &'a ImportSource,
    new: &'a ClusterApi,
    /// One list for each Secret.
    stored: Vec<Digests>,
    wanted: Digests,
    /// The objects of the new cluster that the old one has changed or deleted since.
    pub outdated: Vec<String>,
}

impl<'a> ImportRecord<'a> {
    pub async fn compare(
        source: &'a ImportSource,
        objects: &[ImportedObject],
        new: &'a ClusterApi,
    ) -> Result<Self, ImportError> {
        let mut stored = Vec::new();
        let mut digests = BTreeMap::new();
        while let Some(secret) = new.find(&member(SECRETS, &source.secret_name(stored.len()))).await? {
            let part =
                parse(&secret).ok_or_else(|| ImportError::Blocked(format!("the {} is damaged", describe(&secret))))?;
            digests.extend(part.clone());
            stored.push(part);
        }

        let mut outdated = Vec::new();
        for path in digests.keys().filter(|path| !source.paths.contains(*path)) {
            outdated.extend(new.find(path).await?.map(|existing| format!("{} (deleted)", describe(&existing))));
        }
        for object in objects {
            let (path, present) = (object.path(), digest(&object.body));
            let has_changed = digests.get(&path).is_some_and(|earlier| *earlier != present);
            if has_changed && new.find(&path).await?.is_some_and(|existing| digest(&existing) != present) {
                outdated.push(format!("{} (changed)", describe(&object.body)));
            } else {
                digests.insert(path, present);
            }
        }

        // Each entry stays in its Secret, so an interrupted save loses none.
        let mut wanted: Digests = stored.iter().flatten().filter_map(|(path, _)| digests.remove_entry(path)).collect();
        wanted.extend(digests);
        Ok(Self { source, new, stored, wanted, outdated })
    }

    pub async fn save(&self) -> Result<(), ImportError> {
        for (part, digests) in self.wanted.chunks(ENTRIES_MAX).enumerate() {
            let name = self.source.secret_name(part);
            let secret = json!({
                "apiVersion": "v1", "kind": "Secret", "type": RECORD_TYPE, "metadata": {"name": name},
                "stringData": {KEY: json!(digests).to_string()},
            });
            match self.stored.get(part) {
                Some(stored) if stored == digests => continue,
                Some(_) => self.new.send("PUT", &member(SECRETS, &name), &secret).await?,
                None => self.new.send("POST", SECRETS, &secret).await?,
            };
        }
        Ok(())
    }
}

fn parse(secret: &Value) -> Option<Digests> {
    let ByteString(bytes) = apimachinery::json::from_value(&secret["data"][KEY]).ok()?;
    apimachinery::json::from_slice(&bytes).ok()
}
