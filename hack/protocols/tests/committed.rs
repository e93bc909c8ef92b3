//! The committed code is what the protocols in `api/` say.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::DirEntry;
use std::path::Path;

use anyhow::Context as _;

fn files(directory: &Path) -> anyhow::Result<BTreeMap<OsString, String>> {
    let entries = std::fs::read_dir(directory).with_context(|| directory.display().to_string())?;
    let read = |entry: DirEntry| Ok((entry.file_name(), std::fs::read_to_string(entry.path())?));
    entries.map(|entry| read(entry?)).collect()
}

#[test]
fn committed_code_follows_from_the_protocols() {
    let repository = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
    for protocols in protocols::ALL {
        let output = tempfile::tempdir().unwrap();
        protocols.generate(&repository, output.path()).unwrap();
        let same = files(output.path()).unwrap() == files(&protocols.committed(&repository)).unwrap();
        assert!(same, "pkg/{}: run `cargo run -p protocols`", protocols.package);
    }
}
