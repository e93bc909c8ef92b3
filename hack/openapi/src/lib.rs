//! Generates the API's descriptions: the type table `api/schema/types.tsv` and the OpenAPI documents in
//! `api/openapi-spec`. The sources are the typed library's kinds (`api/schema/definitions.json`) and the facts in
//! `api/schema`.
//!
//! This is a tool; the product does not link it. Start reading at `table`. Run `cargo run -p openapi` after a change of
//! facts or rows. For a new version of Kubernetes, run `hack/openapi/update`.

pub mod definitions;
pub mod documents;
pub mod facts;
#[cfg(feature = "generate")]
pub mod kinds;
mod operations;
mod paths;
mod schemas;
pub mod table;
