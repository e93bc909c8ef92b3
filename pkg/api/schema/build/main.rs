//! Compiles `api/schema/types.tsv` into static tables, so that at run time no text is parsed and nothing needs
//! relocation.
//!
//! The facts in that file come from upstream's Go types, which `hack/openapi/update` reads:
//! numbers in protobuf, omitted values, and fields that are always written. Lists maintained by hand had 200 errors
//! that no round trip reveals.

mod table;

use std::path::PathBuf;

type Failure = Box<dyn std::error::Error>;

fn main() -> Result<(), Failure> {
    let facts = PathBuf::from(std::env::var("CARGO_MANIFEST_DIR")?).join("../../../api/schema/types.tsv");
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    println!("cargo::rerun-if-changed={}", facts.display());
    println!("cargo::rerun-if-changed=build");
    std::fs::write(out.join("schema_table.rs"), table::table(&facts)?)?;
    Ok(())
}
