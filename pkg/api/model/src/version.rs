//! One served version of a resource.

use std::cmp::Reverse;

use apimachinery::patch::TypeId;

use crate::{Subresource, TableColumn};

pub struct ServedVersion {
    pub name: &'static str,
    /// The type of its objects, for merges; `None` means that types are deduced from the values.
    pub root: Option<TypeId>,
    pub subresources: Vec<Subresource>,
    pub scale: ScalePaths,
    pub columns: Vec<TableColumn>,
    /// The warning for every request to a deprecated version.
    pub deprecation: Option<String>,
}

/// The fields behind the `scale` endpoint: paths with `/` between the names.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScalePaths {
    pub replicas: String,
    pub status_replicas: String,
    /// `None` if the kind has no selector.
    pub selector: Option<String>,
}

impl Default for ScalePaths {
    /// The fields of built-in kinds.
    fn default() -> Self {
        let text = str::to_owned;
        Self {
            replicas: text("spec/replicas"),
            status_replicas: text("status/replicas"),
            selector: Some(text("spec/selector")),
        }
    }
}

/// A sort key for versions, in Kubernetes' order: stable before beta before alpha, each by number, then all other names
/// alphabetically: `v10` > `v2` > `v1beta1` > `v1alpha2` > `bar` > `foo`.
pub fn priority(version: &str) -> (u8, u32, u32, Reverse<String>) {
    let other = || (0, 0, 0, Reverse(version.to_owned()));
    let Some(text) = version.strip_prefix('v') else { return other() };
    let digits = text.bytes().take_while(u8::is_ascii_digit).count();
    let (major, rest) = text.split_at(digits);
    let Ok(major) = major.parse() else { return other() };
    if rest.is_empty() {
        return (3, major, 0, Reverse(String::new()));
    }
    let stages = [("beta", 2), ("alpha", 1)];
    let stage = stages.iter().find_map(|(name, stage)| Some((*stage, rest.strip_prefix(name)?.parse().ok()?)));
    stage.map_or_else(other, |(stage, minor)| (stage, major, minor, Reverse(String::new())))
}

impl ServedVersion {
    pub fn subresource(&self, name: &str) -> Option<&Subresource> {
        self.subresources.iter().find(|s| s.name == name)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn versions_are_sorted_like_upstreams() {
        let sorted = ["v10", "v2", "v1", "v11beta2", "v10beta3", "v3beta1", "v12alpha1", "v11alpha2", "foo1", "foo10"];
        let mut mixed = sorted;
        mixed.reverse();
        mixed.sort_by_key(|version| Reverse(priority(version)));
        assert_eq!(mixed, sorted);
    }
}
