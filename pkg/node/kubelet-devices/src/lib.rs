//! The devices of containers: from device plugins, from drivers of dynamic resources, and as CDI files. Follows
//! `k8s.io/kubernetes/pkg/kubelet/cm/devicemanager` and `cm/dra`.
//!
//! It must not know the kubelet's workers. Start reading at [`devices`], then [`claims`].

#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod cdi;
pub mod claims;
pub mod devices;
