//! A complete API server for tests, with a real store in a temporary directory, called without a network.
//! Start reading at [`Api`].

#![allow(clippy::unwrap_used, reason = "a failed expectation is what a test is for")]
#![allow(clippy::disallowed_methods, reason = "only tests run this code")]

mod answers;
mod api;
pub mod hooks;
mod host;
mod waiting;

use std::time::Duration;

pub use answers::{Answer, Events};
pub use api::Api;
pub use host::FakeMemory;
use serde_json::Value;
pub use waiting::until;

/// The limit for one response or event. It is shorter than the server's own, so that those do not end a test's wait.
pub const PATIENCE: Duration = Duration::from_secs(20);

/// How many stored objects this process has decoded.
pub fn parsed() -> u64 {
    let text = component_base::metrics::render();
    let line = text.lines().find_map(|line| line.strip_prefix("coracle_storage_object_decodes_total "));
    line.expect("the counter").parse().unwrap()
}

pub fn config_map(name: &str, value: &str) -> Value {
    serde_json::json!({
        "apiVersion": "v1", "kind": "ConfigMap", "metadata": { "name": name }, "data": { "key": value },
    })
}

pub const MAPS: &str = "/api/v1/namespaces/default/configmaps";
