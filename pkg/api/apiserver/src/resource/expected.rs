//! The expected kind of a request's body.

use std::borrow::Cow;

use apimachinery::GroupVersionKind;
use apimachinery::decode::TypeError;
use registry::VersionedResource;
use serde_json::Value;

/// A kind, with the conversion to its canonical form.
pub struct ExpectedKind<'a> {
    pub kind: GroupVersionKind,
    /// `None` for kinds without their own resource: Scale, Binding and the like.
    found: Option<VersionedResource<'a>>,
}

impl ExpectedKind<'_> {
    /// Brings an object into canonical form. Returns the paths of unknown fields, which are removed, or an error if the
    /// object does not fit the kind.
    pub fn conform(&self, object: &mut Value) -> Result<Vec<String>, TypeError> {
        match self.found {
            Some(found) => found.resource.strategy.conform(found.version, object),
            None => schema::conform(&self.kind, object),
        }
    }

    /// The object for an audit event: with its defaults, if the event `has_objects`.
    pub fn defaulted<'o>(&self, object: &'o Value, has_objects: bool) -> Cow<'o, Value> {
        let mut object = Cow::Borrowed(object);
        // Built-in kinds have defaults only for their storage version.
        let has_defaults =
            |found: &VersionedResource<'_>| self.is_custom() || found.version.name == found.resource.storage_version;
        if let Some(found) = self.found.filter(|found| has_objects && has_defaults(found)) {
            found.resource.strategy.default(object.to_mut());
        }
        object
    }

    pub fn is_custom(&self) -> bool {
        self.found.is_some_and(|found| found.resource.form.is_some())
    }
}

impl<'a> From<VersionedResource<'a>> for ExpectedKind<'a> {
    fn from(found: VersionedResource<'a>) -> Self {
        Self { kind: found.resource.gvk(found.version.name), found: Some(found) }
    }
}

impl From<&GroupVersionKind> for ExpectedKind<'_> {
    fn from(kind: &GroupVersionKind) -> Self {
        Self { kind: kind.clone(), found: None }
    }
}
