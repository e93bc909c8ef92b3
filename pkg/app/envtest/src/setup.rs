//! Creates the links that envtest starts, in the place of setup-envtest.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use component_base::version::{self, KUBERNETES};
use config::envtest::{EnvtestAction, EnvtestOptions, EnvtestPrint};

use crate::{API_SERVER, ETCD};

const SETUP: &str = "setup-envtest";
/// The commands of setup-envtest besides `use`. The parser takes them for a directory.
const OTHER_COMMANDS: [&str; 4] = ["cleanup", "list", "sideload", "version"];

/// The command line of this process. Started as setup-envtest, the binary runs `coracle envtest`.
pub fn arguments() -> Vec<OsString> {
    let mut arguments: Vec<OsString> = std::env::args_os().collect();
    if arguments.first().is_some_and(|program| Path::new(program).ends_with(SETUP)) {
        arguments.splice(..1, ["coracle".into(), "envtest".into()]);
    }
    arguments
}

/// Returns the text for standard output.
pub fn run(options: EnvtestOptions) -> anyhow::Result<String> {
    let Some(EnvtestAction::Use { version, bin_dir, print, .. }) = options.action else {
        let directory = options.directory.unwrap_or_default();
        ensure!(
            !OTHER_COMMANDS.iter().any(|command| directory.as_os_str() == *command),
            "Coracle has only the command `use` of setup-envtest, and serves {KUBERNETES}; for a directory, write ./{}",
            directory.display()
        );
        return Ok(link(&directory)?.display().to_string());
    };

    if let Some(wanted) = version
        && wanted.split(['.', '!']).nth(1).is_some_and(|minor| minor != version::info().minor)
    {
        eprintln!("warning: the tests ask for Kubernetes {wanted}, and Coracle serves {KUBERNETES}");
    }

    let cache =
        || std::env::var_os("XDG_CACHE_HOME").map(PathBuf::from).or_else(|| Some(std::env::home_dir()?.join(".cache")));
    let parent = bin_dir.or_else(cache).context("there is no home directory; give --bin-dir")?;
    let path = link(&parent.join("coracle-envtest"))?.display().to_string();
    Ok(match print {
        EnvtestPrint::Path => path,
        EnvtestPrint::Env => format!("export KUBEBUILDER_ASSETS='{}'", path.replace('\'', r"'\''")),
        EnvtestPrint::Overview => format!("Version: {}\nPath: {path}", version::git_version()),
    })
}

/// Links the programs in `directory` to this binary, and kubectl to the installed one. Returns the absolute path.
fn link(directory: &Path) -> anyhow::Result<PathBuf> {
    let made = std::fs::create_dir_all(directory).and_then(|()| directory.canonicalize());
    let directory = made.with_context(|| directory.display().to_string())?;
    let own = std::env::current_exe()?;
    for name in [ETCD, API_SERVER] {
        let path = directory.join(name);
        ensure!(path.is_symlink() || !path.exists(), "{} is a real program; give another directory", path.display());
    }
    let mut links = vec![(ETCD, own.clone()), (API_SERVER, own.clone())];
    let search = std::env::var_os("PATH").unwrap_or_default();
    let kubectl = std::env::split_paths(&search).map(|place| place.join("kubectl")).find(|file| file.is_file());
    if !directory.join(SETUP).exists() {
        links.push((SETUP, own));
    }
    links.extend(kubectl.filter(|_| !directory.join("kubectl").exists()).map(|file| ("kubectl", file)));
    for (name, target) in links {
        // Tests that run now never find the link missing.
        let link = tempfile::Builder::new().make_in(&directory, |path| std::os::unix::fs::symlink(&target, path));
        link.and_then(|link| Ok(link.persist(directory.join(name))?))
            .with_context(|| directory.display().to_string())?;
    }
    Ok(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn another_command_of_setup_envtest_creates_no_directory() {
        let error = run(EnvtestOptions { directory: Some("list".into()), action: None }).unwrap_err();
        assert!(error.to_string().contains("only the command `use`"), "{error}");
    }
}
