//! The context of a request, which all handlers receive.

use std::sync::Arc;

use apimachinery::managed::MANAGER_LENGTH_MAX;
use apimachinery::{ApiError, ApiResult, UserInfo};
use auth::RequestAttributes;
use http::HeaderMap;
use http::header::USER_AGENT;
use http::request::Parts;
use hyper::upgrade::OnUpgrade;
use parking_lot::Mutex;
use registry::{AdmissionRequestInfo, Registry, VersionedResource, WriteCall};

use super::ServerState;
use crate::http::path::RequestInfo;
use crate::http::query::QueryParameters;

/// The API group of options, for errors.
pub const META: &str = "meta.k8s.io";

/// Borrowed values of one request.
pub struct RequestContext<'a> {
    pub server: &'a Arc<ServerState>,
    pub parts: &'a Parts,
    pub info: RequestInfo<'a>,
    /// The requested resource; `None` if it is not served, or the path is not a resource.
    pub found: Option<VersionedResource<'a>>,
    pub query: QueryParameters<'a>,
    pub user: Arc<UserInfo>,
    /// Whether the caller is a part of this process.
    pub is_in_process: bool,
    /// Whether this server has waited for the writes that other servers acknowledged before the request.
    pub is_caught_up: bool,
    /// The audit event, if the policy wants one.
    pub trail: Option<Arc<audit::RequestAudit>>,
    /// The connection, for requests that change the protocol. It can be taken once.
    pub upgrade: Mutex<Option<OnUpgrade>>,
}

impl RequestContext<'_> {
    pub fn registry(&self) -> &Registry {
        &self.server.config.registry
    }

    pub fn headers(&self) -> &HeaderMap {
        &self.parts.headers
    }

    /// The request in the form that the registry expects.
    pub fn call<'s>(&'s self, found: VersionedResource<'s>, subresource: &'s str) -> ApiResult<WriteCall<'s>> {
        Ok(WriteCall {
            resource: found.resource,
            version: found.version,
            subresource,
            namespace: &self.info.namespace,
            name: &self.info.name,
            user: &self.user,
            field_manager: self.field_manager(),
            stated: AdmissionRequestInfo {
                field_manager: self.query.get("fieldManager"),
                field_validation: self.query.get("fieldValidation"),
                annotations: self.trail.as_deref().map(|trail| trail as _),
            },
            dry_run: self.query.dry_run(),
            admission: &*self.server.config.admission,
            warnings: std::sync::Mutex::default(),
        })
    }

    /// The owner of the fields that the client writes: `fieldManager`, or the name in `User-Agent`.
    fn field_manager(&self) -> &str {
        match self.query.get("fieldManager") {
            "" => agent_name(self.headers()),
            name => name,
        }
    }

    /// The kind of the request's options, for errors.
    pub fn options_kind(&self) -> &'static str {
        match self.info.verb {
            "create" => "CreateOptions",
            "update" => "UpdateOptions",
            "patch" => "PatchOptions",
            _ => "DeleteOptions",
        }
    }

    /// The attributes for authorization. `name` replaces the one in the path, for a selector that matches a single
    /// object.
    pub fn attributes<'c>(&'c self, name: Option<&'c str>) -> RequestAttributes<'c> {
        attributes_of(&self.user, &self.info, &self.query, name)
    }

    /// The namespace of a list, watch or deletecollection request; `None` means all.
    pub fn scope(&self, found: VersionedResource<'_>) -> Option<&str> {
        Some(&*self.info.namespace).filter(|namespace| found.resource.namespaced && !namespace.is_empty())
    }
}

/// The attributes of a request by `user`. `name` replaces the one in the path.
pub fn attributes_of<'a>(
    user: &'a UserInfo,
    info: &'a RequestInfo<'_>,
    query: &'a QueryParameters<'_>,
    name: Option<&'a str>,
) -> RequestAttributes<'a> {
    RequestAttributes {
        user,
        verb: info.verb,
        api_group: info.group,
        api_version: info.version,
        namespace: &info.namespace,
        resource: info.resource,
        subresource: info.subresource,
        name: name.unwrap_or(&info.name),
        path: info.path,
        resource_request: info.is_resource,
        field_selector: query.get("fieldSelector"),
    }
}

/// The client's name: the part of `User-Agent` before `/`, truncated to the maximum length of a field manager.
fn agent_name(headers: &HeaderMap) -> &str {
    let agent = headers.get(USER_AGENT).and_then(|value| value.to_str().ok()).unwrap_or("");
    let name = agent.split('/').next().unwrap_or("");
    // A header that converts to a string is ASCII, so every byte is a character.
    &name[..name.len().min(MANAGER_LENGTH_MAX)]
}

/// The error for a method that an endpoint does not support.
pub fn method_not_allowed() -> ApiError {
    ApiError::new(405, "MethodNotAllowed", "the server does not allow this method on the requested resource")
}
