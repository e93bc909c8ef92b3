//! Writes containerd's `hosts.toml` files for the registries. containerd reads them at every pull.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::fs;
use std::path::Path;

use component_base::{durable, files};

use super::{Error, io_error};
use crate::names::OWN_REGISTRY;
use crate::registries::{ANY, HUB, MirrorEndpoint, Registries, real_host};

/// The first line tells our files from those that the user wrote.
const MARK: &str = "# Generated from registries.yaml; changes are overwritten.\n";
const FILE: &str = "hosts.toml";

/// A file that cannot be read may be the user's, so it is never replaced or removed.
fn is_foreign(file: &Path) -> Result<bool, Error> {
    let text = files::read(file).map_err(io_error("looking for the user's own registries".to_owned()))?;
    Ok(text.is_some_and(|text| !text.starts_with(MARK.as_bytes())))
}

/// Fails if the user has a file of their own for one of the registries.
pub fn check(directory: &Path, registries: &Registries) -> Result<(), Error> {
    for file in all(registries).into_keys().map(|name| directory.join(name).join(FILE)) {
        if is_foreign(&file)? {
            return Err(Error::OwnHostsFile(file));
        }
    }
    Ok(())
}

pub fn write(directory: &Path, registries: &Registries) -> Result<(), Error> {
    check(directory, registries)?;
    let wanted = all(registries);
    for entry in files::entries(directory).map_err(io_error("listing the registries".to_owned()))? {
        let file = entry.path().join(FILE);
        if file.exists() && !is_foreign(&file)? && !wanted.contains_key(&*entry.file_name().to_string_lossy()) {
            fs::remove_file(&file).map_err(io_error(format!("removing {}", file.display())))?;
            // An empty directory would hide the defaults. One with the user's certificates stays.
            let _ = fs::remove_dir(entry.path());
        }
    }
    for (name, text) in wanted {
        let file = directory.join(&name).join(FILE);
        if !fs::read_to_string(&file).is_ok_and(|present| present == text) {
            fs::create_dir_all(directory.join(name)).map_err(io_error(format!("writing {}", file.display())))?;
            // A file that a power cut has left empty would count as the user's.
            durable::write_private(&file, text.as_bytes())?;
        }
    }
    Ok(())
}

/// The texts by the names of their directories.
fn all(registries: &Registries) -> BTreeMap<String, String> {
    let with_tls = registries.configs.iter().filter(|(_, config)| config.tls.is_some()).map(|(host, _)| host);
    let names = registries.mirrors.keys().chain(with_tls).map(|name| if name == HUB.1 { HUB.0 } else { name });
    let texts = names.map(|name| (if name == ANY { "_default" } else { name }.to_owned(), text(registries, name)));
    // Without a host that can pull, containerd asks neither the mirrors of `*` nor a resolver with search domains.
    let closed = format!("{MARK}server = \"https://{OWN_REGISTRY}\"\ncapabilities = [\"push\"]\n\n[host]\n");
    texts.chain([(OWN_REGISTRY.to_owned(), closed)]).collect()
}

/// The hosts that containerd asks for the images of a registry, in order. The file may be the user's own.
pub fn asked_for(root: &Path, registry: &str) -> Vec<String> {
    let escaped = registry.rsplit_once(':').map(|(host, port)| format!("{host}_{port}_"));
    let names = escaped.as_deref().into_iter().chain([registry, "_default"]);
    let directory = names.map(|name| root.join(name)).find(|directory| directory.exists());
    let file: toml::Table = directory
        .and_then(|directory| files::or_problem(&directory, fs::read_to_string(directory.join(FILE)))?.parse().ok())
        .unwrap_or_default();
    let mirrors = file.get("host").and_then(toml::Value::as_table).into_iter().flat_map(toml::Table::keys);
    let server = file.get("server").and_then(toml::Value::as_str).unwrap_or(real_host(registry));
    let host = |url: &str| url.split_once("://").map_or(url, |(_, rest)| rest).split('/').next().map(str::to_owned);
    let mut hosts: Vec<String> = mirrors.map(String::as_str).chain([server]).filter_map(host).collect();
    hosts.dedup();
    hosts
}

fn text(registries: &Registries, name: &str) -> String {
    let mirrors = [name, ANY].iter().find_map(|name| registries.mirrors.get(*name)).map_or(&[][..], Vec::as_slice);
    let host = real_host(name);
    let own = MirrorEndpoint { host: host.to_owned(), url: format!("https://{host}/v2") };
    // containerd asks the server after all hosts.
    let (server, mirrors) = match mirrors.split_last() {
        Some((last, others)) if registries.has_only_mirrors || last.host == host => (last, others),
        _ => (&own, mirrors),
    };
    let mut text = MARK.to_owned();
    // Writing to a String cannot fail.
    if server.host != ANY {
        let _ = writeln!(text, "server = {}", quoted(&server.url));
    }
    text += &settings(registries, server);
    for mirror in mirrors {
        let _ = write!(text, "\n[host.{}]\n{}", quoted(&mirror.url), settings(registries, mirror));
    }
    // containerd 1.6 takes a file without this table for damaged.
    if mirrors.is_empty() {
        text += "\n[host]\n";
    }
    text
}

fn settings(registries: &Registries, endpoint: &MirrorEndpoint) -> String {
    let mut lines = vec![r#"capabilities = ["pull", "resolve"]"#.to_owned()];
    lines.extend((!endpoint.url.ends_with("/v2")).then(|| "override_path = true".to_owned()));
    if let Some(tls) = registries.tls(&endpoint.host) {
        let path = |path: &Path| quoted(&path.display().to_string());
        lines.extend(tls.ca_file.as_deref().map(|file| format!("ca = {}", path(file))));
        let client = tls.cert_file.as_deref().zip(tls.key_file.as_deref());
        lines.extend(client.map(|(certificate, key)| format!("client = [[{}, {}]]", path(certificate), path(key))));
        lines.extend(tls.insecure_skip_verify.then(|| "skip_verify = true".to_owned()));
    }
    lines.join("\n") + "\n"
}

fn quoted(text: &str) -> String {
    toml::Value::from(text).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_changed_file_applies_unless_it_has_a_mistake() {
        let directory = tempfile::tempdir().expect("a directory");
        let file = directory.path().join("registries.yaml");
        let mut options = crate::containerd::ContainerdOptions::below(directory.path());
        options.registries = crate::registries::RegistriesFile::open(file.clone(), false, true).expect("no file");
        let good = "mirrors: {a.example: {endpoint: [m]}}\nconfigs: {m: {auth: {username: me}}}";

        for (text, is_good, host, logins) in
            [(good, true, "m", 1), ("mirors: {}", false, "m", 1), ("", true, "a.example", 0)]
        {
            fs::write(&file, text).expect("written");
            assert_eq!(options.refresh_registries().is_ok(), is_good);
            assert_eq!(asked_for(&options.registry_config_dir, "a.example"), [host]);
            assert_eq!(options.logins("a.example/app:1").len(), logins);
        }
    }

    #[test]
    fn generated_files_come_and_go_and_those_of_the_user_stay() {
        let directory = tempfile::tempdir().expect("a directory");
        let text = "mirrors: {docker.io: {endpoint: [b.example, a.example]}}\nconfigs: {a.example: {tls: {insecure_skip_verify: true}}}";
        let mut registries = Registries::parse(text.as_bytes()).expect("a good file");
        let hub = |registries: &Registries| {
            write(directory.path(), registries).expect("written");
            fs::read_to_string(directory.path().join("docker.io/hosts.toml")).ok()?.parse::<toml::Table>().ok()
        };
        let file = hub(&registries).expect("TOML");
        assert_eq!(file["server"].as_str(), Some("https://registry-1.docker.io/v2"));
        let hosts = file["host"].as_table().expect("hosts");
        let verified: Vec<_> =
            hosts.iter().map(|(url, host)| (url.as_str(), host.get("skip_verify").is_none())).collect();
        assert_eq!(verified, [("https://b.example/v2", true), ("https://a.example/v2", false)]);
        assert_eq!(asked_for(directory.path(), "docker.io"), ["b.example", "a.example", "registry-1.docker.io"]);
        assert_eq!(asked_for(directory.path(), "other:5000"), ["other:5000"]);

        registries.has_only_mirrors = true;
        assert_eq!(hub(&registries).expect("TOML")["server"].as_str(), Some("https://a.example/v2"));

        fs::write(directory.path().join("a.example/hosts.toml"), "server = 'mine'").expect("written");
        assert!(matches!(write(directory.path(), &registries), Err(Error::OwnHostsFile(_))));
        assert!(hub(&Registries::default()).is_none() && directory.path().join("a.example/hosts.toml").exists());
    }
}
