//! The interface between generic code and any kind, built-in or custom: names and versions ([`Resource`]), behaviour
//! ([`Strategy`]), and the set of all served kinds ([`Catalogue`]).
//!
//! It must not know any concrete kind, storage or HTTP. Start reading at [`Resource`].

mod catalogue;
mod name;
mod parts;
mod resource;
mod strategy;
mod version;

pub use catalogue::{Catalogue, Found};
pub use name::name;
pub use parts::{Column, Subresource, SubresourceUpdate, Verbs};
pub use resource::{ReadField, Resource};
pub use strategy::Strategy;
pub use version::{Scale, Version, priority};
