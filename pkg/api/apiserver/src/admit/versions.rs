//! The details of a request that admission reads on demand: the object in other versions, and the options.

use std::borrow::Cow;

use admission::{ServedEndpoint, VersionConverter};
use apimachinery::meta::ObjectExt as _;
use apimachinery::{ApiError, ApiResult, GroupVersion, GroupVersionKind, GroupVersionResource};
use apis::resource::ResourceRow;
use async_trait::async_trait;
use model::{Resource, ServedVersion};
use registry::{AdmissionRequest, DeletionPropagation, Operation};
use schema::Type;
use serde_json::{Map, Value, json};

use crate::resource::not_registered;

/// Converts the object of a request between the versions of its kind.
pub struct RequestConverter<'a> {
    resource: &'a Resource,
    /// The version of the request.
    version: &'a ServedVersion,
    subresource: &'a str,
    /// Set if the object is not of the resource's own kind; such objects have a single version.
    other: Option<&'a GroupVersionKind>,
}

impl<'a> RequestConverter<'a> {
    pub fn of(review: &'a AdmissionRequest<'_>) -> Self {
        let call = review.call;
        Self {
            resource: call.resource,
            version: call.version,
            subresource: call.subresource,
            other: review.kind.as_ref(),
        }
    }
}

#[async_trait]
impl VersionConverter for RequestConverter<'_> {
    fn served(&self) -> Vec<ServedEndpoint> {
        let own = self.resource;
        let one = |group: &str, version: &str| ServedEndpoint {
            resource: GroupVersionResource::new(group, version, own.plural),
            kind: self.other.cloned().unwrap_or_else(|| GroupVersionKind::new(group, version, own.kind)),
        };
        let serves =
            |version: &&ServedVersion| self.subresource.is_empty() || version.subresource(self.subresource).is_some();
        let mut served: Vec<ServedEndpoint> =
            own.versions.iter().filter(serves).map(|version| one(own.group, version.name)).collect();
        // Events are served in two groups.
        let is_view = |row: &&ResourceRow| {
            row.plural == own.plural
                && row.storage_group == own.storage_group
                && row.group != own.group
                && own.form.is_none()
        };
        let views = apis::all().iter().filter(is_view);
        served.extend(views.flat_map(|row| row.versions.iter().map(move |version| one(row.group, version))));
        served
    }

    async fn show<'o>(&self, object: &'o Value, kind: &GroupVersionKind) -> ApiResult<Cow<'o, Value>> {
        let api_version = kind.group_version().to_string();
        if self.other.is_some() || object.api_version() == api_version {
            return Ok(Cow::Borrowed(object));
        }
        let mut object = object.clone();
        self.resource.strategy.convert(&mut object, &api_version)?;
        Ok(Cow::Owned(object))
    }

    async fn accept(&self, mut object: Value, kind: &GroupVersionKind) -> ApiResult<Value> {
        let given = GroupVersion::parse(object.api_version()).with_kind(object.kind());
        if given != *kind {
            return Err(ApiError::internal(if Type::of(&given).is_none() {
                not_registered(&given)
            } else {
                let from = &given;
                let to = kind;
                format!(
                    "converting ({}.{}) to ({}.{}): unknown conversion",
                    from.version, from.kind, to.version, to.kind
                )
            }));
        }
        let own =
            self.resource.version(&kind.version).filter(|_| self.other.is_none() && kind.group == self.resource.group);
        let conformed = match own {
            Some(version) => self.resource.strategy.conform(version, &mut object),
            None => schema::conform(kind, &mut object),
        };
        conformed.map_err(ApiError::internal)?;
        if self.other.is_none() {
            // Custom kinds are validated in the version of the request, others in the storage version.
            match self.resource.form {
                Some(_) => self.resource.to_version(&mut object, self.version.name)?,
                None => self.resource.to_storage(&mut object)?,
            }
            self.resource.strategy.default(&mut object);
        }
        Ok(object)
    }
}

/// The options of the request, as far as the registry knows them.
pub fn options(review: &AdmissionRequest<'_>) -> Value {
    let call = review.call;
    let kind = match review.operation {
        Operation::Create => "CreateOptions",
        Operation::Update => "UpdateOptions",
        Operation::Delete => "DeleteOptions",
        Operation::Connect => return Value::Null,
    };
    let mut options = Map::new();
    let mut put = |name: &str, value: Value| drop(options.insert(name.to_owned(), value));
    put("kind", kind.into());
    put("apiVersion", "meta.k8s.io/v1".into());
    if call.dry_run {
        put("dryRun", json!(["All"]));
    }
    let Some(deletion) = review.deletion else {
        let stated = [("fieldManager", call.stated.field_manager), ("fieldValidation", call.stated.field_validation)];
        stated.into_iter().filter(|(_, text)| !text.is_empty()).for_each(|(name, text)| put(name, text.into()));
        return options.into();
    };
    if let Some(seconds) = deletion.grace_period_seconds {
        put("gracePeriodSeconds", seconds.into());
    }
    if let Some(orphan) = deletion.orphan_dependents {
        put("orphanDependents", orphan.into());
    } else if let Some(propagation) = deletion.propagation {
        let name = match propagation {
            DeletionPropagation::Foreground => "Foreground",
            DeletionPropagation::Background => "Background",
            DeletionPropagation::Orphan => "Orphan",
        };
        put("propagationPolicy", name.into());
    }
    let parts = [("uid", &deletion.uid), ("resourceVersion", &deletion.resource_version)];
    let parts = parts.into_iter().filter_map(|(name, text)| Some((name.to_owned(), text.as_deref()?.into())));
    let preconditions: Map<String, Value> = parts.collect();
    if !preconditions.is_empty() {
        put("preconditions", preconditions.into());
    }
    options.into()
}
