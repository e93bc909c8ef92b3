//! Environments for the expressions in Kubernetes' API.

use std::sync::{Arc, LazyLock};

use crate::cost::{SizeShape, VariableShapes};
use crate::environment::{Environment, Fields};
use crate::functions;

/// Types of the data about an admission request.
const ADMISSION: &[(&str, Fields)] = &[
    (
        "kubernetes.AdmissionRequest",
        &[
            ("kind", "GroupVersionKind"),
            ("resource", "GroupVersionResource"),
            ("subResource", "string"),
            ("requestKind", "GroupVersionKind"),
            ("requestResource", "GroupVersionResource"),
            ("requestSubResource", "string"),
            ("name", "string"),
            ("namespace", "string"),
            ("operation", "string"),
            ("userInfo", "UserInfo"),
            ("dryRun", "bool"),
            ("options", "dyn"),
        ],
    ),
    ("kubernetes.GroupVersionKind", &[("group", "string"), ("version", "string"), ("kind", "string")]),
    ("kubernetes.GroupVersionResource", &[("group", "string"), ("version", "string"), ("resource", "string")]),
    (
        "kubernetes.UserInfo",
        &[
            ("username", "string"),
            ("uid", "string"),
            ("groups", "list(string)"),
            ("extra", "map(string, list(string))"),
        ],
    ),
    (
        "kubernetes.Namespace",
        &[("metadata", "NamespaceMetadata"), ("spec", "NamespaceSpec"), ("status", "NamespaceStatus")],
    ),
    (
        "kubernetes.NamespaceMetadata",
        &[
            ("name", "string"),
            ("generateName", "string"),
            ("namespace", "string"),
            ("labels", "map(string, string)"),
            ("annotations", "map(string, string)"),
            ("UID", "string"),
            ("creationTimestamp", "timestamp"),
            ("deletionGracePeriodSeconds", "int"),
            ("deletionTimestamp", "timestamp"),
            ("generation", "int"),
            ("resourceVersion", "string"),
            ("finalizers", "list(string)"),
        ],
    ),
    ("kubernetes.NamespaceSpec", &[("finalizers", "list(string)")]),
    ("kubernetes.NamespaceStatus", &[("conditions", "list(NamespaceCondition)"), ("phase", "string")]),
    (
        "kubernetes.NamespaceCondition",
        &[
            ("status", "string"),
            ("type", "string"),
            ("lastTransitionTime", "timestamp"),
            ("message", "string"),
            ("reason", "string"),
        ],
    ),
];

const ADMISSION_VARIABLES: &[(&str, &str)] =
    &[("object", "dyn"), ("oldObject", "dyn"), ("namespaceObject", "Namespace"), ("request", "AdmissionRequest")];

/// Types of the data about a device.
const DEVICE: &[(&str, Fields)] = &[(
    "kubernetes.DRADevice",
    &[
        ("driver", "string"),
        ("attributes", "map(string, map(string, any))"),
        ("capacity", "map(string, map(string, Quantity))"),
        ("allowMultipleAllocations", "bool"),
    ],
)];

/// Limits of `resource.k8s.io` for devices: the total number, and the length of each text.
const ATTRIBUTES_AND_CAPACITIES_MAX: u64 = 32;
const DOMAIN_MAX: u64 = 63;
const IDENTIFIER_MAX: u64 = 32;
const DRIVER_MAX: u64 = 63;
const ATTRIBUTE_MAX: u64 = 64;

static DEVICE_SHAPE: LazyLock<Arc<SizeShape>> = LazyLock::new(|| {
    let domain = SizeShape::simple(DOMAIN_MAX);
    let identifier = SizeShape::simple(IDENTIFIER_MAX);
    let most = ATTRIBUTES_AND_CAPACITIES_MAX;
    let attributes = SizeShape::named_map(identifier.clone(), SizeShape::simple(ATTRIBUTE_MAX), most);
    let capacities = SizeShape::map(identifier, SizeShape::simple(0), most);
    let fields = [
        ("driver", SizeShape::simple(DRIVER_MAX)),
        ("allowMultipleAllocations", SizeShape::simple(1)),
        ("attributes", SizeShape::map(domain.clone(), attributes, most)),
        ("capacity", SizeShape::map(domain, capacities, most)),
    ];
    Arc::new(SizeShape::object(fields.map(|(name, shape)| (name.to_owned(), shape))))
});

/// What admission offers besides the request.
#[derive(Clone, Copy, Debug, Default)]
pub struct AdmissionVariables {
    /// `params`.
    pub params: bool,
    /// `authorizer`.
    pub authorizer: bool,
    /// `variables`, those that [`Environment::add_variable`] adds.
    pub variables: bool,
    /// Types of objects and of JSON patches.
    pub patches: bool,
}

impl AdmissionVariables {
    /// The environment for policies and for match conditions of webhooks.
    #[must_use]
    pub fn environment(self) -> Environment {
        let mut environment = Environment::new(ADMISSION_VARIABLES, &[ADMISSION]);
        if self.params {
            environment = environment.with("params", "dyn");
        }
        if self.authorizer {
            environment =
                environment.with("authorizer", "Authorizer").with("authorizer.requestResource", "ResourceCheck");
        }
        if self.variables {
            environment = environment.with("variables", "Variables");
        }
        if self.patches { environment.with_patches() } else { environment }
    }
}

/// The environment for type checks of a policy. The types of `object`, `oldObject` and `params` are added with
/// [`Environment::set`]. As in upstream, `authorizer.requestResource` is missing.
#[must_use]
pub fn policy_types() -> Environment {
    Environment::new(ADMISSION_VARIABLES, &[ADMISSION]).with("authorizer", "Authorizer").with("variables", "Variables")
}

/// The environment for device selectors.
#[must_use]
pub fn device() -> Environment {
    Environment::new(&[("device", "Device")], &[DEVICE])
        .with_functions(&functions::DEVICES)
        .with_data(VariableShapes::Named(vec![("device", Arc::clone(&DEVICE_SHAPE))]))
}

/// The environment for rules in schemas of custom resources. The schema determines the types of `self` and `oldSelf`.
#[must_use]
pub fn schema() -> Environment {
    Environment::new(&[("self", "dyn"), ("oldSelf", "dyn")], &[])
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::Type;

    #[test]
    fn all_tables_name_types() {
        for (object, fields) in ADMISSION.iter().chain(DEVICE) {
            for (field, of) in *fields {
                let mut rest = *of;
                let read = Type::read(&mut rest);
                assert!(read.is_some() && rest.is_empty(), "{object}.{field}: {of}");
            }
        }
    }
}
