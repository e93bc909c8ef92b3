//! Writes more than the log of a server keeps.

use std::time::Duration;

use rand::distr::{Alphanumeric, SampleString as _};
use rand::rngs::StdRng;
use serde_json::json;
use tokio::time::sleep;

use crate::api::Api;
use crate::coverage::{self, Success};

const PATH: &str = "/api/v1/namespaces/ledger/configmaps";
const OBJECT_BYTES: usize = 1_000_000;
/// The log keeps 64 MiB, and drops the rest at a checkpoint, which comes every 16 MiB.
const WRITES: u32 = 105;

pub async fn outgrow_log(api: &Api, random: &mut StdRng) {
    // The log cannot compress it.
    let text = Alphanumeric.sample_string(random, OBJECT_BYTES);
    let object = json!({ "metadata": { "name": "filler" }, "data": { "text": text } });
    while api.send("POST", PATH, &object).await.is_err_and(|error| !error.is(409)) {
        sleep(Duration::from_secs(1)).await;
    }

    let path = format!("{PATH}/filler");
    for number in 0..WRITES {
        let change = json!({ "data": { "number": number.to_string() } });
        while api.send("PATCH", &path, &change).await.is_err() {
            sleep(Duration::from_secs(1)).await;
        }
    }
    // It only costs the later rounds time if it stays.
    let _ = api.send("DELETE", &path, &json!({})).await;
    coverage::reach(Success::LogOutgrown);
}
