//! `--runtime-config`: it switches the optional API versions, and accepts what is so anyway for the others.

/// These stand for the optional versions whose names contain the text.
const LEVELS: [(&str, &str); 3] = [("api/beta", "beta"), ("api/alpha", "alpha"), ("api/all", "")];

fn optional() -> Vec<String> {
    let mut versions: Vec<String> = apis::optional().map(|(version, _)| version).collect();
    versions.dedup();
    versions
}

fn is_always_served(name: &str) -> bool {
    let has = |group: &str, version: &str| name.split_once('/') == Some((group, version));
    ["v1", "api/v1", "api/ga", "api/all"].contains(&name)
        || apis::all().iter().any(|resource| resource.versions.iter().any(|it| has(resource.group, it)))
}

/// `GROUP/VERSION` or a level, with `=true` or `=false`.
pub(crate) fn parse(text: &str) -> Result<(String, bool), String> {
    let (name, wanted) = text.split_once('=').unwrap_or((text, "true"));
    let wanted: bool = wanted.parse().map_err(|_| format!("{wanted} is neither true nor false"))?;

    let optional = optional();
    let can_switch = ["api/beta", "api/alpha"].contains(&name) || optional.iter().any(|version| version == name);
    let is_single_resource = name.matches('/').count() > 1 || name.starts_with("v1/");
    if !can_switch && (is_single_resource || wanted != is_always_served(name)) {
        return Err(format!("{name} is not optional; {} are", optional.join(" and ")));
    }
    Ok((name.to_owned(), wanted))
}

/// The optional versions to serve. A version's own entry wins over that of its level.
pub fn served(entries: &[(String, bool)]) -> Vec<String> {
    let given = |name: &str| entries.iter().rfind(|(given, _)| given == name).map(|(_, wanted)| *wanted);
    let is_wanted = |version: &String| {
        let levels = LEVELS.iter().filter(|(_, text)| version.contains(text)).map(|(level, _)| *level);
        [version.as_str()].into_iter().chain(levels).find_map(given).unwrap_or(false)
    };
    optional().into_iter().filter(is_wanted).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn entries_switch_optional_versions_or_ask_for_what_is_so() {
        let entries = ["certificates.k8s.io/v1beta1=false", "api/all", "apps/v1=true", "batch/v1beta1=false"];
        assert_eq!(served(&entries.map(|entry| parse(entry).unwrap())), ["scheduling.k8s.io/v1beta1"]);

        for refused in ["apps/v1=false", "apps/v1/daemonsets=false", "api/all=false", "batch/v1beta1=true"] {
            assert!(parse(refused).is_err(), "{refused}");
        }
    }
}
