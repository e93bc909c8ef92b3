//! Compresses the documents in `api/openapi-spec` with gzip, the form in which they are served.

#[path = "../src/openapi/gnostic/mod.rs"]
mod gnostic;
mod openapi;

use std::path::PathBuf;

type Failure = Box<dyn std::error::Error>;

fn main() -> Result<(), Failure> {
    let root = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("../../..");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    println!("cargo::rerun-if-changed=build");
    println!("cargo::rerun-if-changed=src/openapi/gnostic");
    let specs = root.join("api/openapi-spec");
    println!("cargo::rerun-if-changed={}", specs.display());
    std::fs::write(out.join("openapi_table.rs"), openapi::table(&specs, &out)?)?;
    Ok(())
}
