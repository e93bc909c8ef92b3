//! The rules for CustomResourceDefinitions: accepted names, conditions, and deletion. All functions are pure; a
//! controller watches the definitions and writes the results. Follows `k8s.io/apiextensions-apiserver/pkg/controller`.
//!
//! It must not know storage, HTTP or the built-in kinds, which definitions never conflict with. Start reading at
//! [`status()`].

mod approval;
mod conditions;
pub mod deletion;
mod names;
mod outline;
mod status;

pub use approval::{ApiApproval, is_protected};
pub use conditions::is_true;
pub use outline::outline;
pub use status::status;

#[cfg(test)]
mod tests;
