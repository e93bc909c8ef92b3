//! `coracle machine export`: this machine's settings and their files, as an archive that another machine unpacks at `/`.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal as _, Write as _};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use component_base::clock::{Clock as _, SystemClock};
use config::portable::PortableSettings;

use crate::local_service::LocalService;

/// The new machine may have a `config.yaml` with its name and address already.
const SETTINGS: &str = "etc/coracle/config.yaml.d/10-exported.yaml";
const REGISTRIES: &str = "/etc/coracle/registries.yaml";
const CONTAINERD_DROP_INS: &str = "/etc/coracle/containerd.d";

pub fn run() -> anyhow::Result<()> {
    ensure!(
        !io::stdout().is_terminal(),
        "this prints an archive with secrets; pipe it to `tar -xC /` on the new machine"
    );
    let service = LocalService::only(None)?;
    let problems = &service.settings.problems;
    ensure!(problems.is_empty(), "the settings have problems: {}", problems.join("; "));
    let PortableSettings { text, inputs } = PortableSettings::of(service.role(), &service.settings)?;

    let chosen = service.setting("private-registry");
    let registries = PathBuf::from(if chosen.is_empty() { REGISTRIES } else { &chosen });
    let mut paths = BTreeSet::new();
    paths.extend(inputs);
    paths.extend(certificates_in(&registries).with_context(|| registries.display().to_string())?);
    paths.extend([registries, CONTAINERD_DROP_INS.into(), service.data_dir().join("server/manifests")]);

    let mut archive = tar::Builder::new(io::stdout().lock());
    let mut header = tar::Header::new_gnu();
    header.set_mode(0o600);
    header.set_uid(0);
    header.set_gid(0);
    header.set_mtime(SystemClock.wall().as_secs());
    header.set_size(text.len() as u64);
    archive.append_data(&mut header, SETTINGS, text.as_bytes())?;
    eprintln!("/{SETTINGS}");

    for path in paths.iter().filter(|path| path.exists()) {
        let name = path.strip_prefix("/").unwrap_or(path);
        let added =
            if path.is_dir() { archive.append_dir_all(name, path) } else { archive.append_path_with_name(path, name) };
        added.with_context(|| path.display().to_string())?;
        eprintln!("{}", path.display());
    }
    Ok(archive.into_inner()?.flush()?)
}

/// The files that a `registries.yaml` names.
fn certificates_in(registries: &Path) -> anyhow::Result<Vec<PathBuf>> {
    if !registries.try_exists()? {
        return Ok(Vec::new());
    }
    let text = apimachinery::text::read_settings(std::fs::File::open(registries)?)?;
    let top = apimachinery::text::yaml_as_text(&text)?;

    let configs = top["configs"].as_object().into_iter().flat_map(|configs| configs.values());
    let files = configs.flat_map(|config| ["ca_file", "cert_file", "key_file"].map(|key| config["tls"][key].as_str()));
    Ok(files.flatten().map(PathBuf::from).collect())
}
