//! Names by which the scheduler and quotas recognise extended resources that DRA provides.

/// With the name of a DeviceClass behind it, the extended resource that every class has.
pub const IMPLICIT_PREFIX: &str = "deviceclass.resource.kubernetes.io/";

/// Marks the claims that the scheduler makes for the extended resources of a pod.
pub const CLAIM_ANNOTATION: &str = "resource.kubernetes.io/extended-resource-claim";
