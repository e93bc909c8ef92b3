//! The data that the cluster has acknowledged: pairs of a ConfigMap and a Secret with the same name and value.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use rand::RngExt as _;
use rand::rngs::StdRng;
use rand::seq::IteratorRandom as _;
use serde_json::{Value, json};

use crate::kubectl::Kubectl;

pub const NAMESPACE: &str = "ledger";
const KINDS: [&str; 2] = ["ConfigMap", "Secret"];
/// The number of different names. With few of them, writes also replace and recreate objects.
const NAMES: u32 = 12;

#[derive(Clone, Default)]
pub struct Ledger {
    values: BTreeMap<String, String>,
    /// The revision of the last write.
    pub revision: u64,
}

impl Ledger {
    pub fn begin(k: &Kubectl) -> anyhow::Result<Self> {
        k.run(&format!("create namespace {NAMESPACE}"))?;
        Ok(Self::default())
    }

    /// Writes a pair. Sometimes it deletes another one first.
    pub fn change(&mut self, k: &Kubectl, random: &mut StdRng) -> anyhow::Result<()> {
        if let Some(name) = self.values.keys().choose(random).cloned().filter(|_| random.random_ratio(1, 4)) {
            k.run(&format!("-n {NAMESPACE} delete configmap,secret {name} --wait=false"))?;
            self.values.remove(&name);
        }
        let name = format!("entry-{}", random.random_range(0..NAMES));
        // A Secret needs Base64, and a ConfigMap takes any text.
        let value = STANDARD.encode(random.random::<[u8; 12]>());
        let pair = KINDS.map(|kind| {
            json!({"apiVersion": "v1", "kind": kind, "metadata": {"name": name}, "data": {"value": value}}).to_string()
        });
        let apply = format!("-n {NAMESPACE} apply --server-side --validate=false -f - -o json");
        let written: Value = serde_json::from_str(&k.feed(&apply, &pair.join("\n"))?)?;
        self.revision = written["items"][1]["metadata"]["resourceVersion"].as_str().context("no version")?.parse()?;
        self.values.insert(name, value);
        Ok(())
    }

    /// Fails unless this server has exactly the ledger's data.
    pub fn compare(&self, k: &Kubectl) -> anyhow::Result<()> {
        let list: Value = serde_json::from_str(&k.run(&format!("-n {NAMESPACE} get configmaps,secrets -o json"))?)?;
        self.compare_objects(list["items"].as_array().context("no list")?)
    }

    /// The same for the objects of the ledger's namespace, from any source.
    pub fn compare_objects(&self, objects: &[Value]) -> anyhow::Result<()> {
        let entry = |object: &Value| {
            Some((object["metadata"]["name"].as_str()?.to_owned(), object["data"]["value"].as_str()?.to_owned()))
        };
        for kind in KINDS {
            let found: BTreeMap<_, _> = objects.iter().filter(|one| one["kind"] == kind).filter_map(entry).collect();
            ensure!(found == self.values, "the {kind}s are {found:?}, but the cluster acknowledged {:?}", self.values);
        }
        Ok(())
    }
}
