//! The node's private containerd and its images: registries, pulls, other nodes as sources, imports of archives, and the pause image.
//!
//! It must not know the kubelet's workers. Start reading at [`images`], then [`containerd`].

pub mod containerd;
pub mod images;
pub mod import;
pub mod layers;
pub mod names;
pub mod needed;
pub mod pause;
pub mod peers;
pub mod registries;
pub mod signal_probe;
