//! The common parts of a Kubernetes-compatible API, without any concrete kind: identifiers (`gvk`), access to untyped
//! trees (`meta`), selectors, quantities, patches, field errors, `Status` errors and watch events.
//!
//! The crate knows no built-in kind, does no I/O and does not depend on an async runtime. Start reading at [`status`].

#![cfg_attr(test, allow(clippy::disallowed_methods))]

pub mod annotate;
pub mod compact;
pub mod cron;
pub mod decode;
pub mod diff;
pub mod duration;
pub mod extended_resources;
pub mod field;
pub mod fields;
pub mod go_format;
pub mod gvk;
pub mod image;
pub mod intstr;
pub mod json;
pub mod jsonpath;
pub mod labels;
pub mod managed;
pub mod meta;
pub mod metadata;
pub mod node_features;
pub mod node_selector;
pub mod patch;
pub mod quantity;
pub mod size;
pub mod status;
pub mod stored_time;
pub mod text;
pub mod time;
pub mod tree;
pub mod user;
pub mod validation;
pub mod watch;
pub mod yaml_keys;

pub use gvk::{GroupResource, GroupVersion, GroupVersionKind, GroupVersionResource};
pub use status::{ApiError, ApiResult};
pub use user::UserInfo;

/// An API object as an untyped tree. `serde_json::Map` is sorted here, so a serialized tree is canonical.
pub type Object = serde_json::Value;
