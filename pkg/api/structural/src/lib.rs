//! Schemas of custom resources, for their definitions and their objects.
//! Follows `k8s.io/apiextensions-apiserver/pkg/apiserver/schema`.
//! See <https://kubernetes.io/docs/tasks/extend-kubernetes/custom-resources/custom-resource-definitions/>.
//!
//! The crate knows no concrete kind and does no I/O. [`definition`] checks the schemas of a definition before it is
//! stored. [`CrdSchemas`] is the compact form that is kept afterwards: it prunes, defaults and validates objects, and
//! tells server-side apply how they merge. [`openapi`] publishes the schemas for clients, and [`published`] reads such
//! documents for any kind. Start reading at `table`, the data structure behind all of this.

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod before;
mod default;
pub mod definition;
mod embedded;
mod format;
mod lists;
mod merge;
mod object_meta;
pub mod openapi;
pub mod path;
mod place;
mod prune;
pub mod published;
mod read;
mod rules;
mod scale;
mod schemas;
mod table;
#[cfg(test)]
mod tests;
mod types;
mod value;

pub use format::is_known as is_known_format;
pub use rules::RuleFindings;
pub use schemas::{CrdSchemas, VersionSchema};

const INT_OR_STRING: &str = "x-kubernetes-int-or-string";
const PRESERVE: &str = "x-kubernetes-preserve-unknown-fields";
const EMBEDDED: &str = "x-kubernetes-embedded-resource";

/// Fields of every whole object, which no schema has to specify.
const META: [&str; 3] = ["apiVersion", "kind", "metadata"];
