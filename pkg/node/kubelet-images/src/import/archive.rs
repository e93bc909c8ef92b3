//! Reads image archives: detects their layout and indexes the position of each file.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read as _, Seek as _, SeekFrom};
use std::path::{Component, Path};

use cri::bytes_source::BlobSource;
use cri::containerd::Descriptor;

use super::compression::open_plain;
use super::{Error, ImageBlob, docker, io_error, oci};

/// Indexes, manifests and configs are small; larger files are something else.
const DOCUMENT_BYTES_MAX: u64 = 8 << 20;

/// The blobs and names to write.
#[derive(Default)]
pub struct ArchiveContents {
    pub parts: Vec<ImageBlob>,
    pub names: Vec<(String, Descriptor)>,
    /// The digests of the images without a name.
    pub unnamed: Vec<String>,
}

/// An archive with random access to its entries.
pub struct Archive {
    file: File,
    entries: BTreeMap<String, (u64, u64)>,
}

/// Reads an OCI layout or a `docker save` archive, compressed or not.
pub fn read(path: &Path, scratch_dir: &Path) -> Result<ArchiveContents, Error> {
    let archive = Archive::index(open_plain(path, scratch_dir).map_err(io_error("opening the archive"))?)?;
    let contents = if archive.has("index.json") {
        oci::read(&archive)?
    } else if archive.has("manifest.json") {
        docker::read(&archive)?
    } else {
        return Err(Error::Format("it contains neither index.json nor manifest.json".to_owned()));
    };
    if contents.names.is_empty() {
        return Err(Error::Unnamed);
    }
    for digest in &contents.unnamed {
        tracing::warn!(path = %path.display(), digest, "skipping an image without a name; save it by its name and tag");
    }
    Ok(contents)
}

impl Archive {
    fn index(file: File) -> Result<Self, Error> {
        let reader = file.try_clone().map_err(io_error("opening the archive"))?;
        let mut entries = BTreeMap::new();
        let mut links: Vec<(String, String)> = Vec::new();
        let mut archive = tar::Archive::new(reader);
        for entry in archive.entries().map_err(io_error("reading the archive"))? {
            let entry = entry.map_err(io_error("reading the archive"))?;
            let name = clean(&entry.path().map_err(io_error("reading a name"))?);
            let kind = entry.header().entry_type();
            if kind.is_file() {
                entries.insert(name, (entry.raw_file_position(), entry.size()));
            } else if let Ok(Some(target)) = entry.link_name() {
                // `docker save` stores a layer shared by two images as a link.
                let base =
                    if kind.is_symlink() { Path::new(&name).parent().unwrap_or(Path::new("")) } else { Path::new("") };
                links.push((name.clone(), clean(&base.join(target))));
            }
        }
        for (name, target) in links {
            if let Some(place) = entries.get(&target).copied() {
                entries.insert(name, place);
            }
        }
        Ok(Self { file, entries })
    }

    pub fn has(&self, name: &str) -> bool {
        self.entries.contains_key(name)
    }

    fn place(&self, name: &str) -> Result<(u64, u64), Error> {
        self.entries.get(name).copied().ok_or_else(|| Error::Format(format!("{name} is missing")))
    }

    pub fn size(&self, name: &str) -> Result<u64, Error> {
        self.place(name).map(|(_, size)| size)
    }

    /// The contents of a small file.
    pub fn document(&self, name: &str) -> Result<Vec<u8>, Error> {
        let (offset, size) = self.place(name)?;
        if size > DOCUMENT_BYTES_MAX {
            return Err(Error::Format(format!("{name} is too large")));
        }
        let mut data = Vec::new();
        self.reader(offset)?.take(size).read_to_end(&mut data).map_err(io_error("reading the archive"))?;
        Ok(data)
    }

    fn reader(&self, offset: u64) -> Result<File, Error> {
        let mut file = self.file.try_clone().map_err(io_error("opening the archive"))?;
        file.seek(SeekFrom::Start(offset)).map_err(io_error("reading the archive"))?;
        Ok(file)
    }

    pub fn source(&self, name: &str) -> Result<BlobSource, Error> {
        let (offset, size) = self.place(name)?;
        let file = self.file.try_clone().map_err(io_error("opening the archive"))?;
        Ok(BlobSource::file(file, offset, size))
    }

    /// The digest of a file, and whether it is compressed with gzip.
    pub fn hash(&self, name: &str) -> Result<(String, bool), Error> {
        use sha2::{Digest as _, Sha256};
        let (offset, size) = self.place(name)?;
        let mut reader = self.reader(offset)?.take(size);
        let mut hash = Sha256::new();
        let mut buffer = vec![0u8; 1 << 16];
        let mut first = None;
        loop {
            let count = reader.read(&mut buffer).map_err(io_error("reading the archive"))?;
            let Some(chunk) = buffer.get(..count).filter(|c| !c.is_empty()) else { break };
            first.get_or_insert_with(|| chunk.starts_with(&[0x1f, 0x8b]));
            hash.update(chunk);
        }
        let hex = hex::encode(hash.finalize());
        Ok((format!("sha256:{hex}"), first.unwrap_or(false)))
    }
}

/// The path without components like `./`.
fn clean(path: &Path) -> String {
    let mut parts: Vec<String> = Vec::new();
    for component in path.components() {
        match component {
            Component::Normal(part) => parts.push(part.to_string_lossy().into_owned()),
            Component::ParentDir => drop(parts.pop()),
            _ => {}
        }
    }
    parts.join("/")
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use serde_json::json;

    use super::*;
    use crate::pause;

    /// An OCI layout with the pause image under `name`.
    fn layout(name: &str) -> Vec<u8> {
        let image = pause::image().expect("an image");
        let index = json!({"schemaVersion": 2, "manifests": [{"mediaType": image.manifest.media_type,
            "digest": image.manifest.digest, "size": image.manifest.data.len(),
            "annotations": {"org.opencontainers.image.ref.name": name}}]});
        let blobs = [image.layer, image.config, image.manifest]
            .map(|blob| (format!("blobs/{}", blob.digest.replace(':', "/")), blob.data));
        pack(blobs.into_iter().chain([("./index.json".to_owned(), index.to_string().into_bytes())]))
    }

    fn pack(files: impl IntoIterator<Item = (impl AsRef<Path>, impl AsRef<[u8]>)>) -> Vec<u8> {
        let mut archive = tar::Builder::new(Vec::new());
        for (path, data) in files {
            let mut header = tar::Header::new_ustar();
            header.set_size(data.as_ref().len() as u64);
            header.set_mode(0o644);
            archive.append_data(&mut header, path, data.as_ref()).expect("appended");
        }
        archive.into_inner().expect("an archive")
    }

    #[test]
    fn plain_and_compressed_layouts_are_read_leaves_first() {
        let directory = tempfile::tempdir().expect("a directory");
        let plain = layout("example.com/pause:1");
        let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
        gzip.write_all(&plain).expect("packed");
        let zstd = zstd::encode_all(plain.as_slice(), 1).expect("packed");
        for (name, data) in [("a.tar", plain), ("a.tar.gz", gzip.finish().expect("packed")), ("a.tar.zst", zstd)] {
            let path = directory.path().join(name);
            std::fs::write(&path, data).expect("written");
            let contents = read(&path, directory.path()).expect(name);
            assert_eq!(contents.names.first().map(|(n, _)| n.as_str()), Some("example.com/pause:1"), "{name}");
            let image = pause::image().expect("an image");
            let order: Vec<&str> = contents.parts.iter().map(|p| p.digest.as_str()).collect();
            assert_eq!(order, [&image.config.digest, &image.layer.digest, &image.manifest.digest], "{name}");
            assert_eq!(contents.parts[2].references.len(), 2, "{name}");
        }
    }

    #[test]
    fn what_is_no_image_is_refused() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("x.tar");
        let untagged = pack([("manifest.json", r#"[{"Config": "c", "RepoTags": null, "Layers": []}]"#), ("c", "{}")]);
        for (data, says) in [
            (untagged, "by its name"),
            (layout("tag-only"), "names no image"),
            (vec![0; 1024], "neither"),
            (b"junk".to_vec(), "archive"),
        ] {
            std::fs::write(&path, data).expect("written");
            let error = read(&path, directory.path()).err().expect("refused").to_string();
            assert!(error.contains(says), "{error}");
        }
    }
}
