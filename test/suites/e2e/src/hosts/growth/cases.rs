//! Requests that can have any size.

use std::collections::HashSet;

use anyhow::Context as _;
use schema::fill::{FillShape, ObjectGenerator};
use serde_json::{Map, Value};

/// A random object has only some of its kind's fields.
const OBJECTS_PER_KIND: usize = 20;
const MARK: &str = "GROWN";
/// The fields by which items of lists are merged or compared.
const KEYS: &str = "name key type uid ip port containerPort mountPath devicePath topologyKey apiVersion kind path";

/// A request in which each `«part»` is repeated, with its number in place of `#`. `NAME` is new for each request.
#[derive(Clone)]
pub struct Case {
    pub name: String,
    pub method: String,
    pub content_type: String,
    pub path: String,
    pub body: String,
}

pub fn expand(template: &str, count: usize) -> String {
    let mut text = String::new();
    for (index, part) in template.split(['«', '»']).enumerate() {
        match (index % 2, part.contains('#')) {
            (0, _) => text.push_str(part),
            (_, false) => text.push_str(&part.repeat(count)),
            (_, true) => text.extend((1..=count).map(|number| part.replace('#', &number.to_string()))),
        }
    }
    text
}

pub fn written(text: &str) -> anyhow::Result<Vec<Case>> {
    let lines = text.lines().filter(|line| !line.is_empty() && !line.starts_with("//"));
    let mut abbreviations = Vec::new();
    let mut cases = Vec::new();
    for line in lines {
        let line = abbreviations
            .iter()
            .fold(line.to_owned(), |line, (short, long): &(String, String)| line.replace(short, long));
        if let Some((short, long)) = line.split_once(" := ") {
            abbreviations.push((short.to_owned(), long.to_owned()));
            continue;
        }
        let fields = <[String; 5]>::try_from(line.splitn(5, " | ").map(str::to_owned).collect::<Vec<_>>());
        let [name, method, content_type, path, body] =
            fields.ok().with_context(|| format!("not five fields: {line}"))?;
        cases.push(Case { name, method, content_type: format!("application/{content_type}"), path, body });
    }
    Ok(cases)
}

/// A dry run for each list, map and string of each kind. A field that several kinds share appears once.
pub fn of_kinds(random: &mut ObjectGenerator) -> Vec<Case> {
    let mut cases = Vec::new();
    let mut seen = HashSet::new();
    for (group, version, kind, root) in schema::roots() {
        let is_served = |row: &&apis::resource::ResourceRow| row.versions[0] == version && row.verbs.contains("create");
        let Some(row) = apis::by_kind(group, kind).filter(is_served) else { continue };
        let base = if group.is_empty() { "/api".to_owned() } else { format!("/apis/{group}") };
        let namespace = if row.namespaced { "/namespaces/default" } else { "" };
        let path = format!("{base}/{version}{namespace}/{}?dryRun=All", row.plural);
        for _ in 0..OBJECTS_PER_KIND {
            let mut object =
                ObjectGenerator::new(random.number(), FillShape::Canonical).object(group, version, kind, root);
            object["metadata"]["name"] = "grown".into();
            if let Some(all) = object["metadata"].as_object_mut() {
                all.retain(|key, _| key != "namespace" && key != "resourceVersion");
            }
            walk(&object, &mut vec![kind], &mut |fields, value| {
                // Below metadata, and far below the root, types are shared.
                let shared = match fields {
                    [_, "metadata", ..] => 1,
                    [_, _, _, _, _, ..] => fields.len() - 2 - usize::from(fields[fields.len() - 2..].contains(&"0")),
                    _ => 0,
                };
                if !seen.insert(fields[shared..].join(".")) {
                    return;
                }
                let mut marked = object.clone();
                marked
                    .pointer_mut(&format!("/{}", fields[1..].join("/")))
                    .into_iter()
                    .for_each(|place| *place = MARK.into());
                let body = marked.to_string().replace(['«', '»'], "").replace(&format!("\"{MARK}\""), &template(value));
                let method = "POST".to_owned();
                let content_type = "application/json".to_owned();
                cases.push(Case { name: fields.join("."), method, content_type, path: path.clone(), body });
            });
        }
    }
    cases
}

/// The keys of maps are random text, and those of structs are names in camel case.
fn is_field(key: &str) -> bool {
    key.len() > 1 && key.bytes().all(|byte| byte.is_ascii_alphabetic())
}

/// Visits each string, list and map with the names of the fields that lead there. "0" is the first item of a list.
fn walk<'a>(value: &'a Value, path: &mut Vec<&'a str>, visit: &mut impl FnMut(&[&'a str], &Value)) {
    let inner: Vec<(&str, &Value)> = match value {
        Value::Array(items) => items.iter().take(1).map(|first| ("0", first)).collect(),
        Value::Object(fields) => {
            fields.iter().map(|(key, value)| (key.as_str(), value)).filter(|(key, _)| is_field(key)).collect()
        }
        _ => Vec::new(),
    };
    let is_map = path.len() > 1 && value.as_object().is_some_and(|fields| fields.len() > inner.len());
    if is_map || value.is_string() || (value.is_array() && !inner.is_empty()) {
        visit(path, value);
    }
    for (name, value) in inner {
        path.push(name);
        walk(value, path, visit);
        path.pop();
    }
}

fn template(value: &Value) -> String {
    match value {
        Value::Array(items) => format!("[«{},»{}]", smallest(&items[0]), items[0]),
        Value::Object(entries) => {
            let value = entries.values().find(|value| !value.is_string()).map_or("\"1\"".to_owned(), smallest);
            format!("{{«\"k#\":{value},»\"k\":{value}}}")
        }
        _ => "\"«a»\"".to_owned(),
    }
}

/// The template of a short item that differs from all others.
fn smallest(item: &Value) -> String {
    match item {
        Value::String(_) => "\"a#\"".to_owned(),
        Value::Number(_) => "#".to_owned(),
        Value::Object(fields) => {
            let mut keys: Map<_, _> = fields.clone();
            keys.retain(|key, value| {
                KEYS.split(' ').any(|known| known == key) && (value.is_string() || value.is_number())
            });
            let keys: Vec<_> = keys.iter().map(|(key, value)| format!("\"{key}\":{}", smallest(value))).collect();
            format!("{{{}}}", keys.join(","))
        }
        Value::Array(_) => "[]".to_owned(),
        other => other.to_string(),
    }
}
