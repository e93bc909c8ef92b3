//! The parts of a resource: verbs, subresources and columns.

use std::borrow::Cow;

use apimachinery::managed::{OwnershipFilter, Pattern};
use apimachinery::{Object, field::ErrorList};

/// The supported verbs, as listed in discovery.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Verbs(pub &'static [&'static str]);

impl Verbs {
    pub const ALL: Self = Self(&["create", "delete", "deletecollection", "get", "list", "patch", "update", "watch"]);
    pub const CREATE: Self = Self(&["create"]);
    pub const STATUS: Self = Self(&["get", "patch", "update"]);
    pub const READ: Self = Self(&["get", "list"]);

    pub fn contains(self, verb: &str) -> bool {
        self.0.contains(&verb)
    }
}

/// An endpoint such as `deployments/scale`. `kind` is that of the request's body.
#[derive(Clone, Copy)]
pub struct Subresource {
    pub name: &'static str,
    /// `None` means the kind of the parent.
    pub kind: Option<(&'static str, &'static str, &'static str)>,
    pub verbs: Verbs,
    /// The update rules of an endpoint that writes the parent object, such as `pods/resize`, `pods/ephemeralcontainers`
    /// or `namespaces/finalize`. Those for `status` are in the strategy.
    pub update: Option<SubresourceUpdate>,
    /// The fields that its writers can own. `None`: as the strategy declares.
    pub owned: Option<OwnershipFilter>,
}

/// The update rules of an endpoint such as `pods/resize`, which replace those of the parent.
#[derive(Clone, Copy)]
pub struct SubresourceUpdate {
    /// Restores everything in `new` that this endpoint may not change.
    pub prepare: fn(new: &mut Object, old: &Object),
    pub validate: fn(new: &Object, old: &Object) -> ErrorList,
}

impl Subresource {
    pub const STATUS: Self = Self { name: "status", kind: None, verbs: Verbs::STATUS, update: None, owned: None };
    pub const SCALE: Self = Self { name: "scale", kind: Some(("autoscaling", "v1", "Scale")), ..Self::STATUS };

    /// An endpoint whose body is another kind of the core group, such as `pods/exec`.
    pub const fn core(name: &'static str, kind: &'static str, verbs: &'static [&'static str]) -> Self {
        Self { name, kind: Some(("", "v1", kind)), verbs: Verbs(verbs), update: None, owned: None }
    }

    /// An endpoint that writes only `fields` of the parent object.
    pub const fn part(
        name: &'static str,
        verbs: &'static [&'static str],
        fields: &'static [Pattern],
        update: SubresourceUpdate,
    ) -> Self {
        Self { name, kind: None, verbs: Verbs(verbs), update: Some(update), owned: Some(OwnershipFilter::Only(fields)) }
    }

    /// The same endpoint, with writers that cannot own `fields`.
    #[must_use]
    pub const fn without(self, fields: &'static [Pattern]) -> Self {
        Self { owned: Some(OwnershipFilter::Without(fields)), ..self }
    }
}

/// A column of `kubectl get`: `TableColumnDefinition` of `meta/v1`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TableColumn {
    pub name: Cow<'static, str>,
    pub type_: Cow<'static, str>,
    pub format: Cow<'static, str>,
    pub description: Cow<'static, str>,
    /// Columns with 0 are always shown, others only with `-o wide`.
    pub priority: i32,
}
