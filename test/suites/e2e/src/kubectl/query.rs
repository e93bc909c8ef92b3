//! The lines of `kubectl get` that a wait can watch and answer by itself.

use apimachinery::jsonpath::JsonPath;
use apis::resource::ResourceRow;
use conformance::kubectl::words;
use kube::api::{ListParams, WatchParams};
use kube::core::Request;
use serde_json::Value;

pub enum Query {
    /// `get --raw PATH`
    Raw(String),
    /// `get KIND [NAME]`, for one built-in kind.
    Objects(ObjectQuery),
}

pub struct ObjectQuery {
    row: &'static ResourceRow,
    name: Option<String>,
    options: Options,
    /// Only kubectl can print the other formats.
    format: Option<Format>,
}

#[derive(Default)]
struct Options {
    namespace: Option<String>,
    all_namespaces: bool,
    labels: String,
    fields: String,
    ignores_missing: bool,
    output: String,
    raw: Option<String>,
}

enum Format {
    Json,
    Name,
    /// Texts, each followed by the values at a path, and a last text.
    Template(Vec<(String, JsonPath)>, String),
}

impl Query {
    /// Returns `None` for other commands, kinds and options.
    pub fn parse(line: &str) -> Option<Self> {
        let (mut options, operands) = Options::parse(line)?;
        let operands: Vec<&str> = operands.iter().map(String::as_str).collect();
        let (kind, name) = match operands[..] {
            ["get"] => return options.raw.take().map(Self::Raw),
            ["get", kind] => (kind, None),
            ["get", kind, name] => (kind, Some(name.to_owned())),
            _ => return None,
        };

        let is_named =
            |row: &&ResourceRow| [row.plural, row.singular].contains(&kind) || row.short_names.contains(&kind);
        // Events are in two groups, and kubectl prefers the core group.
        let row = apis::all().iter().filter(is_named).min_by_key(|row| row.group)?;
        Some(Self::Objects(ObjectQuery { row, name, format: Format::parse(&options.output), options }))
    }

    /// The watch that has an event whenever the output changes.
    pub fn watch_url(&self) -> Option<String> {
        let Self::Objects(query) = self else { return None };
        let fields = query.name.as_ref().map_or(query.options.fields.clone(), |name| format!("metadata.name={name}"));
        let parameters = WatchParams::default().labels(&query.options.labels).fields(&fields).disable_bookmarks();
        Some(Request::new(query.collection()).watch(&parameters, "").ok()?.uri().to_string())
    }

    pub fn has_known_output(&self) -> bool {
        !matches!(self, Self::Objects(ObjectQuery { format: None, .. }))
    }

    /// Returns what kubectl would print.
    pub async fn answer(&self, client: &kube::Client) -> anyhow::Result<String> {
        match self {
            Self::Raw(path) => Ok(client.request_text(hyper::Request::get(path).body(Vec::new())?).await?),
            Self::Objects(query) => query.answer(client).await,
        }
    }
}

impl ObjectQuery {
    fn collection(&self) -> String {
        let ResourceRow { group, plural, versions, namespaced, .. } = self.row;
        let root = if group.is_empty() { "/api".to_owned() } else { format!("/apis/{group}") };
        let namespace = self.options.namespace.as_deref().unwrap_or("default");
        let is_in_namespace = *namespaced && !self.options.all_namespaces;
        let place = if is_in_namespace { format!("/namespaces/{namespace}") } else { String::new() };
        format!("{root}/{}{place}/{plural}", versions[0])
    }

    async fn answer(&self, client: &kube::Client) -> anyhow::Result<String> {
        let collection = Request::new(self.collection());
        let request = match &self.name {
            Some(name) => collection.get(name, &kube::api::GetParams::default())?,
            None => {
                collection.list(&ListParams::default().labels(&self.options.labels).fields(&self.options.fields))?
            }
        };
        let text = match client.request_text(request).await {
            Err(kube::Error::Api(status)) if status.code == 404 && self.options.ignores_missing => {
                return Ok(String::new());
            }
            text => text?,
        };

        Ok(match &self.format {
            Some(Format::Name) => self.names(&serde_json::from_str(&text)?),
            Some(Format::Template(parts, end)) => {
                let answer = serde_json::from_str(&text)?;
                parts.iter().map(|(before, path)| format!("{before}{}", values(path, &answer))).collect::<String>()
                    + end
            }
            Some(Format::Json) | None => text,
        })
    }

    fn names(&self, answer: &Value) -> String {
        let kind = format!("{}.{}", self.row.kind.to_lowercase(), self.row.group);
        let objects = if self.name.is_some() { std::slice::from_ref(answer) } else { items(answer) };
        let names = objects.iter().filter_map(|object| object["metadata"]["name"].as_str());
        names.map(|name| format!("{}/{name}\n", kind.trim_end_matches('.'))).collect()
    }
}

/// The items of a list.
pub fn items(list: &Value) -> &[Value] {
    list["items"].as_array().map_or(&[], Vec::as_slice)
}

fn values(path: &JsonPath, answer: &Value) -> String {
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);
    path.find_all(answer).into_iter().map(text).collect::<Vec<_>>().join(" ")
}

impl Options {
    /// Also returns the words that are no options.
    fn parse(line: &str) -> Option<(Self, Vec<String>)> {
        let mut options = Self::default();
        let mut operands = Vec::new();
        let mut words = words(line).into_iter();
        while let Some(word) = words.next() {
            let (name, attached) = word.split_once('=').map_or((&*word, None), |(name, value)| (name, Some(value)));
            let mut value = || attached.map(str::to_owned).or_else(|| words.next());
            match name {
                "-n" => options.namespace = Some(value()?),
                "-A" => options.all_namespaces = true,
                "-l" => options.labels = value()?,
                "--field-selector" => options.fields = value()?,
                "--ignore-not-found" => options.ignores_missing = true,
                "-o" => options.output = value()?,
                "--raw" => options.raw = Some(value()?),
                _ if name.starts_with('-') => return None,
                _ => operands.push(word),
            }
        }
        Some((options, operands))
    }
}

impl Format {
    fn parse(output: &str) -> Option<Self> {
        let mut rest = match output {
            "json" => return Some(Self::Json),
            "name" => return Some(Self::Name),
            _ => output.strip_prefix("jsonpath=")?,
        };

        let mut parts = Vec::new();
        while let Some((before, after)) = rest.split_once('{') {
            // What begins otherwise is `range`, `end` or a quoted text.
            let (path, after) = after.split_once('}').filter(|(path, _)| path.starts_with('.'))?;
            parts.push((before.to_owned(), JsonPath::parse(path).ok()?));
            rest = after;
        }
        Some(Self::Template(parts, rest.to_owned()))
    }
}
