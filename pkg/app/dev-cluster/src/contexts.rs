//! Keeps a cluster's context in the caller's kubeconfigs. Each start uses the file that kubectl would use at that moment.

use std::path::Path;

use anyhow::ensure;

use crate::kubeconfig;
use crate::record::{CONTEXT_PREFIX, DevCluster};

/// Fails if the context cannot be written, or would replace entries of another cluster.
pub(crate) fn check(file: &Path, name: &str, cluster: Option<&DevCluster>) -> anyhow::Result<()> {
    let context = format!("{CONTEXT_PREFIX}{name}");
    let config = kubeconfig::read(file)?;
    let is_own = |cluster: &DevCluster| {
        let is_copy = |own| kubeconfig::authority(&own, &context) == kubeconfig::authority(&config, &context);
        cluster.kubeconfig == file
            || cluster.other_kubeconfigs.contains_key(file)
            || kubeconfig::read(&cluster.own_kubeconfig()).is_ok_and(is_copy)
    };
    ensure!(
        !kubeconfig::uses_name(&config, &context) || cluster.is_some_and(is_own),
        "{} already has a cluster, a context or a user {context}; give the cluster another name, or set KUBECONFIG",
        file.display()
    );
    kubeconfig::check_writable(file)
}

pub(crate) fn make_current(cluster: &mut DevCluster, file: &Path) -> anyhow::Result<()> {
    let name = cluster.context();
    if cluster.kubeconfig != file {
        let earlier = cluster.other_kubeconfigs.remove(file).unwrap_or_default();
        let last_file = std::mem::replace(&mut cluster.kubeconfig, file.to_owned());
        cluster.other_kubeconfigs.insert(last_file, std::mem::replace(&mut cluster.earlier_contexts, earlier));
        cluster.save()?;
    }
    if let Some(current) = kubeconfig::current_context(&kubeconfig::read(file)?).filter(|current| *current != name) {
        // That cluster may be removed before this one.
        let other = DevCluster::all()?.into_iter().find(|other| other.context() == current);
        let earlier = other
            .into_iter()
            .flat_map(|mut other| other.other_kubeconfigs.remove(file).unwrap_or(other.earlier_contexts));
        cluster.earlier_contexts =
            std::iter::once(current.to_owned()).chain(earlier.filter(|it| *it != name)).collect();
        cluster.save()?;
    }

    if kubeconfig::is_public(file) {
        tracing::warn!("every user can read the cluster's key in {0}; run `chmod 600 {0}`", file.display());
    }

    let own = kubeconfig::read(&cluster.own_kubeconfig())?;
    // The port or the certificate may have changed.
    edit_others(cluster, |config, _| kubeconfig::replace_entries(config, &own, &name));
    kubeconfig::edit(file, |config| kubeconfig::add(config, &own, &name))
}

pub(crate) fn remove(cluster: &DevCluster) -> anyhow::Result<()> {
    let name = cluster.context();
    edit_others(cluster, |config, earlier| kubeconfig::remove(config, &name, earlier));
    if cluster.kubeconfig.is_file() {
        kubeconfig::edit(&cluster.kubeconfig, |config| kubeconfig::remove(config, &name, &cluster.earlier_contexts))?;
    }
    Ok(())
}

/// Changes the files of earlier starts that still have the cluster. The caller does not use them now, so they stop nothing.
fn edit_others(cluster: &DevCluster, change: impl Fn(&mut kubeconfig::Kubeconfig, &[String])) {
    for (file, earlier) in &cluster.other_kubeconfigs {
        if kubeconfig::read(file).is_ok_and(|config| kubeconfig::uses_name(&config, &cluster.context()))
            && let Err(error) = kubeconfig::edit(file, |config| change(config, earlier))
        {
            tracing::warn!("{error:#}");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_start_switches_the_file_in_use_and_a_removal_restores_all() {
        let directory = tempfile::tempdir().unwrap();
        let mut cluster = crate::record::tests::example(directory.path());
        let of_server =
            "{clusters: [{name: coracle, cluster: {certificate-authority-data: ca}}], users: [{name: admin}]}";
        std::fs::write(cluster.own_kubeconfig(), kubeconfig::renamed(of_server, "coracle-dev", "").unwrap()).unwrap();
        let [first, second] = ["first", "second"].map(|name| directory.path().join(name));
        std::fs::write(&second, "current-context: production").unwrap();

        for file in [&first, &second, &first] {
            check(file, "dev", Some(&cluster)).unwrap();
            make_current(&mut cluster, file).unwrap();
            assert_eq!(kubeconfig::read(file).unwrap(), kubeconfig::read(&cluster.own_kubeconfig()).unwrap());
        }
        assert!(check(&first, "dev", None).is_err());

        remove(&cluster).unwrap();
        assert!(!first.exists());
        assert_eq!(kubeconfig::current_context(&kubeconfig::read(&second).unwrap()), Some("production"));
    }
}
