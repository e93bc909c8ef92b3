//! Archives of `docker save`: `manifest.json`, a config, and the layers as plain files. They contain no OCI manifest,
//! so one is generated.

use std::collections::BTreeMap;

use apimachinery::image::full_name;
use apimachinery::json;
use cri::bytes_source::BlobSource;
use cri::containerd::Descriptor;
use serde::Deserialize;
use serde_json::json;

use super::archive::{Archive, ArchiveContents};
use super::{Error, ImageBlob, oci};
use crate::pause::digest;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct DockerManifestEntry {
    config: String,
    #[serde(default)]
    repo_tags: Option<Vec<String>>,
    layers: Vec<String>,
}

pub fn read(archive: &Archive) -> Result<ArchiveContents, Error> {
    let entries: Vec<DockerManifestEntry> =
        json::from_slice(&archive.document("manifest.json")?).map_err(|e| Error::Format(e.to_string()))?;
    let mut contents = ArchiveContents::default();
    for entry in entries {
        read_one(archive, &entry, &mut contents)?;
    }
    Ok(contents)
}

fn read_one(archive: &Archive, entry: &DockerManifestEntry, contents: &mut ArchiveContents) -> Result<(), Error> {
    let leaf = |digest: &str, source| ImageBlob { digest: digest.to_owned(), source, references: BTreeMap::new() };
    let config = archive.document(&entry.config)?;
    let config_digest = digest(&config);
    let config_size = config.len();
    contents.parts.push(leaf(&config_digest, BlobSource::memory(config)));
    let mut layers = Vec::new();
    let mut digests = Vec::new();
    for path in &entry.layers {
        let (digest, gzip) = archive.hash(path)?;
        let suffix = if gzip { "+gzip" } else { "" };
        let media_type = format!("application/vnd.oci.image.layer.v1.tar{suffix}");
        layers.push(json!({"mediaType": media_type, "digest": digest, "size": archive.size(path)?}));
        contents.parts.push(leaf(&digest, archive.source(path)?));
        digests.push(digest);
    }
    let media_type = "application/vnd.oci.image.manifest.v1+json";
    let manifest = json!({
        "schemaVersion": 2,
        "mediaType": media_type,
        "config": {"mediaType": "application/vnd.oci.image.config.v1+json", "digest": config_digest, "size": config_size},
        "layers": layers,
    })
    .to_string()
    .into_bytes();
    let target = Descriptor {
        media_type: media_type.to_owned(),
        digest: digest(&manifest),
        size: i64::try_from(manifest.len()).unwrap_or(0),
    };
    contents.parts.push(ImageBlob {
        digest: target.digest.clone(),
        source: BlobSource::memory(manifest),
        references: oci::manifest_references(&config_digest, &digests),
    });
    if entry.repo_tags.as_ref().is_none_or(Vec::is_empty) {
        contents.unnamed.push(config_digest);
    }
    let tags = entry.repo_tags.iter().flatten();
    contents.names.extend(tags.map(|tag| (full_name(tag), target.clone())));
    Ok(())
}
