//! The GatewayClass `coracle`.

use apimachinery::json;
use client::{Api, Client};
use component_helpers::gateways::{CONTROLLER, GROUP};
use kube::api::{ApiResource, DeleteParams, DynamicObject, GroupVersionKind, PostParams};
use serde_json::json;

use super::kinds::VERSION;

pub const CLASS: &str = "coracle";

fn classes(client: &Client) -> Api<DynamicObject> {
    let kind = GroupVersionKind::gvk(GROUP, VERSION, "GatewayClass");
    Api::all_with(client.clone(), &ApiResource::from_gvk_with_plural(&kind, "gatewayclasses"))
}

/// Creates the class if it is missing.
pub async fn create(client: &Client) -> Result<(), kube::Error> {
    let class = json!({ "metadata": { "name": CLASS }, "spec": { "controllerName": CONTROLLER } });
    let class = json::from_value(&class).map_err(kube::Error::SerdeError)?;
    match classes(client).create(&PostParams::default(), &class).unread().await {
        // Another server was faster.
        Err(kube::Error::Api(status)) if status.code == 409 => Ok(()),
        created => created,
    }
}

/// Removes the class of an earlier start, if the API is installed. For `--disable ingress`.
pub async fn remove(client: &Client) -> Result<(), kube::Error> {
    let is_missing = |error: &kube::Error| matches!(error, kube::Error::Api(status) if status.code == 404);
    let api = classes(client);
    let class = match api.get(CLASS).await {
        Err(error) if is_missing(&error) => return Ok(()),
        found => found?,
    };
    if class.data["spec"]["controllerName"] != CONTROLLER {
        return Ok(());
    }
    match api.delete(CLASS, &DeleteParams::default()).await {
        Err(error) if is_missing(&error) => Ok(()),
        deleted => deleted,
    }
}
