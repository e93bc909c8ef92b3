//! The formats of containerd's configuration. We write version 2, which every containerd reads, and bring drop-ins of the
//! versions 3 and 4 into it. containerd 2 moves the keys back when it starts.

use component_base::programs;
use toml::{Table, Value};

pub const CRI: &str = "io.containerd.grpc.v1.cri";
pub const CRI_IMAGES: &str = "io.containerd.cri.v1.images";
const CRI_RUNTIME: &str = "io.containerd.cri.v1.runtime";
/// Version 4 has these tables as plugins.
const SERVERS: [&str; 4] = ["grpc", "ttrpc", "debug", "metrics"];
/// The keys of `CRI_IMAGES` that version 2 has in `CRI`, and in its table `containerd`. containerd 2 prefers those.
const IMAGE_KEYS: [&str; 5] =
    ["registry", "image_decryption", "image_pull_progress_timeout", "image_pull_with_sync_fs", "stats_collect_period"];
const SNAPSHOT_KEYS: [&str; 3] = ["snapshotter", "disable_snapshot_annotations", "discard_unpacked_layers"];

/// Major and minor.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ContainerdVersion(pub u32, pub u32);

impl ContainerdVersion {
    /// The oldest if it does not tell.
    pub fn installed() -> Self {
        let output = programs::command("containerd").arg("--version").output().ok();
        output.and_then(|output| Self::parse(&String::from_utf8_lossy(&output.stdout))).unwrap_or_default()
    }

    fn parse(output: &str) -> Option<Self> {
        let mut numbers = output.split_whitespace().nth(2)?.trim_start_matches('v').split('.');
        Some(Self(numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
    }
}

/// `None` if the drop-in has an unknown version.
pub fn as_version_2(mut drop_in: Table) -> Option<Table> {
    match drop_in.remove("version").map_or(Some(2), |version| version.as_integer())? {
        2 if at(&drop_in, &["plugins", CRI_RUNTIME]).is_none() => return Some(drop_in),
        2..=4 => {}
        _ => return None,
    }

    relocate(&mut drop_in, &["plugins", CRI_RUNTIME], &["plugins", CRI]);
    relocate(&mut drop_in, &["plugins", CRI_IMAGES, "pinned_images", "sandbox"], &["plugins", CRI, "sandbox_image"]);
    for key in IMAGE_KEYS.into_iter().chain(["max_concurrent_downloads"]) {
        relocate(&mut drop_in, &["plugins", CRI_IMAGES, key], &["plugins", CRI, key]);
    }
    for key in SNAPSHOT_KEYS {
        relocate(&mut drop_in, &["plugins", CRI_IMAGES, key], &["plugins", CRI, "containerd", key]);
    }
    for server in SERVERS {
        relocate(&mut drop_in, &["plugins", &format!("io.containerd.server.v1.{server}")], &[server]);
    }
    Some(drop_in)
}

/// Uses the keys that this containerd knows. Its version 2.4 has removed `bin_dir` and `enable_cdi`.
pub fn adapt(config: &mut Table, version: ContainerdVersion) {
    let (one, several) = (["plugins", CRI, "cni", "bin_dir"], ["plugins", CRI, "cni", "bin_dirs"]);
    let listed = take(config, &several);
    if version >= ContainerdVersion(2, 1) {
        let single = take(config, &one);
        put(config, &several, listed.unwrap_or_else(|| Value::Array(Vec::from_iter(single))));
    } else if let Some(first) = listed.as_ref().and_then(|listed| listed.get(0)) {
        put(config, &one, first.clone());
    }

    let cdi = ["plugins", CRI, "enable_cdi"];
    if version >= ContainerdVersion(2, 0) && at(config, &cdi) == Some(&Value::Boolean(true)) {
        take(config, &cdi);
    }
}

pub fn at<'a>(table: &'a Table, path: &[&str]) -> Option<&'a Value> {
    let (first, rest) = path.split_first()?;
    rest.iter().try_fold(table.get(*first)?, |value, key| value.get(key))
}

pub fn merge(table: &mut Table, changes: Table) {
    for (key, change) in changes {
        match (table.get_mut(&key), change) {
            (Some(Value::Table(inner)), Value::Table(changes)) => merge(inner, changes),
            (_, value) => drop(table.insert(key, value)),
        }
    }
}

/// Merges the value into what is at the path.
pub fn put(table: &mut Table, path: &[&str], value: Value) {
    let nested = path.iter().rfold(value, |value, key| Table::from_iter([((*key).to_owned(), value)]).into());
    if let Value::Table(changes) = nested {
        merge(table, changes);
    }
}

fn take(table: &mut Table, path: &[&str]) -> Option<Value> {
    let (last, parents) = path.split_last()?;
    parents.iter().try_fold(table, |table, key| table.get_mut(*key)?.as_table_mut())?.remove(*last)
}

fn relocate(table: &mut Table, from: &[&str], to: &[&str]) {
    if let Some(value) = take(table, from) {
        put(table, to, value);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_is_read_from_the_builds_of_debian_and_of_upstream() {
        let debian = "containerd github.com/containerd/containerd 1.6.20~ds1 1.6.20~ds1-1";
        let upstream = "containerd github.com/containerd/containerd/v2 v2.4.0 abc";
        let expected = [Some(ContainerdVersion(1, 6)), Some(ContainerdVersion(2, 4)), None];
        assert_eq!([debian, upstream, ""].map(ContainerdVersion::parse), expected);
    }

    #[test]
    fn a_drop_in_of_version_4_gets_the_keys_of_version_2() {
        let present = format!(
            "version = 4
            [plugins.'{CRI_RUNTIME}'.containerd.runtimes.kata]
            runtime_type = 'kata'
            [plugins.'{CRI_IMAGES}']
            snapshotter = 'zfs'
            pinned_images.sandbox = 'pause'
            use_local_image_pull = false
            [plugins.'io.containerd.server.v1.metrics']
            address = ':1338'"
        );
        let expected = format!(
            "metrics.address = ':1338'
            [plugins.'{CRI}']
            sandbox_image = 'pause'
            containerd = {{ snapshotter = 'zfs', runtimes.kata.runtime_type = 'kata' }}
            [plugins.'{CRI_IMAGES}']
            pinned_images = {{}}
            use_local_image_pull = false"
        );
        assert_eq!(as_version_2(present.parse().unwrap()), Some(expected.parse().unwrap()));
        assert_eq!(as_version_2("version = 5".parse().unwrap()), None);
    }

    #[test]
    fn each_version_gets_the_keys_that_it_knows() {
        let table = |keys: &str| format!("[plugins.'{CRI}']\n{keys}").parse::<Table>().unwrap();
        let ours = "enable_cdi = true\ncni.bin_dir = '/a'";
        for (version, given, expected) in [
            (ContainerdVersion(1, 7), ours, ours),
            (ContainerdVersion(2, 0), "cni = {bin_dir = '/a', bin_dirs = ['/b']}", "cni.bin_dir = '/b'"),
            (ContainerdVersion(2, 4), ours, "cni.bin_dirs = ['/a']"),
            (ContainerdVersion(2, 1), "cni = {bin_dir = '/a', bin_dirs = ['/b']}", "cni.bin_dirs = ['/b']"),
        ] {
            let mut config = table(given);
            adapt(&mut config, version);
            assert_eq!(config, table(expected), "{version:?}");
        }
    }
}
