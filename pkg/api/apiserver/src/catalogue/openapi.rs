//! OpenAPI documents of custom kinds: built from their definitions on request, and cached until these change.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::io::{Read as _, Write as _};
use std::sync::{Arc, LazyLock};

use apimachinery::meta::{ObjectExt as _, object_mut};
use apimachinery::{ApiError, ApiResult};
use apis::openapi::{OpenApiDocument, gnostic};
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

/// The encoding of a document.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub enum OpenApiEncoding {
    Json,
    Protobuf,
}

/// A document compressed with gzip, ready to be sent.
#[derive(Clone)]
pub struct GzippedDocument {
    /// Changes with the content.
    pub hash: String,
    pub gzip: Bytes,
}

impl GzippedDocument {
    /// A document of built-in kinds.
    pub fn built_in(document: &OpenApiDocument, encoding: OpenApiEncoding) -> Self {
        let gzip = if encoding == OpenApiEncoding::Json { document.json } else { document.protobuf };
        Self { hash: document.hash.to_owned(), gzip: Bytes::from_static(gzip) }
    }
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
    made: Mutex<HashMap<(String, OpenApiEncoding), GzippedDocument>>,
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
        versions.sort();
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
    pub fn v3(&self, path: &str, encoding: OpenApiEncoding) -> ApiResult<Option<GzippedDocument>> {
        let names = path.strip_prefix("apis/").and_then(|rest| rest.split_once('/'));
        let Some((group, version)) = names.filter(|names| self.served().any(|one| one == *names)) else {
            return Ok(None);
        };
        let make = || {
            let specs: Vec<Value> = self.of_group(group).map(spec).collect();
            let document = openapi::v3(shared()?, &specs.iter().collect::<Vec<_>>(), version);
            let encoded = match encoding {
                OpenApiEncoding::Json => document.to_string().into_bytes(),
                OpenApiEncoding::Protobuf => gnostic::v3::encode(&document),
            };
            Ok(GzippedDocument { hash: self.hash(group), gzip: gzip(&encoded)? })
        };
        self.keep(path, encoding, make).map(Some)
    }

    /// The document of all kinds.
    pub fn v2(&self, encoding: OpenApiEncoding) -> ApiResult<GzippedDocument> {
        let built_in = apis::openapi::v2();
        if self.definitions.is_empty() && self.foreign.is_empty() {
            return Ok(GzippedDocument::built_in(built_in, encoding));
        }
        let make = || {
            let encoded = match encoding {
                // Helm asks for this one after each new CRD. Custom kinds only add entries, so the built-in ones, which
                // take a tenth of a second to parse, are copied as they are.
                OpenApiEncoding::Protobuf if self.foreign.is_empty() => {
                    let mut message = gunzip(built_in.protobuf)?;
                    gnostic::v2::extend(&mut message, &self.with_custom_kinds(json!({}))?);
                    message
                }
                OpenApiEncoding::Protobuf => gnostic::v2::encode(&self.merged_v2()?),
                OpenApiEncoding::Json => self.merged_v2()?.to_string().into_bytes(),
            };
            let gzip = gzip(&encoded)?;
            Ok(GzippedDocument { hash: short(&Sha256::digest(&gzip)), gzip })
        };
        self.keep("", encoding, make)
    }

    fn merged_v2(&self) -> ApiResult<Value> {
        let mut all = self.with_custom_kinds(unpacked(apis::openapi::v2().json)?)?;
        self.foreign.iter().for_each(|document| document.merge_into(&mut all));
        Ok(all)
    }

    /// Adds the paths and definitions of all custom kinds to a v2 document.
    fn with_custom_kinds(&self, mut document: Value) -> ApiResult<Value> {
        for definition in &self.definitions {
            for (part, added) in object_mut(&mut openapi::v2(shared()?, &[&spec(definition)])) {
                object_mut(&mut document[part.as_str()]).append(object_mut(added));
            }
        }
        Ok(document)
    }

    fn keep(
        &self,
        path: &str,
        encoding: OpenApiEncoding,
        make: impl FnOnce() -> ApiResult<GzippedDocument>,
    ) -> ApiResult<GzippedDocument> {
        // Holds the lock, so that concurrent requests for the same document wait instead of building it again.
        match self.made.lock().entry((path.to_owned(), encoding)) {
            Entry::Occupied(known) => Ok(known.get().clone()),
            Entry::Vacant(place) => Ok(place.insert(make()?).clone()),
        }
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

fn gzip(encoded: &[u8]) -> ApiResult<Bytes> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(encoded).map_err(ApiError::internal)?;
    encoder.finish().map(Bytes::from).map_err(ApiError::internal)
}

pub fn gunzip(gzip: &[u8]) -> ApiResult<Vec<u8>> {
    let mut plain = Vec::new();
    GzDecoder::new(gzip).read_to_end(&mut plain).map_err(ApiError::internal)?;
    Ok(plain)
}

fn unpacked(gzip: &[u8]) -> ApiResult<Value> {
    apimachinery::tree::parse(&gunzip(gzip)?).map_err(ApiError::internal)
}
