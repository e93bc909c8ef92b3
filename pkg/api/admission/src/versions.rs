//! The object of a request, in all versions that its resource is served in.

use std::borrow::Cow;

use apimachinery::{ApiResult, GroupVersionKind, GroupVersionResource};
use async_trait::async_trait;
use serde_json::Value;

/// An endpoint of a resource.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServedEndpoint {
    pub resource: GroupVersionResource,
    /// The kind that the endpoint accepts; for a subresource it often differs from the resource's own.
    pub kind: GroupVersionKind,
}

/// Converts the object of a request. Plugins see it in one version, regardless of the requested one; webhooks and
/// policies name the versions that they understand.
#[async_trait]
pub trait VersionConverter: Send + Sync {
    /// All endpoints of the requested resource or subresource, one per version.
    fn served(&self) -> Vec<ServedEndpoint>;

    /// The object as clients of `kind` read it.
    async fn show<'o>(&self, object: &'o Value, kind: &GroupVersionKind) -> ApiResult<Cow<'o, Value>>;

    /// Converts an object of `kind` that a webhook or policy changed back to the version that plugins see. Unknown
    /// fields are removed and defaults set. Objects of other kinds are refused.
    async fn accept(&self, object: Value, kind: &GroupVersionKind) -> ApiResult<Value>;
}

/// The new and old object of a request.
#[derive(Clone, Copy, Debug)]
pub struct RequestObjects<'a> {
    pub new: Option<&'a Value>,
    pub old: Option<&'a Value>,
}

/// The objects of a request, in the version that a webhook or policy understands.
pub struct VersionedObjects<'o> {
    pub new: Option<Cow<'o, Value>>,
    old: Option<Cow<'o, Value>>,
}

impl<'o> VersionedObjects<'o> {
    pub async fn of(
        versions: &dyn VersionConverter,
        objects: RequestObjects<'o>,
        kind: &GroupVersionKind,
    ) -> ApiResult<VersionedObjects<'o>> {
        let show = async |object: Option<&'o Value>| match object {
            Some(object) => versions.show(object, kind).await.map(Some),
            None => Ok(None),
        };
        Ok(VersionedObjects { new: show(objects.new).await?, old: show(objects.old).await? })
    }

    pub fn objects(&self) -> RequestObjects<'_> {
        RequestObjects { new: self.new.as_deref(), old: self.old.as_deref() }
    }
}
