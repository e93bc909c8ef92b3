//! The data in this machine's data directory that no installation brings back. It needs no running server.

use std::fs;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use config::store::StoreOutputFormat;
use serde_json::json;
use volume_api::inventory::DataRole;
use volume_api::location::{COPIES, SET_ASIDE, STAMPS};
use volume_copy::holdings;
use volume_plan::survey::path_of;

use crate::output::printable;

/// What Coracle itself writes directly into the data directory. Any other file there is somebody's data.
const OWN_FILES: [&str; 8] = [
    "agent.log",
    "server.log",
    "rejoin.json",
    "server-addresses",
    "started-with.json",
    "address-flags.json",
    backup::replaced::LAST_IDS,
    migrations::VERSION_FILE,
];

/// A description, and the place.
type LocalItem = (String, PathBuf);

pub fn print(data_dir: &Path, output: StoreOutputFormat) -> anyhow::Result<()> {
    let items = all(&std::path::absolute(data_dir)?).with_context(|| data_dir.display().to_string())?;
    match output {
        StoreOutputFormat::Table => print_items(&items),
        StoreOutputFormat::Json => {
            let entries = items
                .into_iter()
                .map(|(what, path)| json!({ "description": what, "path": path.display().to_string() }));
            println!("{:#}", entries.collect::<serde_json::Value>());
        }
    }
    Ok(())
}

pub fn print_items(items: &[LocalItem]) {
    for (what, path) in items {
        println!("  {}", printable(&format!("{what}: {}", path.display())));
    }
}

fn entries(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = match fs::read_dir(directory) {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) => Vec::new(),
        listed => listed?.map(|entry| Ok(entry?.path())).collect::<io::Result<_>>()?,
    };
    paths.sort();
    Ok(paths)
}

fn is_vacant(path: &Path) -> io::Result<bool> {
    Ok(!path.is_file() && entries(path)?.is_empty())
}

pub fn all(data_dir: &Path) -> io::Result<Vec<LocalItem>> {
    let mut items = volumes(data_dir)?;
    let server = data_dir.join("server");
    if membership::ServerDirectory::of(data_dir).has_joined() {
        items.push(("the cluster's objects and keys (other servers, if any, have them too)".into(), server.clone()));
    }
    items.extend(backup::mounted::user_files(&server)?.into_iter().map(|path| ("your own files".into(), path)));

    for path in entries(data_dir)? {
        let name = path.file_name().unwrap_or_default().to_string_lossy();
        let what = match &*name {
            "agent" | "server" | "settings-files" | "storage" | "lost+found" => continue,
            _ if OWN_FILES.contains(&&*name) || is_vacant(&path)? => continue,
            "snapshots" => "snapshots and local backups",
            _ if name.contains("-old-") => "the data from before a reset, restore or join",
            _ => "other files",
        };
        items.push((what.to_owned(), path));
    }
    Ok(items)
}

/// The local volumes at their default place.
pub fn volumes(data_dir: &Path) -> io::Result<Vec<LocalItem>> {
    let root = data_dir.join("storage");
    let mut items = Vec::new();
    for held in holdings::list(&root, &[], true)?.into_iter().map(|found| found.held).filter(|held| !held.is_empty) {
        let claim = held.stamp.as_ref().map(|stamp| format!("{}/{}", stamp.claim.namespace, stamp.claim.name));
        let what = match held.role {
            DataRole::Live => "the volume",
            DataRole::Copy { .. } => "a standby copy",
            DataRole::SetAside { .. } => "earlier data",
        };
        items.push((format!("{what} of {}", claim.as_deref().unwrap_or("a PVC")), path_of(&held)));
    }

    // A volume may have no stamp, and its class may have given it any name.
    for path in entries(&root)? {
        let is_known = [COPIES, SET_ASIDE, STAMPS].iter().any(|own| path.ends_with(own))
            || items.iter().any(|(_, known)| *known == path);
        if !is_known && !is_vacant(&path)? {
            items.push(("a directory of volumes".to_owned(), path));
        }
    }
    Ok(items)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn everything_but_the_nodes_own_state_is_named() {
        let root = tempfile::tempdir().unwrap();
        let put = |directory: &str| {
            fs::create_dir_all(root.path().join(directory)).unwrap();
            fs::write(root.path().join(directory).join("file"), "").unwrap();
        };
        put("agent/kubelet");
        fs::create_dir_all(root.path().join("storage/pvc-2_shop_empty")).unwrap();
        fs::write(root.path().join("rejoin.json"), "").unwrap();
        assert_eq!(all(root.path()).unwrap(), []);

        for file in ["dump.sql", "storage/dump.sql"].map(|file| root.path().join(file)) {
            fs::write(&file, "").unwrap();
            assert_eq!(all(root.path()).unwrap()[0].1, file);
            fs::remove_file(file).unwrap();
        }

        let places = ["storage/pvc-1_shop_db", "storage/shop", "server/manifests", "server-old-1", "snapshots"];
        for place in places {
            put(place);
        }
        let named: Vec<_> = all(root.path()).unwrap().into_iter().map(|(_, path)| path).collect();
        assert_eq!(named, places.map(|place| root.path().join(place)));
    }
}
