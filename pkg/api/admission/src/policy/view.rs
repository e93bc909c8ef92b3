//! The variables of a policy's expressions.

use std::sync::Arc;

use apimachinery::{ApiError, ApiResult, GroupResource};
use cel::{Access, Program, Variables};
use serde_json::Value;

use crate::conditions::{Asking, Subject, access};
use crate::request::describe;
use crate::versions::Objects;
use crate::versions::{Served, Shown};
use crate::{Attributes, Authorizer, Reader};

/// The part that does not depend on the policy's parameters.
pub struct View<'o> {
    shown: Shown<'o>,
    request: Value,
    /// The Namespace of the object.
    namespace: Option<Arc<Value>>,
}

impl<'o> View<'o> {
    /// `served` is the version that the policy understands.
    pub async fn new(
        a: &Attributes<'_>,
        objects: Objects<'o>,
        served: &Served,
        reader: &dyn Reader,
    ) -> ApiResult<View<'o>> {
        let is_namespace = a.kind.group.is_empty() && a.kind.kind == "Namespace";
        let namespace = if a.namespace.is_empty() || is_namespace {
            None
        } else {
            let namespaces = GroupResource::new("", "namespaces");
            let found = reader.get(&namespaces, "", a.namespace);
            Some(found.ok_or_else(|| ApiError::not_found(&namespaces, a.namespace))?)
        };
        Ok(View {
            shown: Shown::of(a.versions, objects, &served.kind).await?,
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
    ) -> Subject<'a> {
        Subject { a, objects: self.shown.objects(), request: &self.request, params, authorizer }
    }
}

/// The values that the variables borrow from.
pub struct Ground<'a> {
    view: &'a View<'a>,
    asking: Asking<'a>,
    access: Access,
}

impl<'a> Ground<'a> {
    pub fn new(view: &'a View<'a>, subject: Subject<'a>) -> Self {
        Self { view, access: access(subject.a), asking: Asking { subject } }
    }

    pub fn subject(&self) -> Subject<'a> {
        self.asking.subject
    }

    /// All variables, including the policy's own.
    pub fn variables(&'a self, own: &'a [(String, Program)]) -> Variables<'a> {
        let subject = &self.asking.subject;
        let variables = Variables::new()
            .with("object", subject.objects.new)
            .with("oldObject", subject.objects.old)
            .with("request", subject.request)
            .with("params", subject.params)
            .with("namespaceObject", self.view.namespace.as_deref())
            .with_authorizer(&self.asking, &self.access);
        own.iter().fold(variables, |all, (name, program)| all.with_lazy(name, program))
    }
}
