//! Admission: the checks between authorization and the store. Plugins first change the object (`mutate`), then check
//! the result (`validate`); quotas come last (`charge`).
//!
//! It must not know routes or storage: it reads other objects through [`ObjectReader`] and checks permissions through
//! [`Authorizer`]. Start reading at [`Chain`], which defines the order; each plugin is one file in `plugins`. Webhooks
//! and policies plug in as [`DynamicPlugin`]s, at the same place as upstream.

mod attributes;
mod chain;
mod compiled;
pub mod conditions;
mod exempt;
pub mod matching;
mod plugin;
pub mod plugins;
pub mod policy;
pub mod quota;
mod reader;
mod reinvocation;
pub mod request;
pub mod settings;
#[cfg(test)]
mod testing;
mod versions;
pub mod webhook;

pub use attributes::{Attributes, Operation, RequestKind};
pub use cel::{AccessDecision, AccessRequest};
pub use chain::{Chain, ChainConfig};
pub use plugin::{DynamicPlugin, Plugin};
pub use reader::{Authorizer, ObjectReader, PermissionCheck, ResourceOfKind};
pub use reinvocation::ReinvocationState;
pub use versions::{ServedEndpoint, VersionConverter};
