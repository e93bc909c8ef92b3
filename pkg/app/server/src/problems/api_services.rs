//! Aggregated APIs that do not answer. Each one makes kubectl print errors, and holds up the deletion of namespaces.

use admin_api::problem::{Problem, area};
use apimachinery::meta::ObjectExt as _;
use client::{Client, raw};
use serde_json::Value;
use tokio::time::timeout;

use super::ANSWER_LIMIT;

const PATH: &str = "/apis/apiregistration.k8s.io/v1/apiservices";

pub async fn unavailable(admin: &Client) -> Vec<Problem> {
    match timeout(ANSWER_LIMIT, raw::get_object::<Value>(admin, PATH)).await {
        Ok(Ok(list)) => list.iter().flat_map(|list| list["items"].as_array()).flatten().filter_map(judge).collect(),
        _ => vec![Problem::unchecked(area::SERVERS, "the APIServices", "the server does not list them")],
    }
}

fn judge(api: &Value) -> Option<Problem> {
    let mut conditions = api["status"]["conditions"].as_array()?.iter();
    let failed = conditions.find(|it| it["type"] == "Available" && it["status"] == "False")?;

    let name = api.name();
    let message = format!("APIService {name}: it is not available: {}", failed.str_at("message"));
    let remedy = format!(
        "Repair the pods behind its Service: see `coracle kubectl get pods -n {}`. If that program is gone for good, run \
         `coracle kubectl delete apiservice {name}`; its API then disappears.",
        api.str_at("spec/service/namespace")
    );
    Some(Problem::new(area::SERVERS, "APIServiceUnavailable", &format!("apiservice/{name}"), message, &remedy))
}
