//! Admission of connections, whose options it sees as an object.

use apimachinery::{ApiError, ApiResult, GroupVersionKind};
use model::Subresource;
use registry::{AdmissionRequest, Operation, VersionedResource};
use serde_json::{Map, Value, json};

use crate::state::RequestContext;

/// Runs admission for a connection.
pub async fn admit(context: &RequestContext<'_>, found: VersionedResource<'_>, sub: &Subresource) -> ApiResult<()> {
    let call = context.call(found, sub.name)?;
    let (group, version, kind) = sub.kind.ok_or_else(ApiError::page_not_found)?;
    let kind = GroupVersionKind::new(group, version, kind);
    let asked = options(context, &kind);
    let mut object = asked.clone();
    let operation = Operation::Connect;
    let name = call.name;
    let review = AdmissionRequest { call: &call, operation, name, kind: Some(kind), deletion: None };
    call.admission.mutate(&review, Some(&mut object), None).await?;
    if object != asked {
        // The client's query determines the connection, so changes would be ignored.
        return Err(ApiError::internal("a webhook changed the options of a connection, which is not supported"));
    }
    call.admission.validate(&review, Some(&object), None).await
}

/// Converts query and path to an object of `kind`.
fn options(context: &RequestContext<'_>, kind: &GroupVersionKind) -> Value {
    let query = &context.query;
    let mut map = Map::new();
    map.insert("kind".to_owned(), kind.kind.as_str().into());
    map.insert("apiVersion".to_owned(), kind.group_version().to_string().into());
    let mut put = |name: &str, value: Value| drop(map.insert(name.to_owned(), value));
    match context.info.subresource {
        "proxy" => {
            if !context.info.rest.is_empty() {
                put("path", format!("/{}", context.info.rest).into());
            }
        }
        "portforward" => {
            let ports =
                query.all("ports").flat_map(|ports| ports.split(',')).filter_map(|port| port.parse::<i32>().ok());
            let ports: Vec<i32> = ports.collect();
            if !ports.is_empty() {
                put("ports", json!(ports));
            }
        }
        _ => {
            for flag in ["stdin", "stdout", "stderr", "tty"].into_iter().filter(|flag| query.is_true(flag)) {
                put(flag, true.into());
            }
            if !query.get("container").is_empty() {
                put("container", query.get("container").into());
            }
            let command: Vec<&str> = query.all("command").collect();
            if !command.is_empty() {
                put("command", command.into());
            }
        }
    }
    map.into()
}
