//! Rules about a pod on which the API server, the scheduler and the kubelet must agree.
//!
//! [`PodResources`] has the totals and the QoS class, [`ResourceStatus`] the amounts during a resize, [`references`] the
//! objects that a pod names, [`priority`] the meaning of "critical", and [`quota`] what pods and other objects use of a
//! ResourceQuota.

pub mod amounts;
pub mod priority;
pub mod quota;
pub mod references;
mod resize;
mod resource_list;
mod resources;
#[cfg(test)]
mod tests;

pub use resize::{ContainerResourceStatus, ResourceStatus, is_infeasible_resize};
pub use resource_list::{Amounts, Requirement, Requirements, ResourceList};
pub use resources::{ContainerResources, PodResources, QosClass, is_sidecar};
