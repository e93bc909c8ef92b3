//! OpenAPI documents of custom kinds: built from their definitions on request, and cached until these change.

use std::collections::{HashMap, HashSet};
use std::io::Read as _;
use std::sync::{Arc, LazyLock};

use apimachinery::meta::{ObjectExt as _, object_mut};
use apimachinery::{ApiError, ApiResult};
use apis::openapi::{OpenApiDocument, gnostic};
use arc_swap::ArcSwapOption;
use bytes::Bytes;
use flate2::read::GzDecoder;
use model::ResourceCatalogue;
use parking_lot::Mutex;
use serde_json::{Map, Value, json};
use sha2::{Digest as _, Sha256};
use structural::openapi::{self, SharedOpenApiParts};

use super::aggregation::AggregatedOpenApiSpec;
use super::definitions::{CrdCache, StoredCrd};
use super::pieces::{self, DocumentPieces, OpenMaps};
use crate::lanes;
use crate::memory::MemoryGate;

const V2_MAPS: OpenMaps = [&["definitions"], &["paths"]];
const V3_MAPS: OpenMaps = [&["components", "schemas"], &["paths"]];
/// What the trees of a large definition take.
const BUILD_MEMORY: usize = 16 << 20;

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
pub struct OpenApiCache {
    documents: ArcSwapOption<OpenApiDocuments>,
    v2_pieces: Arc<tokio::sync::Mutex<V2Pieces>>,
}

/// What each definition adds to the v2 document, by its UID and generation. Helm asks for that document after each new CRD.
type V2Pieces = HashMap<(String, i64, OpenApiEncoding), DocumentPieces>;

/// The documents of one catalogue, merged with those of other servers.
pub struct OpenApiDocuments {
    catalogue: Arc<ResourceCatalogue>,
    definitions: Vec<StoredCrd>,
    /// The documents of other servers; the first one takes precedence.
    foreign: Vec<Arc<AggregatedOpenApiSpec>>,
    /// By path below `/openapi/v3`; the v2 document has the empty path.
    made: Mutex<HashMap<(String, OpenApiEncoding), GzippedDocument>>,
    /// Its lock also lets one document be built at a time.
    v2_pieces: Arc<tokio::sync::Mutex<V2Pieces>>,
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
        if let Some(known) = self.documents.load_full().filter(is_same) {
            return known;
        }
        let definitions = definitions.served();
        let (made, v2_pieces) = (Mutex::default(), self.v2_pieces.clone());
        let documents = Arc::new(OpenApiDocuments { catalogue, definitions, foreign, made, v2_pieces });
        self.documents.store(Some(documents.clone()));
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
    pub async fn v3(
        &self,
        path: &str,
        encoding: OpenApiEncoding,
        memory: &MemoryGate,
    ) -> ApiResult<Option<GzippedDocument>> {
        let names = path.strip_prefix("apis/").and_then(|rest| rest.split_once('/'));
        let Some((group, version)) = names.filter(|names| self.served().any(|one| one == *names)) else {
            return Ok(None);
        };
        let make = |_: &mut V2Pieces| {
            Ok(GzippedDocument { hash: self.hash(group), gzip: self.joined_v3(group, version, encoding)? })
        };
        self.keep(path, encoding, memory, make).await.map(Some)
    }

    fn joined_v3(&self, group: &str, version: &str, encoding: OpenApiEncoding) -> ApiResult<Bytes> {
        let mut parts = Vec::new();
        let mut written = HashSet::new();
        for definition in self.of_group(group) {
            let mut document = openapi::v3(shared()?, &[&spec(definition)], version);
            if object_mut(&mut document["paths"]).is_empty() {
                continue;
            }

            // All kinds bring the schemas of metadata.
            object_mut(&mut document["components"]["schemas"]).retain(|name, _| written.insert(name.clone()));
            parts.push(match encoding {
                OpenApiEncoding::Protobuf => DocumentPieces::of_message(&gnostic::v3::encode(&document)),
                OpenApiEncoding::Json if parts.is_empty() => {
                    DocumentPieces::of_json(document.to_string().as_bytes(), V3_MAPS)
                }
                OpenApiEncoding::Json => DocumentPieces::of_entries(&document, V3_MAPS),
            }?);
        }
        Ok(pieces::join(&Vec::from_iter(&parts)))
    }

    /// The document of all kinds.
    pub async fn v2(&self, encoding: OpenApiEncoding, memory: &MemoryGate) -> ApiResult<GzippedDocument> {
        if self.definitions.is_empty() && self.foreign.is_empty() {
            return Ok(GzippedDocument::built_in(apis::openapi::v2(), encoding));
        }
        let make = |known: &mut V2Pieces| {
            let gzip = self.joined_v2(encoding, known)?;
            Ok(GzippedDocument { hash: short(&Sha256::digest(&gzip)), gzip })
        };
        self.keep("", encoding, memory, make).await
    }

    fn joined_v2(&self, encoding: OpenApiEncoding, known: &mut V2Pieces) -> ApiResult<Bytes> {
        let is_contested = |definition: &&StoredCrd| {
            self.foreign.iter().any(|document| document.names_group(definition.outline.str_at("spec/group")))
        };
        let (contested, apart): (Vec<_>, Vec<_>) = self.definitions.iter().partition(is_contested);
        let key = |StoredCrd { outline, .. }: &StoredCrd| (outline.uid().to_owned(), outline.generation(), encoding);
        let keys = Vec::from_iter(apart.iter().copied().map(key));

        let wanted: HashSet<_> = keys.iter().map(|(uid, generation, _)| (uid.as_str(), *generation)).collect();
        known.retain(|(uid, generation, _), _| wanted.contains(&(uid.as_str(), *generation)));
        for (definition, key) in apart.into_iter().zip(&keys) {
            if !known.contains_key(key) {
                known.insert(key.clone(), v2_addition(definition, encoding)?);
            }
        }

        let whole = self.v2_base(&contested, encoding)?;
        Ok(pieces::join(&Vec::from_iter([&whole].into_iter().chain(keys.iter().map(|key| &known[key])))))
    }

    /// The built-in kinds, and those of other servers, whose names give way to the `contested` definitions.
    fn v2_base(&self, contested: &[&StoredCrd], encoding: OpenApiEncoding) -> ApiResult<DocumentPieces> {
        let encoded = if self.foreign.is_empty() {
            gunzip(&GzippedDocument::built_in(apis::openapi::v2(), encoding).gzip)?
        } else {
            let mut all = unpacked(apis::openapi::v2().json)?;
            for definition in contested {
                for (part, added) in object_mut(&mut openapi::v2(shared()?, &[&spec(definition)])) {
                    object_mut(&mut all[part.as_str()]).append(object_mut(added));
                }
            }
            self.foreign.iter().for_each(|document| document.merge_into(&mut all));
            match encoding {
                OpenApiEncoding::Protobuf => gnostic::v2::encode(&all),
                OpenApiEncoding::Json => all.to_string().into_bytes(),
            }
        };
        match encoding {
            OpenApiEncoding::Protobuf => DocumentPieces::of_message(&encoded),
            OpenApiEncoding::Json => DocumentPieces::of_json(&encoded, V2_MAPS),
        }
    }

    async fn keep(
        &self,
        path: &str,
        encoding: OpenApiEncoding,
        memory: &MemoryGate,
        make: impl FnOnce(&mut V2Pieces) -> ApiResult<GzippedDocument>,
    ) -> ApiResult<GzippedDocument> {
        let key = (path.to_owned(), encoding);
        let made = || self.made.lock().get(&key).cloned();
        if let Some(document) = made() {
            return Ok(document);
        }

        let mut pieces = self.v2_pieces.lock().await;
        if let Some(document) = made() {
            return Ok(document);
        }

        memory.make_room(BUILD_MEMORY);
        let document = lanes::block_in_place(|| make(&mut pieces))?;
        self.made.lock().insert(key, document.clone());
        Ok(document)
    }
}

fn v2_addition(definition: &StoredCrd, encoding: OpenApiEncoding) -> ApiResult<DocumentPieces> {
    let document = openapi::v2(shared()?, &[&spec(definition)]);
    if encoding == OpenApiEncoding::Json {
        return DocumentPieces::of_entries(&document, V2_MAPS);
    }

    let mut message = Vec::new();
    gnostic::v2::extend(&mut message, &document);
    DocumentPieces::of_message(&message)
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

fn gunzip(gzip: &[u8]) -> ApiResult<Vec<u8>> {
    let mut plain = Vec::new();
    GzDecoder::new(gzip).read_to_end(&mut plain).map_err(ApiError::internal)?;
    Ok(plain)
}

fn unpacked(gzip: &[u8]) -> ApiResult<Value> {
    apimachinery::tree::parse(&gunzip(gzip)?).map_err(ApiError::internal)
}
