//! The variables of a policy's expressions.

use std::sync::Arc;

use apimachinery::{ApiError, ApiResult, GroupResource};
use cel::{AccessRequest, Program, Variables};
use serde_json::Value;

use crate::conditions::{ConditionInput, RequestAuthorizer, access};
use crate::request::describe;
use crate::versions::RequestObjects;
use crate::versions::{ServedEndpoint, VersionedObjects};
use crate::{Attributes, Authorizer, ObjectReader};

/// The part that does not depend on the policy's parameters.
pub struct PolicyRequestView<'o> {
    shown: VersionedObjects<'o>,
    request: Value,
    /// The Namespace of the object.
    namespace: Option<Arc<Value>>,
}

impl<'o> PolicyRequestView<'o> {
    /// `served` is the version that the policy understands.
    pub async fn new(
        a: &Attributes<'_>,
        objects: RequestObjects<'o>,
        served: &ServedEndpoint,
        reader: &dyn ObjectReader,
    ) -> ApiResult<PolicyRequestView<'o>> {
        let is_namespace = a.kind.group.is_empty() && a.kind.kind == "Namespace";
        let namespace = if a.namespace.is_empty() || is_namespace {
            None
        } else {
            let namespaces = GroupResource::new("", "namespaces");
            let found = reader.get(&namespaces, "", a.namespace);
            Some(found.ok_or_else(|| ApiError::not_found(&namespaces, a.namespace))?)
        };
        Ok(PolicyRequestView {
            shown: VersionedObjects::of(a.versions, objects, &served.kind).await?,
            request: Value::Object(describe(a, served)),
            namespace,
        })
    }

    /// The request with `params`, for match conditions. They are null if the policy can have parameters but has none.
    pub fn subject<'a>(
        &'a self,
        a: &'a Attributes<'a>,
        params: Option<&'a Value>,
        authorizer: &'a dyn Authorizer,
    ) -> ConditionInput<'a> {
        ConditionInput { a, objects: self.shown.objects(), request: &self.request, params, authorizer }
    }
}

/// The values that the variables borrow from.
pub struct ActivationData<'a> {
    view: &'a PolicyRequestView<'a>,
    request_authorizer: RequestAuthorizer<'a>,
    access: AccessRequest,
}

impl<'a> ActivationData<'a> {
    pub fn new(view: &'a PolicyRequestView<'a>, subject: ConditionInput<'a>) -> Self {
        Self { view, access: access(subject.a), request_authorizer: RequestAuthorizer { subject } }
    }

    pub fn subject(&self) -> ConditionInput<'a> {
        self.request_authorizer.subject
    }

    /// All variables, including the policy's own.
    pub fn variables(&'a self, own: &'a [(String, Program)]) -> Variables<'a> {
        let subject = &self.request_authorizer.subject;
        let variables = Variables::new()
            .with("object", subject.objects.new)
            .with("oldObject", subject.objects.old)
            .with("request", subject.request)
            .with("params", subject.params)
            .with("namespaceObject", self.view.namespace.as_deref())
            .with_authorizer(&self.request_authorizer, &self.access);
        own.iter().fold(variables, |all, (name, program)| all.with_lazy(name, program))
    }
}
