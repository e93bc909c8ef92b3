//! The volumes of pods, and the CSI drivers that provide some of them. Follows `k8s.io/kubernetes/pkg/volume`.
//!
//! It must not know the kubelet: a pod's inputs come in a [`volumes::SetUpContext`]. Start reading at [`volumes`].

#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod drivers;
pub mod volumes;
