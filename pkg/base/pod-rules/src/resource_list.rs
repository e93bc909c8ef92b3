//! Borrowed resource lists, from JSON trees and from typed objects.

use std::collections::BTreeMap;

use apimachinery::quantity::Quantity;
use k8s_openapi::api::core::v1::ResourceRequirements;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as TypedQuantity;
use serde_json::{Map, Value};

/// An amount for each resource name, such as `cpu` or `example.com/gpu`.
pub type Amounts = BTreeMap<String, Quantity>;

/// A list such as a container's `requests`. Invalid quantities count as absent; validation refuses them.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub enum ResourceList<'a> {
    #[default]
    Empty,
    Json(&'a Map<String, Value>),
    Typed(&'a BTreeMap<String, TypedQuantity>),
}

impl<'a> ResourceList<'a> {
    pub fn from_json(list: Option<&'a Value>) -> Self {
        list.and_then(Value::as_object).filter(|list| !list.is_empty()).map_or(Self::Empty, Self::Json)
    }

    pub fn from_typed(list: Option<&'a BTreeMap<String, TypedQuantity>>) -> Self {
        list.filter(|list| !list.is_empty()).map_or(Self::Empty, Self::Typed)
    }

    pub fn get(self, name: &str) -> Option<Quantity> {
        match self {
            Self::Empty => None,
            Self::Json(list) => Quantity::from_value(list.get(name)?).ok(),
            Self::Typed(list) => Quantity::parse(&list.get(name)?.0).ok(),
        }
    }

    pub(crate) fn names(self) -> Vec<&'a str> {
        match self {
            Self::Empty => Vec::new(),
            Self::Json(list) => list.keys().map(String::as_str).collect(),
            Self::Typed(list) => list.keys().map(String::as_str).collect(),
        }
    }

    /// This list, or `other` if this one is empty.
    pub(crate) fn or(self, other: Self) -> Self {
        if self == Self::Empty { other } else { self }
    }
}

/// One of the two lists of a `resources` field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Requirement {
    Requests,
    Limits,
}

/// The `resources` field of a container or a pod.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct Requirements<'a> {
    pub requests: ResourceList<'a>,
    pub limits: ResourceList<'a>,
}

impl<'a> Requirements<'a> {
    pub(crate) fn from_json(resources: Option<&'a Value>) -> Self {
        let list = |name: &str| ResourceList::from_json(resources.and_then(|resources| resources.get(name)));
        Self { requests: list("requests"), limits: list("limits") }
    }

    pub(crate) fn from_typed(resources: Option<&'a ResourceRequirements>) -> Self {
        let Some(ResourceRequirements { requests, limits, .. }) = resources else { return Self::default() };
        Self {
            requests: ResourceList::from_typed(requests.as_ref()),
            limits: ResourceList::from_typed(limits.as_ref()),
        }
    }

    pub(crate) fn list(&self, requirement: Requirement) -> ResourceList<'a> {
        match requirement {
            Requirement::Requests => self.requests,
            Requirement::Limits => self.limits,
        }
    }
}
