//! The compressed OpenAPI documents.

use std::fmt::Write as _;
use std::hash::Hasher as _;
use std::io::Write as _;
use std::path::Path;

use crate::{Failure, gnostic};

/// Compresses every document and returns a table with path below `/openapi/v3`, hash and compressed bytes.
pub fn table(specs: &Path, out: &Path) -> Result<String, Failure> {
    let mut files: Vec<(String, String)> = Vec::new();
    for entry in std::fs::read_dir(specs.join("v3"))? {
        let name = entry?.file_name().into_string().map_err(|n| format!("{n:?} is no text"))?;
        if let Some(path) = name.strip_suffix("_openapi.json") {
            files.push((path.replace("__", "/"), name.clone()));
        }
    }
    files.sort();
    let mut rows = String::new();
    for (path, name) in &files {
        let json = read(&specs.join("v3").join(name))?;
        writeln!(rows, "    {},", row(path, &json, &gnostic::v3::encode(&serde_json::from_slice(&json)?), out)?)?;
    }
    let swagger = read(&specs.join("swagger.json"))?;
    let v2 = row("v2", &swagger, &gnostic::v2::encode(&serde_json::from_slice(&swagger)?), out)?;
    Ok(format!("static V3: [OpenApiDocument; {}] = [\n{rows}];\nstatic V2: OpenApiDocument = {v2};\n", files.len()))
}

/// A document without indentation.
fn read(file: &Path) -> Result<Vec<u8>, Failure> {
    Ok(without_blanks(&std::fs::read(file).map_err(|e| format!("{}: {e}", file.display()))?))
}

/// Writes both compressed forms of a document, and returns its row of the table.
fn row(path: &str, json: &[u8], protobuf: &[u8], out: &Path) -> Result<String, Failure> {
    // The hash only distinguishes documents, so it need not be secure.
    let mut hasher = fnv::FnvHasher::default();
    hasher.write(json);
    let hash = hasher.finish();
    let json = pack(json, path, "json", out)?;
    let protobuf = pack(protobuf, path, "pb", out)?;
    Ok(format!(
        "OpenApiDocument {{ path: {path:?}, hash: \"{hash:016X}\", json: include_bytes!({json:?}), \
         protobuf: include_bytes!({protobuf:?}) }}"
    ))
}

/// Writes a compressed document and returns the file's name.
fn pack(document: &[u8], path: &str, form: &str, out: &Path) -> Result<String, Failure> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::new(9));
    encoder.write_all(document)?;
    let target = out.join(format!("openapi_{}.{form}.gz", path.replace('/', "_")));
    std::fs::write(&target, encoder.finish()?)?;
    Ok(target.display().to_string())
}

/// Removes the indentation of JSON.
fn without_blanks(text: &[u8]) -> Vec<u8> {
    let mut out = Vec::with_capacity(text.len());
    let mut in_string = false;
    let mut escaped = false;
    for byte in text {
        if in_string {
            out.push(*byte);
            match byte {
                _ if escaped => escaped = false,
                b'\\' => escaped = true,
                b'"' => in_string = false,
                _ => {}
            }
        } else if !byte.is_ascii_whitespace() {
            in_string = *byte == b'"';
            out.push(*byte);
        }
    }
    out
}
