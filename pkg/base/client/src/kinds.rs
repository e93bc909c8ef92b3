//! The one compiled home of the kinds that several crates read or write.
//!
//! A kind that is missing here works all the same, but is compiled in each crate that uses it. A Pod takes several seconds.

use k8s_openapi::api::{authorization, certificates, core, node, policy, resource, storage};
use kube::core::{DynamicObject, PartialObjectMeta};
use serde_json::Value;

/// Makes the calling crate compile the functions of `apimachinery::json` for these types. A crate links to a generic
/// function that a crate below it has compiled, but not to one of a crate beside it. Call it once, in a public module.
#[macro_export]
macro_rules! compiled_here {
    (read: $($read:ty),+; $(write: $($write:ty),+;)?) => {
        /// Nothing reads this. It is public so that the compiler keeps it.
        #[doc(hidden)]
        pub static SHARED_CODE: &[&(dyn ::std::any::Any + Sync)] = &[
            $(&($crate::json::from_str::<$read> as fn(&str) -> _),)+
            $($(&($crate::json::to_value::<$write> as fn(&$write) -> _),)+)?
        ];
    };
}

compiled_here! {
    read:
        authorization::v1::SubjectAccessReview,
        certificates::v1::CertificateSigningRequest,
        certificates::v1::ClusterTrustBundle,
        certificates::v1::PodCertificateRequest,
        core::v1::ConfigMap,
        core::v1::Endpoints,
        core::v1::Namespace,
        core::v1::Node,
        core::v1::PersistentVolume,
        core::v1::PersistentVolumeClaim,
        core::v1::Pod,
        core::v1::Secret,
        core::v1::Service,
        core::v1::ServiceAccount,
        node::v1::RuntimeClass,
        policy::v1::PodDisruptionBudget,
        resource::v1::DeviceClass,
        resource::v1::DeviceTaintRule,
        resource::v1::ResourceClaim,
        storage::v1::CSIDriver,
        storage::v1::StorageClass,
        storage::v1::VolumeAttachment,
        DynamicObject,
        PartialObjectMeta,
        Value;
    write:
        authorization::v1::SubjectAccessReview,
        certificates::v1::CertificateSigningRequest,
        core::v1::ConfigMap,
        core::v1::Node,
        core::v1::PersistentVolume,
        core::v1::PersistentVolumeClaim,
        core::v1::Pod,
        core::v1::Secret,
        resource::v1::AllocationResult,
        resource::v1::ResourceClaim,
        DynamicObject;
}
