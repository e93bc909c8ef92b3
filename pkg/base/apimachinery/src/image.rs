//! Names of container images: `[registry/]path[:tag][@digest]`.

const NAME_BYTES_MAX: usize = 255;
const TAG_BYTES_MAX: usize = 128;

/// The image name, with the default tag if it has neither tag nor digest; `None` if it is invalid.
pub fn normalize(name: &str) -> Option<String> {
    let (tagged, digest) = name.split_once('@').map_or((name, None), |(tagged, digest)| (tagged, Some(digest)));
    let with_tag = tagged.rsplit_once(':').filter(|(_, tag)| !tag.contains('/'));
    let (repository, tag) = with_tag.map_or((tagged, None), |(repository, tag)| (repository, Some(tag)));
    let is_valid = is_repository(repository) && tag.is_none_or(is_tag) && digest.is_none_or(is_digest);
    is_valid.then(|| if tag.or(digest).is_some() { name.to_owned() } else { format!("{name}:latest") })
}

/// An image with the tag `latest`, or with neither tag nor digest, is always pulled.
pub fn default_pull_policy(name: &str) -> &'static str {
    let is_latest = |name: String| name.split('@').next().is_some_and(|tagged| tagged.ends_with(":latest"));
    if normalize(name).is_some_and(is_latest) { "Always" } else { "IfNotPresent" }
}

fn consists_of(text: &str, marks: &str) -> bool {
    !text.is_empty() && text.chars().all(|c| c.is_ascii_alphanumeric() || marks.contains(c))
}

fn is_repository(repository: &str) -> bool {
    let is_edge = |c: char| c.is_ascii_alphanumeric();
    let is_part = |part: &str, marks| consists_of(part, marks) && part.starts_with(is_edge) && part.ends_with(is_edge);
    // The registry may have capitals, a port and an IPv6 address; the path may not.
    let path = match repository.split_once('/') {
        Some((host, path)) if is_part(host, ".-:") || host.starts_with('[') && consists_of(host, "[]:") => path,
        _ => repository,
    };
    path.len() <= NAME_BYTES_MAX && path == path.to_lowercase() && path.split('/').all(|part| is_part(part, "._-"))
}

fn is_tag(tag: &str) -> bool {
    tag.len() <= TAG_BYTES_MAX && consists_of(tag, "._-") && !tag.starts_with(['.', '-'])
}

fn is_digest(digest: &str) -> bool {
    digest.split_once(':').is_some_and(|(algorithm, sum)| consists_of(algorithm, "._-+") && consists_of(sum, ""))
}

/// The registry of an image, and the rest of its name.
pub fn split_registry(name: &str) -> (&str, &str) {
    match name.split_once('/') {
        Some(("index.docker.io", rest)) => ("docker.io", rest),
        Some((first, rest)) if first.contains(['.', ':']) || first == "localhost" => (first, rest),
        _ => ("docker.io", name),
    }
}

/// The name with its registry, its tag and, for Docker's official images, `library/`.
pub fn full_name(name: &str) -> String {
    let tagged = normalize(name).unwrap_or_else(|| name.to_owned());
    match split_registry(&tagged) {
        ("docker.io", rest) if !rest.contains('/') => format!("docker.io/library/{rest}"),
        (registry, rest) => format!("{registry}/{rest}"),
    }
}

/// The name without tag and digest.
pub fn repository(name: &str) -> &str {
    let tagged = name.split_once('@').map_or(name, |(tagged, _)| tagged);
    tagged.rsplit_once(':').filter(|(_, tag)| !tag.contains('/')).map_or(tagged, |(repository, _)| repository)
}

/// The name under which containerd keeps an image: complete, and without a tag if it has a digest.
pub fn stored_name(name: &str) -> Option<String> {
    let name = full_name(&normalize(name)?);
    let Some((_, digest)) = name.split_once('@') else { return Some(name) };
    Some(format!("{}@{digest}", repository(&name)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_of_containerd() {
        for (name, stored) in [
            ("busybox", "docker.io/library/busybox:latest"),
            ("docker.io/busybox:1", "docker.io/library/busybox:1"),
            ("index.docker.io/library/x:1", "docker.io/library/x:1"),
            ("a/b:1", "docker.io/a/b:1"),
            ("localhost/a:1", "localhost/a:1"),
            ("reg:5000/a", "reg:5000/a:latest"),
            ("reg:5000/a:1@sha256:00", "reg:5000/a@sha256:00"),
            ("reg:5000/a@sha256:00", "reg:5000/a@sha256:00"),
        ] {
            assert_eq!(stored_name(name).as_deref(), Some(stored));
        }
    }

    #[test]
    fn names_and_policies() {
        for (name, normalized, policy) in [
            ("busybox", "busybox:latest", "Always"),
            ("busybox:1.36", "busybox:1.36", "IfNotPresent"),
            ("Reg:5000/a/b", "Reg:5000/a/b:latest", "Always"),
            ("[::1]:5000/a", "[::1]:5000/a:latest", "Always"),
            ("my_team/a:V_1", "my_team/a:V_1", "IfNotPresent"),
            ("reg:5000/a/b@sha256:0011", "reg:5000/a/b@sha256:0011", "IfNotPresent"),
            ("a:latest@sha256:0011", "a:latest@sha256:0011", "Always"),
        ] {
            assert_eq!((normalize(name).as_deref(), default_pull_policy(name)), (Some(normalized), policy));
        }
        for name in ["Busybox", "a b", "", "-1", "a/", "../a", "a:", "a:-1", "a@", "reg.io/A/b", &"a".repeat(300)] {
            assert_eq!((normalize(name), default_pull_policy(name)), (None, "IfNotPresent"), "{name}");
        }
    }
}
