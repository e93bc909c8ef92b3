//! The OpenAPI documents of the built-in kinds, compressed at build time and served in that form (`Content-Encoding:
//! gzip`). `hack/openapi` generates them from the same data as `schema`.

pub mod gnostic;

include!(concat!(env!("OUT_DIR"), "/openapi_table.rs"));

/// A document in static memory.
pub struct OpenApiDocument {
    /// Below `/openapi/v3`: `api/v1`, `apis/apps/v1`.
    pub path: &'static str,
    /// Changes with the content. It is part of the URL in the index, so clients can cache the document forever.
    pub hash: &'static str,
    /// The JSON text, compressed with gzip.
    pub json: &'static [u8],
    /// The same in gnostic's protobuf form, compressed.
    pub protobuf: &'static [u8],
}

impl OpenApiDocument {
    /// The permanent URL of a v3 document.
    pub fn v3_url(&self) -> String {
        format!("/openapi/v3/{}?hash={}", self.path, self.hash)
    }
}

/// The response at `/openapi/v3`: the URL of each group version's document.
pub fn v3_index() -> serde_json::Value {
    let entry = |d: &OpenApiDocument| (d.path.to_owned(), serde_json::json!({ "serverRelativeURL": d.v3_url() }));
    serde_json::json!({ "paths": V3.iter().map(entry).collect::<serde_json::Map<_, _>>() })
}

/// The document of a group version, by its path below `/openapi/v3` (`apis/apps/v1`).
pub fn v3(path: &str) -> Option<&'static OpenApiDocument> {
    V3.binary_search_by(|d| d.path.cmp(path)).ok().map(|at| &V3[at])
}

/// The response at `/openapi/v2`: everything in one document.
pub fn v2() -> &'static OpenApiDocument {
    &V2
}

/// Subtypes of `application/` with which clients request v2 in protobuf. The form with `@` is older and not a valid
/// media type.
pub const V2_PROTOBUF_SUBTYPES: [&str; 2] =
    ["com.github.proto-openapi.spec.v2@v1.0+protobuf", "com.github.proto-openapi.spec.v2.v1.0+protobuf"];
/// The media type of the response: client-go requests the form with `@` but does not accept it.
pub const V2_PROTOBUF_TYPE: &str = "application/com.github.proto-openapi.spec.v2.v1.0+protobuf";
/// The same for v3.
pub const V3_PROTOBUF_SUBTYPES: [&str; 2] =
    ["com.github.proto-openapi.spec.v3@v1.0+protobuf", "com.github.proto-openapi.spec.v3.v1.0+protobuf"];
pub const V3_PROTOBUF_TYPE: &str = "application/com.github.proto-openapi.spec.v3.v1.0+protobuf";

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_served_version_has_a_document() {
        for row in crate::all() {
            for version in row.versions {
                let path = if row.group.is_empty() {
                    format!("api/{version}")
                } else {
                    format!("apis/{}/{version}", row.group)
                };
                let document = v3(&path).unwrap_or_else(|| panic!("missing document for {path}: run hack/openapi"));
                assert!(v3_index()["paths"][&path]["serverRelativeURL"].as_str().unwrap().contains(document.hash));
            }
        }
        let total: usize = V3.iter().chain([&V2]).map(|d| d.json.len() + d.protobuf.len()).sum();
        assert!(total < 2_000_000, "{total} bytes are embedded");
    }
}
