//! The interface between generic code and any kind, built-in or custom: names and versions ([`Resource`]), behaviour
//! ([`Strategy`]), and the set of all served kinds ([`ResourceCatalogue`]).
//!
//! It must not know any concrete kind, storage or HTTP. Start reading at [`Resource`].

#![cfg_attr(test, allow(clippy::disallowed_methods))]

mod catalogue;
mod name;
mod parts;
mod resource;
mod strategy;
mod version;

pub use catalogue::{ResourceCatalogue, VersionedResource};
pub use name::name;
pub use parts::{Subresource, SubresourceUpdate, TableColumn, Verbs};
pub use resource::{ReadField, Resource};
pub use strategy::Strategy;
pub use version::{ScalePaths, ServedVersion, priority};
