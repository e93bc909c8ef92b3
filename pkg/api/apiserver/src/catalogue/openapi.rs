//! OpenAPI documents of custom kinds: built from their definitions on request, and cached until these change.

use std::collections::HashMap;
use std::io::{Read as _, Write as _};
use std::sync::{Arc, LazyLock};

use apimachinery::meta::{ObjectExt as _, object_mut};
use apimachinery::{ApiError, ApiResult};
use apis::openapi::gnostic;
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use model::ResourceCatalogue;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use structural::openapi::{self, SharedOpenApiParts};

use super::aggregation::AggregatedOpenApiSpec;
use super::definitions::{CrdCache, StoredCrd};

/// The parts of built-in documents that those of custom kinds refer to.
static SHARED: LazyLock<Option<SharedOpenApiParts>> = LazyLock::new(|| {
    let apps = apis::openapi::v3("apis/apps/v1")?;
    unpacked(apps.json).ok().map(|document| SharedOpenApiParts::new(&document))
});

/// A document compressed with gzip, ready to be sent.
pub struct GzippedDocument {
    /// Changes with the content.
    pub hash: String,
    pub json: Bytes,
    pub protobuf: Bytes,
}

/// The documents of the last requested catalogue.
#[derive(Default)]
pub struct OpenApiCache(ArcSwapOption<OpenApiDocuments>);

/// The documents of one catalogue, merged with those of other servers.
pub struct OpenApiDocuments {
    catalogue: Arc<ResourceCatalogue>,
    definitions: Vec<StoredCrd>,
    /// The documents of other servers; the first one takes precedence.
    foreign: Vec<Arc<AggregatedOpenApiSpec>>,
    /// By path below `/openapi/v3`; the v2 document has the empty path.
    made: Mutex<HashMap<String, Arc<GzippedDocument>>>,
}

impl OpenApiCache {
    /// Returns the documents of `catalogue` and of other servers, from the cache if possible.
    pub fn of(
        &self,
        catalogue: Arc<ResourceCatalogue>,
        definitions: &CrdCache,
        foreign: Vec<Arc<AggregatedOpenApiSpec>>,
    ) -> Arc<OpenApiDocuments> {
        let is_same = |known: &Arc<OpenApiDocuments>| {
            let mut pairs = known.foreign.iter().zip(&foreign);
            Arc::ptr_eq(&known.catalogue, &catalogue)
                && known.foreign.len() == foreign.len()
                && pairs.all(|(one, other)| Arc::ptr_eq(one, other))
        };
        if let Some(known) = self.0.load_full().filter(is_same) {
            return known;
        }
        let definitions = definitions.served();
        let documents = Arc::new(OpenApiDocuments { catalogue, definitions, foreign, made: Mutex::default() });
        self.0.store(Some(documents.clone()));
        documents
    }
}

impl OpenApiDocuments {
    /// Entries of the v3 index; empty without custom kinds.
    pub fn index(&self) -> Map<String, Value> {
        let mut versions: Vec<(&str, &str)> = self.served().collect();
        versions.sort_unstable();
        versions.dedup();
        let entry = |(group, version): (&str, &str)| {
            let path = format!("apis/{group}/{version}");
            let url = format!("/openapi/v3/{path}?hash={}", self.hash(group));
            (path, json!({ "serverRelativeURL": url }))
        };
        versions.into_iter().map(entry).collect()
    }

    /// Group and version of all served custom kinds, with duplicates.
    fn served(&self) -> impl Iterator<Item = (&str, &str)> {
        self.definitions.iter().flat_map(|StoredCrd { outline, .. }| {
            let served = outline.array_at("spec/versions").iter().filter(|version| version["served"] == true);
            served.map(|version| (outline.str_at("spec/group"), version.str_at("name")))
        })
    }

    fn of_group<'a>(&'a self, group: &'a str) -> impl Iterator<Item = &'a StoredCrd> {
        self.definitions.iter().filter(move |definition| definition.outline.str_at("spec/group") == group)
    }

    /// Changes with any definition in the group: it covers the generation of each.
    fn hash(&self, group: &str) -> String {
        let mut hash = Sha256::new();
        for StoredCrd { outline, .. } in self.of_group(group) {
            hash.update(format!("{} {} ", outline.uid(), outline.generation()));
        }
        short(&hash.finalize())
    }

    /// The document of a group version; `None` if it has no custom kinds.
    pub fn v3(&self, path: &str) -> ApiResult<Option<Arc<GzippedDocument>>> {
        let names = path.strip_prefix("apis/").and_then(|rest| rest.split_once('/'));
        let Some((group, version)) = names.filter(|names| self.served().any(|one| one == *names)) else {
            return Ok(None);
        };
        let make = || {
            let specs: Vec<Value> = self.of_group(group).map(spec).collect();
            let document = openapi::v3(shared()?, &specs.iter().collect::<Vec<_>>(), version);
            pack(self.hash(group), &document, gnostic::v3::encode(&document))
        };
        self.keep(path, make).map(Some)
    }

    /// The document of all kinds; `None` if there are only built-in ones.
    pub fn v2(&self) -> ApiResult<Option<Arc<GzippedDocument>>> {
        if self.definitions.is_empty() && self.foreign.is_empty() {
            return Ok(None);
        }
        let make = || {
            let mut all = unpacked(apis::openapi::v2().json)?;
            for definition in &self.definitions {
                for (part, added) in object_mut(&mut openapi::v2(shared()?, &[&spec(definition)])) {
                    object_mut(&mut all[part.as_str()]).append(object_mut(added));
                }
            }
            self.foreign.iter().for_each(|document| document.merge_into(&mut all));
            let hash = short(&Sha256::digest(all.to_string()));
            pack(hash, &all, gnostic::v2::encode(&all))
        };
        self.keep("", make).map(Some)
    }

    fn keep(&self, path: &str, make: impl FnOnce() -> ApiResult<GzippedDocument>) -> ApiResult<Arc<GzippedDocument>> {
        // Holds the lock, so that concurrent requests for the same document wait instead of building it again.
        let mut made = self.made.lock();
        if let Some(known) = made.get(path) {
            return Ok(known.clone());
        }
        let packed = Arc::new(make()?);
        made.insert(path.to_owned(), packed.clone());
        Ok(packed)
    }
}

fn shared() -> ApiResult<&'static SharedOpenApiParts> {
    SHARED.as_ref().ok_or_else(|| ApiError::internal("the OpenAPI document of apps/v1 is missing"))
}

/// The complete `spec` of a definition. It takes more memory than its text, so it is only decoded to build a document.
fn spec(definition: &StoredCrd) -> Value {
    definition.stored.decode()["spec"].take()
}

fn short(hash: &[u8]) -> String {
    hex::encode_upper(&hash[..8])
}

fn pack(hash: String, document: &Value, protobuf: Vec<u8>) -> ApiResult<GzippedDocument> {
    let packed = |bytes: &[u8]| {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
        encoder.write_all(bytes)?;
        encoder.finish().map(Bytes::from)
    };
    let json = packed(document.to_string().as_bytes()).map_err(ApiError::internal)?;
    Ok(GzippedDocument { hash, json, protobuf: packed(&protobuf).map_err(ApiError::internal)? })
}

fn unpacked(gzip: &[u8]) -> ApiResult<Value> {
    let mut text = Vec::new();
    GzDecoder::new(gzip).read_to_end(&mut text).map_err(ApiError::internal)?;
    serde_json::from_slice(&text).map_err(ApiError::internal)
}
