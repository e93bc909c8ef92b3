//! Adds a cluster to the caller's kubeconfig, and takes it out again. Like kubectl, it keeps all values but no comments.

use std::fs;
use std::io::{self, Write as _};
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use component_base::durable;
use serde_json::{Map, Value, json};

use crate::{caller, record};

const LISTS: [&str; 3] = ["clusters", "contexts", "users"];
const CURRENT: &str = "current-context";
const AUTHORITY: &str = "certificate-authority-data";
/// As many symbolic links as Linux follows.
const LINKS_MAX: usize = 40;

pub(crate) type Kubeconfig = Map<String, Value>;

/// An empty or missing file is an empty kubeconfig.
pub(crate) fn read(file: &Path) -> anyhow::Result<Kubeconfig> {
    let parsed = match fs::File::open(file) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Kubeconfig::new()),
        opened => opened.map_err(Into::into).and_then(apimachinery::text::parse_settings::<Kubeconfig>),
    };
    let config = parsed.with_context(|| file.display().to_string())?;
    if let Some(list) = LISTS.iter().find(|list| config.get(**list).is_some_and(|it| !it.is_array() && !it.is_null())) {
        bail!("{}: {list} is not a list; is this a kubeconfig?", file.display());
    }
    Ok(config)
}

/// Follows symbolic links, also to a file that does not exist yet.
fn real_file(file: &Path) -> anyhow::Result<PathBuf> {
    let mut real = file.to_owned();
    for _ in 0..LINKS_MAX {
        let Ok(target) = real.read_link() else { break };
        real.pop();
        real.push(target);
    }

    ensure!(real.is_file() || !real.exists(), "{} is not a regular file; KUBECONFIG can name another", file.display());
    Ok(real)
}

/// Whether the modes of the file and of its directories let every user read it.
pub(crate) fn is_public(file: &Path) -> bool {
    let allows = |path: &Path, bit: u32| path.metadata().is_ok_and(|found| found.mode() & bit != 0);
    let Ok(real) = file.canonicalize() else { return false };
    allows(&real, 0o004) && real.ancestors().skip(1).all(|directory| allows(directory, 0o001))
}

/// Fails if the caller may not replace the file, or has made it read-only.
pub(crate) fn check_writable(file: &Path) -> anyhow::Result<()> {
    let real = real_file(file)?;
    let directory = real.ancestors().skip(1).find(|directory| directory.exists());
    for path in directory.into_iter().chain(real.exists().then_some(&*real)) {
        let access = rustix::fs::access(path, rustix::fs::Access::WRITE_OK);
        access.with_context(|| format!("cannot write {}; KUBECONFIG can name another file", file.display()))?;
    }
    Ok(())
}

/// Changes a file, which keeps its owner and its mode. One that ends up without entries is removed.
pub(crate) fn edit(file: &Path, change: impl FnOnce(&mut Kubeconfig)) -> anyhow::Result<()> {
    let real = real_file(file)?;
    let directory = real.parent().context("the kubeconfig has no directory")?;
    if !directory.exists() {
        fs::DirBuilder::new().recursive(true).mode(0o700).create(directory)?;
        caller::sudo_user()
            .map_or(Ok(()), |(user, group)| std::os::unix::fs::chown(directory, Some(user), Some(group)))?;
    }
    let _turn = record::lock(directory)?;
    let before = read(&real)?;
    let mut config = before.clone();
    change(&mut config);
    if config == before {
        return Ok(());
    }
    let is_bare = |(key, value): (&String, &Value)| {
        ["apiVersion", "kind"].contains(&key.as_str()) || value.as_array().is_some_and(Vec::is_empty) || value == ""
    };
    if config.iter().all(is_bare) && !file.is_symlink() {
        return Ok(fs::remove_file(real)?);
    }
    let old = fs::metadata(&real).ok();
    let owner = old.as_ref().map(|old| (old.uid(), old.gid())).or_else(caller::sudo_user).filter(|_| caller::is_root());
    let text = serde_saphyr::to_string(&config)?;
    Ok(durable::write_with(&real, old.map_or(durable::PRIVATE, |old| old.mode() & 0o777), |new| {
        owner.map_or(Ok(()), |(user, group)| std::os::unix::fs::fchown(&*new, Some(user), Some(group)))?;
        new.write_all(text.as_bytes())
    })?)
}

pub(crate) fn current_context(config: &Kubeconfig) -> Option<&str> {
    config.get(CURRENT)?.as_str().filter(|name| !name.is_empty())
}

pub(crate) fn cluster_of(config: &Kubeconfig, context: &str) -> Option<String> {
    let entry = entries(config, "contexts").find(|entry| entry["name"] == context)?;
    entry["context"]["cluster"].as_str().map(str::to_owned)
}

/// Whether a cluster, a context or a user has this name.
pub(crate) fn uses_name(config: &Kubeconfig, name: &str) -> bool {
    LISTS.iter().any(|list| has(config, list, name))
}

fn has(config: &Kubeconfig, list: &str, name: &str) -> bool {
    entries(config, list).any(|entry| entry["name"] == name)
}

fn entries<'a>(config: &'a Kubeconfig, list: &str) -> impl Iterator<Item = &'a Value> + use<'a> {
    config.get(list).and_then(Value::as_array).into_iter().flatten()
}

/// A server's kubeconfig with one name for all entries, whatever its settings have called them.
pub(crate) fn renamed(of_server: &str, name: &str, server: &str) -> anyhow::Result<String> {
    let given: Value = apimachinery::text::parse_settings(of_server.as_bytes())?;
    let authority = given["clusters"][0]["cluster"][AUTHORITY].as_str().context("the server's kubeconfig has no CA")?;
    Ok(serde_saphyr::to_string(&json!({
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": name, "cluster": {"server": server, "certificate-authority-data": authority}}],
        "users": [{"name": name, "user": given["users"][0]["user"]}],
        "contexts": [{"name": name, "context": {"cluster": name, "user": name}}],
        "current-context": name,
    }))?)
}

/// The CA of the cluster with this name.
pub(crate) fn authority<'a>(config: &'a Kubeconfig, name: &str) -> Option<&'a str> {
    entries(config, "clusters").find(|entry| entry["name"] == name)?["cluster"][AUTHORITY].as_str()
}

/// Adds the entries of `own`, which all have this name, and makes its context the current one.
pub(crate) fn add(config: &mut Kubeconfig, own: &Kubeconfig, name: &str) {
    config.entry("apiVersion").or_insert("v1".into());
    config.entry("kind").or_insert("Config".into());
    replace_entries(config, own, name);
    config.insert(CURRENT.to_owned(), name.into());
}

pub(crate) fn replace_entries(config: &mut Kubeconfig, own: &Kubeconfig, name: &str) {
    for list in LISTS {
        // The user may have chosen a namespace.
        if entries(config, list).any(|entry| entry["name"] == name && entry["context"]["cluster"] == name) {
            continue;
        }
        let others = entries(config, list).filter(|entry| entry["name"] != name);
        let all = others.chain(entries(own, list)).cloned().collect();
        config.insert(list.to_owned(), all);
    }
}

/// If the context was the current one, the first of `earlier` that still exists takes its place.
pub(crate) fn remove(config: &mut Kubeconfig, name: &str, earlier: &[String]) {
    for list in LISTS {
        if let Some(all) = config.get_mut(list).and_then(Value::as_array_mut) {
            all.retain(|entry| entry["name"] != name);
        }
    }
    if current_context(config) == Some(name) {
        // That of another program may be in another file of KUBECONFIG.
        let exists = |it: &&String| !it.starts_with("coracle-") || has(config, "contexts", it);
        let next = earlier.iter().find(exists).cloned().unwrap_or_default();
        config.insert(CURRENT.to_owned(), next.into());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn own(name: &str) -> Kubeconfig {
        LISTS.into_iter().map(|list| (list.to_owned(), json!([{"name": name}]))).collect()
    }

    #[test]
    fn a_file_is_as_before_when_its_clusters_are_gone() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join("config");
        let text = "\u{feff}apiVersion: v1\r\nkind: Config\r\ncurrent-context: work\r\nclusters: [{name: work}]\r\n\
                    contexts: [{name: work}]\r\nusers: [{name: work, user: {token: '0123', exec: {args: ['no', '1e3']}}}]\r\n";
        fs::write(&file, text).unwrap();
        let before = read(&file).unwrap();
        for name in ["coracle-a", "coracle-b"] {
            edit(&file, |config| add(config, &own(name), name)).unwrap();
        }
        assert_eq!(entries(&read(&file).unwrap(), "users").count(), 3);
        edit(&file, |config| remove(config, "coracle-a", &["work".into()])).unwrap();
        assert_eq!(current_context(&read(&file).unwrap()), Some("coracle-b"));
        edit(&file, |config| remove(config, "coracle-b", &["coracle-a".into(), "work".into()])).unwrap();
        assert_eq!(read(&file).unwrap(), before);
    }

    #[test]
    fn a_link_to_a_missing_file_stays_a_link() {
        let directory = tempfile::tempdir().unwrap();
        let link = directory.path().join("config");
        std::os::unix::fs::symlink("dotfiles/kube", &link).unwrap();

        edit(&link, |config| add(config, &own("a"), "a")).unwrap();
        assert!(uses_name(&read(&directory.path().join("dotfiles/kube")).unwrap(), "a"));
        assert!(!is_public(&link));

        edit(&link, |config| remove(config, "a", &[])).unwrap();
        assert!(link.is_symlink());
    }

    #[test]
    fn a_device_is_refused_before_a_cluster_starts() {
        assert!(check_writable(Path::new("/dev/null")).unwrap_err().to_string().contains("not a regular file"));
    }

    #[test]
    fn a_second_start_keeps_the_namespace() {
        let mut config = own("a");
        config["contexts"][0]["context"] = json!({"cluster": "a", "namespace": "shop"});
        add(&mut config, &own("a"), "a");
        assert_eq!(config["contexts"], json!([{"name": "a", "context": {"cluster": "a", "namespace": "shop"}}]));
    }

    #[test]
    fn a_new_file_goes_again_and_a_wrong_one_stays_untouched() {
        let directory = tempfile::tempdir().unwrap();
        let file = directory.path().join(".kube/config");
        edit(&file, |config| add(config, &own("a"), "a")).unwrap();
        assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o600);
        edit(&file, |config| remove(config, "a", &[])).unwrap();
        assert!(!file.exists());
        for wrong in ["clusters: {a: b}", "{"] {
            fs::write(&file, wrong).unwrap();
            assert!(edit(&file, |config| add(config, &own("a"), "a")).is_err());
            assert_eq!(fs::read_to_string(&file).unwrap(), wrong);
        }
    }
}
