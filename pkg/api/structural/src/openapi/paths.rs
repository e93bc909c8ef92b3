//! The requests that a custom kind supports.

use apimachinery::tree::JsonFields;
use serde_json::{Map, Value, json};

use super::schemas::OpenApiVersion;
use super::{META, PublishedKind, SharedOpenApiParts};

/// Media types of request and response bodies.
const MEDIA: [&str; 2] = ["application/json", "application/yaml"];
const PATCHES: [&str; 3] =
    ["application/apply-patch+yaml", "application/json-patch+json", "application/merge-patch+json"];

const LIST: &[&str] = &[
    "allowWatchBookmarks",
    "continue",
    "fieldSelector",
    "labelSelector",
    "limit",
    "resourceVersion",
    "resourceVersionMatch",
    "sendInitialEvents",
    "timeoutSeconds",
    "watch",
];
const DELETE: &[&str] = &[
    "dryRun",
    "gracePeriodSeconds",
    "ignoreStoreReadErrorWithClusterBreakingPotential",
    "orphanDependents",
    "propagationPolicy",
];
const WRITE: &[&str] = &["dryRun", "fieldManager", "fieldValidation"];
const PATCH: &[&str] = &["dryRun", "fieldManager", "fieldValidation", "force"];

/// A kind of request.
struct Verb {
    method: &'static str,
    action: &'static str,
    /// The verb in names of operations: `list`, `read`.
    word: &'static str,
    parameters: &'static [&'static str],
    codes: &'static [(&'static str, &'static str)],
}

const OK: (&str, &str) = ("200", "OK");
const CREATED: (&str, &str) = ("201", "Created");
const ACCEPTED: (&str, &str) = ("202", "Accepted");

const fn verb(
    method: &'static str,
    action: &'static str,
    word: &'static str,
    parameters: &'static [&'static str],
    codes: &'static [(&'static str, &'static str)],
) -> Verb {
    Verb { method, action, word, parameters, codes }
}

const OF_ALL: &[Verb] = &[verb("get", "list", "list", LIST, &[OK])];
const OF_COLLECTION: &[Verb] = &[
    verb("get", "list", "list", LIST, &[OK]),
    verb("post", "post", "create", WRITE, &[OK, CREATED, ACCEPTED]),
    verb("delete", "deletecollection", "deletecollection", LIST, &[OK]),
];
const OF_OBJECT: &[Verb] = &[
    verb("get", "get", "read", &["resourceVersion"], &[OK]),
    verb("put", "put", "replace", WRITE, &[OK, CREATED]),
    verb("delete", "delete", "delete", DELETE, &[OK, ACCEPTED]),
    verb("patch", "patch", "patch", PATCH, &[OK]),
];
const OF_PART: &[Verb] = &[
    verb("get", "get", "read", &["resourceVersion"], &[OK]),
    verb("put", "put", "replace", WRITE, &[OK, CREATED]),
    verb("patch", "patch", "patch", PATCH, &[OK]),
];

/// Joins the parts of a name in camel case: `certManagerIo`.
fn camel(text: &str, capital: bool) -> String {
    let mut joined = String::with_capacity(text.len());
    let mut capital = capital;
    for sign in text.chars() {
        if !sign.is_ascii_alphanumeric() && sign != '_' {
            capital = true;
        } else {
            joined.push(if capital { sign.to_ascii_uppercase() } else { sign });
            capital = false;
        }
    }
    joined
}

fn content(media: &[&str], definition: &str) -> Value {
    let schema = json!({ "schema": { "$ref": format!("{}{definition}", OpenApiVersion::V3.prefix()) } });
    media.iter().map(|media| ((*media).to_owned(), schema.clone())).collect()
}

impl PublishedKind<'_> {
    /// All paths of the kind, in v3 form.
    pub fn paths(&self, shared: &SharedOpenApiParts) -> Map<String, Value> {
        let root = format!("/apis/{}/{}", self.group, self.version);
        let plural = self.name("plural");
        let is_namespaced = self.spec.text("scope") == "Namespaced";
        let collection = if is_namespaced {
            format!("{root}/namespaces/{{namespace}}/{plural}")
        } else {
            format!("{root}/{plural}")
        };
        let object = format!("{collection}/{{name}}");
        let mut paths = Map::new();
        if is_namespaced {
            paths.insert(format!("{root}/{plural}"), self.path(shared, OF_ALL, "", Some("ForAllNamespaces"), &[]));
        }
        let mut path: Vec<&str> = if is_namespaced { vec!["namespace"] } else { Vec::new() };
        paths.insert(collection, self.path(shared, OF_COLLECTION, "", None, &path));
        path.insert(0, "name");
        paths.insert(object.clone(), self.path(shared, OF_OBJECT, "", None, &path));
        for part in ["status", "scale"].into_iter().filter(|part| self.own.field("subresources").has(part)) {
            paths.insert(format!("{object}/{part}"), self.path(shared, OF_PART, part, None, &path));
        }
        paths
    }

    /// One path. Parameters that all its operations share are beside them.
    fn path(
        &self,
        shared: &SharedOpenApiParts,
        verbs: &[Verb],
        part: &str,
        suffix: Option<&str>,
        path: &[&str],
    ) -> Value {
        let is_common = |name: &&str| verbs.len() == 1 && verbs[0].parameters.contains(name);
        let mut common: Vec<&str> = path.iter().copied().chain(["pretty"]).collect();
        common.extend(verbs[0].parameters.iter().copied().filter(|name| is_common(name)));
        common.sort();
        let parameter = |name: &&str| {
            let mut parameter = shared.parameters.get(*name).cloned().unwrap_or_else(|| json!({ "name": name }));
            if *name == "name" {
                parameter["description"] = format!("name of the {}", self.name("kind")).into();
            }
            parameter
        };
        let operation = |verb: &Verb| {
            let mut operation = self.operation(verb, part, suffix);
            let own: Vec<Value> = verb.parameters.iter().filter(|name| !is_common(name)).map(parameter).collect();
            if !own.is_empty() {
                operation["parameters"] = own.into();
            }
            (verb.method.to_owned(), operation)
        };
        let mut item: Map<String, Value> = verbs.iter().map(operation).collect();
        item.insert("parameters".to_owned(), common.iter().map(parameter).collect());
        Value::Object(item)
    }

    fn operation(&self, verb: &Verb, part: &str, suffix: Option<&str>) -> Value {
        let kind = self.name("kind");
        let subject =
            if part == "scale" { "io.k8s.api.autoscaling.v1.Scale".to_owned() } else { self.definition(kind) };
        let answer = match verb.action {
            "list" => self.definition(self.name("listKind")),
            "delete" | "deletecollection" => format!("{META}.Status"),
            _ => subject.clone(),
        };
        let mut responses: Map<String, Value> = verb
            .codes
            .iter()
            .map(|(code, text)| {
                ((*code).to_owned(), json!({ "description": text, "content": content(&MEDIA, &answer) }))
            })
            .collect();
        responses.insert("401".to_owned(), json!({ "description": "Unauthorized" }));
        let group = self.group.trim_end_matches(".k8s.io");
        let mut operation = json!({
            "tags": [format!("{}_{}", camel(group, false), camel(self.version, false))],
            "operationId": self.id(verb, part, suffix), "description": self.description(verb, part), "responses": responses,
            "x-kubernetes-action": verb.action,
            "x-kubernetes-group-version-kind": { "group": self.group, "version": self.version, "kind": kind },
        });
        match verb.action {
            "post" | "put" => {
                operation["requestBody"] = json!({ "required": true, "content": content(&MEDIA, &subject) });
            }
            "patch" => {
                let patch = content(&PATCHES, &format!("{META}.Patch"));
                operation["requestBody"] = json!({ "required": true, "content": patch });
            }
            "delete" => {
                operation["requestBody"] = json!({ "content": content(&MEDIA, &format!("{META}.DeleteOptions")) });
            }
            _ => {}
        }
        operation
    }

    /// `readExampleComV1NamespacedFooStatus`.
    fn id(&self, verb: &Verb, part: &str, suffix: Option<&str>) -> String {
        let (word, more) = match verb.word {
            "deletecollection" => ("delete", "Collection"),
            word => (word, ""),
        };
        let group_version = camel(self.group.trim_end_matches(".k8s.io"), true) + &camel(self.version, true);
        let scope = if self.spec.text("scope") == "Namespaced" && suffix.is_none() { "Namespaced" } else { "" };
        let kind = self.name("kind");
        let suffix = suffix.unwrap_or_default();
        format!("{word}{group_version}{more}{scope}{kind}{}{suffix}", camel(part, true))
    }

    fn description(&self, verb: &Verb, part: &str) -> String {
        let kind = self.name("kind");
        let article = match kind {
            // Plurals have no article.
            kind if kind.ends_with('s') && !kind.ends_with("ss") => "",
            kind if kind.starts_with(['A', 'E', 'I', 'O', 'U']) => "an ",
            _ => "a ",
        };
        let of = if part.is_empty() { String::new() } else { format!("{part} of ") };
        match verb.word {
            "list" => format!("list objects of kind {kind}"),
            "deletecollection" => format!("delete collection of {kind}"),
            "create" | "delete" => format!("{} {article}{kind}", verb.word),
            "patch" => format!("partially update {of}the specified {kind}"),
            word => format!("{word} {of}the specified {kind}"),
        }
    }
}
