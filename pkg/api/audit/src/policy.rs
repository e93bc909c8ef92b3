//! `audit.k8s.io/v1` `Policy`: the first rule that matches a request says how much of it is recorded.

use apimachinery::decode::decode_yaml_file;
use auth::RequestAttributes;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize)]
pub enum Level {
    None,
    Metadata,
    Request,
    RequestResponse,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize)]
pub enum Stage {
    RequestReceived,
    /// Only for long-running requests, and for those that fail to authenticate.
    ResponseStarted,
    ResponseComplete,
    Panic,
}

/// Why a file is not a policy.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PolicyError {
    #[error("{0}")]
    Syntax(String),
    #[error("it must have apiVersion audit.k8s.io/v1 and kind Policy")]
    Kind,
    #[error("it has no rules")]
    Empty,
    #[error("rules[{0}]: {1}")]
    Rule(usize, &'static str),
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
pub struct Policy {
    api_version: String,
    kind: String,
    #[serde(rename = "metadata")]
    _metadata: IgnoredAny,
    rules: Vec<Rule>,
    omit_stages: Vec<Stage>,
    omit_managed_fields: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct Rule {
    level: Option<Level>,
    users: Vec<String>,
    user_groups: Vec<String>,
    verbs: Vec<String>,
    resources: Vec<GroupResources>,
    namespaces: Vec<String>,
    #[serde(rename = "nonResourceURLs")]
    non_resource_urls: Vec<String>,
    omit_stages: Vec<Stage>,
    omit_managed_fields: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct GroupResources {
    group: String,
    resources: Vec<String>,
    resource_names: Vec<String>,
}

/// The policy's decision about a request.
pub(crate) struct PolicyDecision {
    pub level: Level,
    pub omit_stages: Vec<Stage>,
    pub omit_managed_fields: bool,
}

impl Policy {
    /// Reads YAML or JSON. An unknown field is an error: a misspelt condition would make its rule match more.
    pub fn read(bytes: &[u8]) -> Result<Self, PolicyError> {
        let mut tree = decode_yaml_file(bytes).map_err(|error| PolicyError::Syntax(error.to_string()))?.object;
        drop_nulls(&mut tree);
        let policy: Self =
            apimachinery::json::from_value(&tree).map_err(|error| PolicyError::Syntax(error.to_string()))?;
        if (policy.api_version.as_str(), policy.kind.as_str()) != ("audit.k8s.io/v1", "Policy") {
            return Err(PolicyError::Kind);
        }
        if let Some(error) =
            policy.rules.iter().enumerate().find_map(|(at, rule)| Some(PolicyError::Rule(at, rule.fault()?)))
        {
            return Err(error);
        }
        if policy.rules.is_empty() { Err(PolicyError::Empty) } else { Ok(policy) }
    }

    pub(crate) fn choose(&self, a: &RequestAttributes<'_>) -> PolicyDecision {
        let rule = self.rules.iter().find(|rule| rule.matches(a));
        PolicyDecision {
            level: rule.and_then(|rule| rule.level).unwrap_or(Level::None),
            omit_stages: rule.iter().flat_map(|rule| &rule.omit_stages).chain(&self.omit_stages).copied().collect(),
            omit_managed_fields: rule.and_then(|rule| rule.omit_managed_fields).unwrap_or(self.omit_managed_fields),
        }
    }
}

/// A key without a value means the same as none.
fn drop_nulls(tree: &mut serde_json::Value) {
    if let Some(map) = tree.as_object_mut() {
        map.retain(|_, value| !value.is_null());
        map.values_mut().for_each(drop_nulls);
    }
    tree.as_array_mut().into_iter().flatten().for_each(drop_nulls);
}

/// An empty list allows every name.
fn allows(names: &[String], name: &str) -> bool {
    names.is_empty() || names.iter().any(|one| one == name)
}

impl Rule {
    fn fault(&self) -> Option<&'static str> {
        let is_path = |url: &String| url == "*" || (url.starts_with('/') && !url.trim_end_matches('*').contains('*'));
        let lacks_resources = |of: &GroupResources| of.resources.is_empty() && !of.resource_names.is_empty();
        match () {
            () if self.level.is_none() => Some("level is required"),
            () if !self.non_resource_urls.iter().all(is_path) => {
                Some("nonResourceURLs must begin with / and may only end with *")
            }
            () if self.resources.iter().any(lacks_resources) => Some("resourceNames need at least one resource"),
            () if self.is_for_resources() && !self.non_resource_urls.is_empty() => {
                Some("a rule cannot apply to both resources and nonResourceURLs")
            }
            () => None,
        }
    }

    fn is_for_resources(&self) -> bool {
        !self.namespaces.is_empty() || !self.resources.is_empty()
    }

    fn matches(&self, a: &RequestAttributes<'_>) -> bool {
        let is_in_group = self.user_groups.is_empty() || self.user_groups.iter().any(|group| a.user.in_group(group));
        if !allows(&self.users, &a.user.name) || !is_in_group || !allows(&self.verbs, a.verb) {
            return false;
        }
        if self.is_for_resources() {
            let is_listed = self.resources.is_empty() || self.resources.iter().any(|of| of.matches(a));
            return a.resource_request && allows(&self.namespaces, a.namespace) && is_listed;
        }
        let is_path = |url: &String| url.strip_suffix('*').map_or(url == a.path, |start| a.path.starts_with(start));
        self.non_resource_urls.is_empty() || (!a.resource_request && self.non_resource_urls.iter().any(is_path))
    }
}

impl GroupResources {
    fn matches(&self, a: &RequestAttributes<'_>) -> bool {
        let is_meant = |name: &String| match name.split_once('/') {
            None => name == "*" || (name == a.resource && a.subresource.is_empty()),
            Some((resource, "*")) => resource == a.resource,
            Some((resource, sub)) => (resource == "*" || resource == a.resource) && sub == a.subresource,
        };
        (self.group == a.api_group || self.group == "*")
            && (self.resources.is_empty()
                || (allows(&self.resource_names, a.name) && self.resources.iter().any(is_meant)))
    }
}

#[cfg(test)]
mod tests {
    use apimachinery::UserInfo;

    use super::*;

    fn read(rules: &str) -> Result<Policy, PolicyError> {
        Policy::read(format!("\u{feff}apiVersion: audit.k8s.io/v1\r\nkind: Policy\r\nrules: {rules}").as_bytes())
    }

    #[test]
    fn the_first_rule_that_matches_decides() {
        let policy = read(
            "[{level: None, users: [quiet]}, {level: None, nonResourceURLs: ['/healthz*']},
              {level: RequestResponse, resources: [{resources: [pods, '*/scale']}], namespaces: [a]},
              {level: Request, verbs: [get], resources: [{group: apps}, {resources: [secrets], resourceNames: [one]}]},
              {level: Metadata, userGroups: ['system:authenticated']}]",
        );
        let policy = policy.unwrap();
        let bob = UserInfo::new("bob", []);
        let quiet = UserInfo::new("quiet", []);
        let get = |group, resource| RequestAttributes::resource(&bob, "get", group, resource).in_namespace("a");
        let anonymous = UserInfo::anonymous();
        for (asked, level) in [
            (get("", "pods"), Level::RequestResponse),
            (get("", "pods").sub("log"), Level::Metadata),
            (get("", "pods").in_namespace("b"), Level::Metadata),
            (get("", "replicationcontrollers").sub("scale"), Level::RequestResponse),
            (get("apps", "deployments"), Level::Request),
            (get("", "secrets").named("one"), Level::Request),
            (get("", "secrets").named("two"), Level::Metadata),
            (RequestAttributes::resource(&quiet, "get", "", "pods"), Level::None),
            (RequestAttributes::non_resource(&bob, "get", "/healthz/ping"), Level::None),
            (RequestAttributes::non_resource(&anonymous, "get", "/version"), Level::None),
        ] {
            assert_eq!(policy.choose(&asked).level, level, "{asked:?}");
        }
    }

    #[test]
    fn mistakes_are_named() {
        for (rules, text) in [
            ("[]", "it has no rules"),
            ("[{users: [a]}]", "rules[0]: level is required"),
            ("[{level: All}]", "unknown variant `All`"),
            ("[{level: None, user: [a]}]", "unknown field `user`"),
            ("[{level: None, nonResourceURLs: [healthz]}]", "must begin with /"),
        ] {
            let error = read(rules).unwrap_err().to_string();
            assert!(error.contains(text), "{error}");
        }
    }
}
