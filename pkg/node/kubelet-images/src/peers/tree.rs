//! Finds the blobs of an image for this machine, and verifies the manifests on the way.

use std::collections::BTreeMap;
use std::io;

use apimachinery::json;
use cri::bytes_source::Chunks;
use cri::containerd::{Descriptor, MANIFEST_REFERENCE};
use futures::TryStreamExt as _;
use serde_json::Value;

use crate::import::Error;
use crate::import::oci::{descriptor, list, manifest_references};

/// The limit of registries for a manifest.
const DOCUMENT_BYTES_MAX: usize = 4 << 20;
/// An index has a few manifests for one architecture.
const VARIANTS_MAX: usize = 8;

pub struct Blob {
    pub descriptor: Descriptor,
    /// The bytes of an index or a manifest.
    pub document: Option<Vec<u8>>,
    pub references: BTreeMap<String, String>,
}

pub async fn document(mut chunks: Chunks) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    while let Some(chunk) = chunks.try_next().await? {
        if bytes.len() + chunk.len() > DOCUMENT_BYTES_MAX {
            return Err(io::Error::other("a manifest is too large"));
        }
        bytes.extend_from_slice(&chunk);
    }
    Ok(bytes)
}

/// The blobs below `target`, leaves first. `open` reads a blob, if the source has it.
pub async fn blobs<F>(target: Descriptor, open: impl Fn(String) -> F) -> Result<Vec<Blob>, Error>
where
    F: Future<Output = Result<Option<Chunks>, Error>>,
{
    let missing = || Error::Peer(format!("it has no manifest for {}", component_base::version::architecture()));
    let (bytes, top) = read(open(target.digest.clone()).await?, &target).await?.ok_or_else(missing)?;
    if top.get("config").is_some() {
        return of_manifest(target, bytes, &top);
    }
    let mut all = Vec::new();
    let mut references = BTreeMap::new();
    let is_for_here = |(_, entry): &(usize, &Value)| {
        let platform = &entry["platform"];
        platform.is_null()
            || platform["os"] == "linux" && platform["architecture"] == component_base::version::architecture()
    };
    let variants: Vec<(usize, &Value)> =
        list(&top, "manifests").enumerate().filter(is_for_here).take(VARIANTS_MAX).collect();
    for (at, entry) in variants {
        let child = descriptor(entry)?;
        if let Some((bytes, manifest)) = read(open(child.digest.clone()).await?, &child).await? {
            references.insert(format!("{MANIFEST_REFERENCE}{at}"), child.digest.clone());
            all.extend(of_manifest(child, bytes, &manifest)?);
        }
    }
    if all.is_empty() {
        return Err(missing());
    }
    all.push(Blob { descriptor: target, document: Some(bytes), references });
    Ok(all)
}

async fn read(chunks: Option<Chunks>, wanted: &Descriptor) -> Result<Option<(Vec<u8>, Value)>, Error> {
    let Some(chunks) = chunks else { return Ok(None) };
    let bytes = document(chunks).await.map_err(|error| Error::Peer(error.to_string()))?;
    if crate::pause::digest(&bytes) != wanted.digest {
        return Err(Error::Peer(format!("the manifest {} does not match its digest", wanted.digest)));
    }
    let parsed = json::from_slice(&bytes).map_err(|error| Error::Peer(format!("{}: {error}", wanted.digest)))?;
    Ok(Some((bytes, parsed)))
}

fn of_manifest(own: Descriptor, bytes: Vec<u8>, manifest: &Value) -> Result<Vec<Blob>, Error> {
    let config = descriptor(&manifest["config"])?;
    let layers: Vec<Descriptor> = list(manifest, "layers").map(descriptor).collect::<Result<_, _>>()?;
    let digests: Vec<String> = layers.iter().map(|layer| layer.digest.clone()).collect();
    let own =
        Blob { descriptor: own, document: Some(bytes), references: manifest_references(&config.digest, &digests) };
    let leaf = |descriptor| Blob { descriptor, document: None, references: BTreeMap::new() };
    Ok(layers.into_iter().chain([config]).map(leaf).chain([own]).collect())
}

#[cfg(test)]
mod tests {
    use cri::bytes_source::BlobSource;
    use serde_json::json;

    use super::*;
    use crate::pause::digest;

    #[tokio::test]
    async fn only_this_architecture_counts_and_a_changed_manifest_is_refused() {
        let manifest = json!({"config": {"digest": "sha256:c"}, "layers": [{"digest": "sha256:l"}]}).to_string();
        let entry = |digest: &str, architecture| json!({"digest": digest, "platform": {"os": "linux", "architecture": architecture}});
        let own = entry(&digest(manifest.as_bytes()), component_base::version::architecture());
        let index = json!({"manifests": [entry("sha256:other", "s390x"), own]}).to_string();
        let target = Descriptor { media_type: String::new(), digest: digest(index.as_bytes()), size: 0 };
        let walk = |served: String| {
            let index = index.clone();
            let top = target.digest.clone();
            blobs(target.clone(), move |wanted| {
                let text = if wanted == top { &index } else { &served };
                std::future::ready(Ok(Some(BlobSource::memory(text.clone().into_bytes()).chunks)))
            })
        };
        let found: Vec<String> =
            walk(manifest.clone()).await.expect("whole").into_iter().map(|blob| blob.descriptor.digest).collect();
        assert_eq!(found, ["sha256:l", "sha256:c", &digest(manifest.as_bytes()), &target.digest]);
        let refused = walk(manifest.replace("sha256:l", "sha256:x")).await.err().expect("refused").to_string();
        assert!(refused.contains("does not match its digest"), "{refused}");
    }
}
