//! Authentication (who makes a request) and authorization (whether it is allowed), both decided in memory.
//!
//! It must not know routes or storage: objects come in through small lister traits, and through `upsert` and `delete`
//! calls of a task that watches the store. Start reading at [`authn::Authenticator`] and [`authz::Authorizer`];
//! [`bootstrap`] holds the roles of a new cluster.

mod attributes;
pub mod authn;
pub mod authz;
pub mod bootstrap;
mod cache;
pub mod impersonation;
pub mod node;
pub mod oidc;
pub mod rbac;
pub mod token;
pub mod webhook;

pub use attributes::RequestAttributes;
