//! The annotation with which users choose the failover of a workload.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;

/// Stands on a pod template, a workload or a namespace. The nearest one counts.
pub const ANNOTATION: &str = "coracle.io/failover";

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum FailoverMode {
    /// A spare pod, if the workload accepts overlap.
    #[default]
    Spare,
    /// The pod runs only while its node holds a permit, and moves when that permit has ended.
    Permit,
    /// Only Kubernetes' own rules.
    None,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the annotation {ANNOTATION} is {0:?}, but must be \"spare\", \"permit\" or \"none\"")]
pub struct UnknownChoice(pub String);

impl FailoverMode {
    /// The choice of the first object that has the annotation, or the default.
    pub fn first_of<'a>(objects: impl IntoIterator<Item = &'a ObjectMeta>) -> Result<Self, UnknownChoice> {
        let value = objects.into_iter().find_map(|meta| meta.annotations.as_ref()?.get(ANNOTATION));
        Self::of(value.map(String::as_str))
    }

    /// The choice for a value of the annotation.
    pub fn of(value: Option<&str>) -> Result<Self, UnknownChoice> {
        match value {
            None | Some("spare") => Ok(Self::Spare),
            Some("permit") => Ok(Self::Permit),
            Some("none") => Ok(Self::None),
            Some(other) => Err(UnknownChoice(other.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn annotated(value: &str) -> ObjectMeta {
        ObjectMeta { annotations: Some([(ANNOTATION.to_owned(), value.to_owned())].into()), ..Default::default() }
    }

    #[test]
    fn the_nearest_annotation_counts() {
        let plain = ObjectMeta::default();
        assert_eq!(FailoverMode::first_of([&plain]), Ok(FailoverMode::Spare));
        assert_eq!(FailoverMode::first_of([&plain, &annotated("none")]), Ok(FailoverMode::None));
        assert_eq!(FailoverMode::first_of([&plain, &annotated("permit")]), Ok(FailoverMode::Permit));
        assert_eq!(FailoverMode::first_of([&annotated("spare"), &annotated("none")]), Ok(FailoverMode::Spare));
        assert_eq!(FailoverMode::first_of([&annotated("yes"), &annotated("none")]), Err(UnknownChoice("yes".into())));
    }
}
