//! The APIs beyond the built-in kinds, and the documents that describe all of them.
//!
//! [`definitions`] follows CustomResourceDefinitions, and [`aggregation`] holds the group versions of other servers.
//! [`discovery`] and [`openapi`] build their documents when a client first asks. Nothing here handles requests or
//! writes objects.

pub mod aggregation;
pub mod definitions;
pub mod discovery;
pub mod openapi;
mod pieces;
