//! What the files of kind and k3d have in common.

use std::path::Path;

use component_base::version::KUBERNETES;
use config::dev::{HostMount, NAME_MAX, parse_name};

use crate::description::HOST_NAME;
use crate::field::FileField;
use crate::request::{ClusterRequest, FileContext};

/// A missing source with one of these endings is no directory that could be created.
const FILE_ENDINGS: [&str; 10] = ["conf", "crt", "json", "key", "pem", "sock", "tmpl", "toml", "yaml", "yml"];

/// The name on the command line wins. Both tools allow more characters than Coracle.
pub(crate) fn cluster_name(field: &FileField<'_>, context: &FileContext) -> Option<String> {
    if context.name.is_some() {
        return context.name.clone();
    }

    let Some(text) = field.text() else { return context.default_name.clone() };
    let plain: String = text.to_lowercase().replace(['.', '_'], "-").chars().take(NAME_MAX).collect();
    let name = field.accept(parse_name(plain.trim_matches('-')))?;
    if name != text {
        field.note(format!("the cluster is called {name}"));
    }
    Some(name)
}

pub(crate) fn leave_out_version(field: &FileField<'_>) {
    field.leave_out(&format!("the nodes run Coracle, which is Kubernetes {KUBERNETES}"));
}

/// As with Docker, a relative source starts in the working directory, and a missing directory is created.
pub(crate) fn docker_mount(
    source: &str,
    target: &str,
    field: &FileField<'_>,
    context: &FileContext,
    request: &mut ClusterRequest,
) -> Option<HostMount> {
    let path = context.working_directory.join(context.expand_home(source));
    let real = match path.canonicalize() {
        Ok(real) => real,
        Err(error) => {
            let is_file = path.extension().is_some_and(|ending| FILE_ENDINGS.iter().any(|known| ending == *known));
            // Such a path is one of Windows, or a part of a template.
            if is_file || source.contains([':', '\\', '$', '{', '<']) || error.kind() != std::io::ErrorKind::NotFound {
                return field.accept(Err(format!("{source}: {error}")));
            }
            request.missing_directories.push(path.clone());
            resolve_missing(&path)
        }
    };
    field.accept(HostMount::new(real, Path::new(target)))
}

/// The path that a directory will have once it exists, so that the next `up` sees no change.
fn resolve_missing(path: &Path) -> std::path::PathBuf {
    let resolve = |parent: &Path| Some(parent.canonicalize().ok()?.join(path.strip_prefix(parent).ok()?));
    path.ancestors().find_map(resolve).unwrap_or_else(|| path.to_owned())
}

pub(crate) fn follow_host(mount: &mut HostMount, is_bidirectional: bool, field: &FileField<'_>) {
    mount.follows_host = true;
    if is_bidirectional {
        field.note("the host's mounts reach the node, but the node's do not reach the host");
    }
}

/// Leads the pulls from `registry` to a port of the host's localhost.
pub(crate) fn use_local_registry(request: &mut ClusterRequest, registry: &str, port: u16) {
    request.description.set_mirrors(registry, vec![format!("http://{HOST_NAME}:{port}")]);
    request.description.host_services.insert(port);
    request.expected_registry_port.get_or_insert(port);
}

/// Both tools reach a local registry by the name of its container, which only Docker's network resolves. Such a mirror
/// is replaced by the port that the container has on localhost.
pub(crate) fn redirect_container_mirrors(request: &mut ClusterRequest, field: &FileField<'_>) {
    let mirrors = request.description.registries["mirrors"].as_object().cloned().unwrap_or_default();
    for (registry, mirror) in mirrors {
        let Some([endpoint]) = mirror["endpoint"].as_array().map(Vec::as_slice) else { continue };
        let Some(endpoint) = endpoint.as_str().and_then(|url| url.strip_prefix("http://")) else { continue };
        let endpoint = endpoint.trim_end_matches('/');
        let Some((host, inner_port)) = host_and_port(endpoint) else { continue };

        let names = &mut request.description.registry_names;
        if names.contains(host) {
            match request.description.registry_port {
                _ if registry.contains(':') || registry == host => drop(names.insert(registry)),
                Some(port) => use_local_registry(request, &registry, port),
                None => field.note(format!("the mirror of {registry} works only if the registry has a hostPort")),
            }
        } else if host.starts_with("host.") && host.ends_with(".internal") {
            request.description.host_services.insert(inner_port);
        } else if !host.contains('.') || host.ends_with(".localhost") {
            match host_and_port(&registry) {
                Some((_, port)) => use_local_registry(request, &registry, port),
                None => field.note(format!("nodes do not know containers by name; if {host} is one, use {HOST_NAME}")),
            }
        }
    }
}

pub(crate) fn host_and_port(text: &str) -> Option<(&str, u16)> {
    let (host, port) = text.rsplit_once(':')?;
    Some((host, port.parse().ok()?))
}
