//! For tests: the claim `shop/db`, whose volume is on the first of the nodes `a` and `b`.

use serde_json::{from_value, json};
use volume_api::inventory::{DataRole, HeldData};
use volume_api::stamp::DataVersion;
use volume_api::volume::{LocalVolume, NODE};
use volume_binding::{LOCAL_PATH, PROVISIONED_BY};
use volume_plan::{ClusterFacts, NodeFacts, NodeReport};

pub fn volume() -> LocalVolume {
    let object = json!({
        "metadata": {"name": "pvc-1", "annotations": {PROVISIONED_BY: LOCAL_PATH, NODE: "a"}},
        "spec": {"local": {"path": "/data/pvc-1_shop_db"}, "claimRef": {"namespace": "shop", "name": "db"}},
        "status": {"phase": "Bound"},
    });
    LocalVolume::of(from_value(object).unwrap()).unwrap()
}

pub fn live() -> HeldData {
    let stamp = Some(volume().stamp(DataVersion::default()));
    HeldData { location: volume().location(), role: DataRole::Live, stamp, is_empty: false, born: None }
}

/// With `None`, the node `a` does not answer.
pub fn facts(on_a: Option<Vec<HeldData>>, on_b: Vec<HeldData>) -> ClusterFacts {
    let claim = from_value(json!({"metadata": {"namespace": "shop", "name": "db"}})).unwrap();
    let mut facts = ClusterFacts { volumes: vec![volume()], claims: vec![claim], ..ClusterFacts::default() };
    for (name, held) in [("a", on_a), ("b", Some(on_b))] {
        let report = held.map_or(NodeReport::Silent, NodeReport::Held);
        facts.nodes.insert(name.to_owned(), NodeFacts { report, ..NodeFacts::default() });
    }
    facts
}
