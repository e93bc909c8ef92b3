//! Admission policies: expressions that check requests ([`ValidatingPolicies`]) and change objects
//! ([`MutatingPolicies`]). Follows `k8s.io/apiserver/pkg/admission/plugin/policy`.
//!
//! A `definition` is a policy with compiled expressions. A `binding` applies it to the requests and with the parameters
//! that it selects. `active` finds the policies for a request, and `view` provides the variables of their expressions.

mod active;
mod binding;
mod definition;
mod kinds;
mod mutating;
mod validating;
mod view;

pub use kinds::KindResolver;
pub use mutating::MutatingPolicies;
pub use validating::ValidatingPolicies;

#[cfg(test)]
mod tests;
