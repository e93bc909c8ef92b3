//! The two directories of a node, and the checks that come before anything in them is stopped or removed.

use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use component_base::mountinfo;
use config::effective::{EffectiveSettings, agreed};
use config::invocation::ServiceInvocation;
use config::{files, unit};

use crate::entries;

const SHARED: [&str; 13] = [
    "/",
    "/dev",
    "/dev/shm",
    "/etc",
    "/home",
    "/root",
    "/run",
    "/tmp",
    "/usr",
    "/usr/local",
    "/var",
    "/var/lib",
    "/var/tmp",
];

/// As the settings spell them, because the command lines of containerd and its shims do too.
pub struct NodeDirectories {
    pub data: PathBuf,
    pub run: PathBuf,
}

impl NodeDirectories {
    /// From the variables, or else from the settings of this machine's service.
    pub fn find() -> anyhow::Result<Self> {
        let find = |variable, key| match std::env::var_os(variable).filter(|value| !value.is_empty()) {
            Some(value) => Ok(std::path::absolute(value)?),
            None => setting(key).context(
                "cannot tell Coracle's directories, so nothing is stopped or removed; repair the cause, or set \
                 CORACLE_DATA_DIR and CORACLE_RUN_DIR",
            ),
        };
        let found = Self { data: find("CORACLE_DATA_DIR", "data-dir")?, run: find("CORACLE_RUN_DIR", "run-dir")? };

        for directory in [&found.data, &found.run] {
            refuse_shared(directory)?;
        }
        Ok(found)
    }

    /// The UIDs of this node's pods.
    pub(crate) fn pods(&self) -> anyhow::Result<Vec<String>> {
        let kubelet = self.data.join("agent/kubelet");
        let all = [entries(&kubelet.join("pods"))?, entries(&kubelet.join("checkpoints"))?].concat();
        Ok(all.iter().filter_map(|path| path.file_stem()?.to_str()).map(str::to_owned).collect())
    }
}

fn setting(key: &str) -> anyhow::Result<PathBuf> {
    let invocations = unit::invocations(&files::local, ServiceInvocation::running)?;
    let evaluate = |invocation: &ServiceInvocation| {
        EffectiveSettings::of(invocation, &files::local).context(invocation.source.clone())
    };
    let candidates = invocations.iter().map(evaluate).collect::<Result<Vec<_>, _>>()?;

    let value = agreed(&candidates, key)?.and_then(<[_]>::first).filter(|value| !value.is_empty());
    Ok(invocations[0].directory.join(value.with_context(|| format!("{key} has no value"))?))
}

fn refuse_shared(directory: &Path) -> anyhow::Result<()> {
    let real = resolved(directory)?;
    ensure!(
        !SHARED.iter().any(|shared| resolved(shared.as_ref()).is_ok_and(|shared| shared == real)),
        "{} also has the files of other programs, so nothing is stopped or removed",
        directory.display()
    );
    Ok(())
}

/// The absolute path without links. Its last parts may be missing.
pub fn resolved(path: &Path) -> anyhow::Result<PathBuf> {
    match (path.canonicalize(), path.parent().zip(path.file_name())) {
        (Err(error), Some((parent, name))) if error.kind() == std::io::ErrorKind::NotFound => {
            Ok(resolved(parent)?.join(name))
        }
        (real, _) => real.with_context(|| format!("cannot tell where {} leads", path.display())),
    }
}

/// The mount points inside a resolved directory, which may be one itself.
pub fn mounts_inside(directory: &Path) -> anyhow::Result<Vec<PathBuf>> {
    let table = mountinfo::read().context("cannot read the table of mounts")?;
    let points = mountinfo::mounts(&table).map(|mount| mount.at);
    Ok(points.filter(|at| at.starts_with(directory) && at != directory).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_of_the_system_is_refused_in_every_spelling() {
        let own = tempfile::tempdir().unwrap();
        std::os::unix::fs::symlink("/var/lib", own.path().join("link")).unwrap();

        for path in ["/".into(), "/run/".into(), "/etc/../var".into(), own.path().join("link"), own.path().join("a/..")]
        {
            assert!(refuse_shared(&path).is_err(), "{path:?}");
        }
        refuse_shared(&own.path().join("link/coracle/missing")).unwrap();
    }
}
