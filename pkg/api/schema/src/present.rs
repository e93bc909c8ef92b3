//! Fields that upstream's typed form always contains: structs held by value, and lists and maps without `omitempty`,
//! which are `null` until somebody sets them. This is visible in `managedFields`: the field already exists, so whoever
//! fills it first owns only its contents.

use std::sync::OnceLock;

use apimachinery::patch::{Present, TypeId};

use crate::table::{Base, Container, Field, Type};

type Fields = Box<[(&'static str, Present)]>;

/// Lists that upstream writes as `null` but this version does not. Nodes and servers of the first release cannot read
/// that, and would miss all further endpoints or nodes. Newer ones can read it, so a later release may write it: a new
/// form is written only after a release that reads it.
const NEVER_NULL: &[(&str, &str)] =
    &[("ContainerImage", "names"), ("EndpointSlice", "endpoints"), ("EndpointSlice", "ports")];

/// The fields that a type always has, ordered by name.
pub(super) fn always_present(of: TypeId) -> &'static [(&'static str, Present)] {
    static TABLE: OnceLock<Box<[Fields]>> = OnceLock::new();
    let table = TABLE.get_or_init(|| Type::all().map(fields).collect());
    table.get(of.0 as usize).map_or(&[], |fields| fields)
}

fn fields(of: Type) -> Fields {
    of.fields().filter_map(|field| Some((field.name(), present(of, field)?))).collect()
}

fn present(of: Type, field: Field) -> Option<Present> {
    // Kubernetes writes this time as null when it is unset, and it usually is.
    if (of.short_name(), field.name()) == ("PodCondition", "lastProbeTime") {
        return Some(Present::Null);
    }
    if !field.is_always_written() || NEVER_NULL.contains(&(of.short_name(), field.name())) {
        return None;
    }
    match (field.container(), field.base()) {
        (Container::One, Base::Struct) => Some(Present::Empty),
        (Container::One, Base::Bytes) => Some(Present::Null),
        (Container::One, _) => None,
        _ => Some(Present::Null),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn names(type_name: &str) -> Vec<&'static str> {
        let of = Type::by_name(type_name).expect("a type of the table");
        always_present(of.id()).iter().map(|(name, _)| *name).collect()
    }

    #[test]
    fn what_is_always_there() {
        assert_eq!(names("io.k8s.api.apps.v1.Deployment"), ["metadata", "spec", "status"]);
        assert_eq!(names("io.k8s.api.apps.v1.DeploymentSpec"), ["strategy", "template"]);
        assert_eq!(names("io.k8s.api.core.v1.PodSpec"), ["containers"]);
        assert_eq!(names("io.k8s.api.core.v1.Container"), ["resources"]);
        assert_eq!(names("io.k8s.api.core.v1.ConfigMap"), ["metadata"]);
        assert!(names("io.k8s.api.core.v1.ReplicationControllerSpec").is_empty());
    }

    #[test]
    fn listed_fields_exist() {
        for (type_name, field) in NEVER_NULL {
            let found = Type::all().any(|of| of.short_name() == *type_name && of.field(field).is_some());
            assert!(found, "{type_name}.{field}");
        }
    }
}
