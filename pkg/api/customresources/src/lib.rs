//! Turns a CustomResourceDefinition into a [`model::Resource`], whose behaviour follows from its schemas.
//! Follows `k8s.io/apiextensions-apiserver/pkg/registry/customresource`.
//!
//! Built-in and custom kinds share one catalogue and one code path. A second registry for custom kinds would need its
//! own version of every verb.
//!
//! It must not know storage or HTTP. Start reading at [`resource()`], then [`strategy`].

mod columns;
mod conversion;
mod resource;
mod strategy;
mod warnings;

pub use conversion::{ConversionError, WebhookConverter};
pub use resource::{defines_the_same, resource};
