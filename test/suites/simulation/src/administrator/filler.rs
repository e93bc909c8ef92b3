//! Writes more than the log of a server keeps.

use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::StdRng;
use serde_json::{Value, json};
use tokio::time::sleep;

use crate::api::Api;
use crate::coverage::{self, Success};

const PATH: &str = "/api/v1/namespaces/ledger/configmaps";
const OBJECT_BYTES: usize = 1_000_000;
/// The log keeps 64 MiB, and drops the rest at a checkpoint, which comes every 16 MiB.
const WRITES: u32 = 105;
/// Small writes beyond the revision that was lost, because not every entry of the log has a revision.
const MARGIN: u64 = 50;

/// The cluster's revision; 0 if the server does not answer.
pub async fn revision(api: &Api) -> u64 {
    api.get(&format!("{PATH}?limit=1")).await.map_or(0, |list| revision_of(&list))
}

fn revision_of(object: &Value) -> u64 {
    object.meta_str("resourceVersion").parse().unwrap_or(0)
}

/// Afterwards, the log has no entry at the place of the `lost` revision.
pub async fn outgrow_log(api: &Api, lost: u64, random: &mut StdRng) {
    let object = json!({ "metadata": { "name": "filler" } });
    while api.send("POST", PATH, &object).await.is_err_and(|error| !error.is(409)) {
        sleep(Duration::from_secs(1)).await;
    }

    let path = format!("{PATH}/filler");
    let set = async |key: &str, value: String| loop {
        match api.send("PATCH", &path, &json!({ "data": { key: value } })).await {
            Ok(object) => return revision_of(&object),
            Err(_) => sleep(Duration::from_secs(1)).await,
        }
    };
    let mut revision = 0;
    while revision < lost + MARGIN {
        revision = set("number", revision.to_string()).await;
    }
    // The log cannot compress it.
    set("text", Alphanumeric.sample_string(random, OBJECT_BYTES)).await;
    for number in 0..WRITES {
        set("number", number.to_string()).await;
    }
    // It only costs the later rounds time if it stays.
    let _ = api.send("DELETE", &path, &json!({})).await;
    coverage::reach(Success::LogOutgrown);
}
