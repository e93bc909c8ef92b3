//! Finds the names and addresses in a copy's configuration that lead to the original, and rewrites the certain ones.
//!
//! Its results have only the names that it has recognised, and never other parts of a Secret.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::text;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use export::built_in_kind;
use serde_json::Value;

use super::network::hosts_of;
use crate::plan::objects::ObjectSet;

/// These fields name objects, files and images, so no pod connects to what they say.
const NO_ADDRESSES: [&str; 10] = [
    "claimName",
    "image",
    "key",
    "labels",
    "matchExpressions",
    "matchLabels",
    "name",
    "secretName",
    "selector",
    "serviceName",
];

pub(super) struct OriginalNames<'a> {
    from: &'a str,
    to: &'a str,
    /// The namespaces and names of the Services that may have data of the original.
    services: BTreeSet<(&'a str, &'a str)>,
    /// The addresses of those Services and the hosts of the original's routes, each with a description of its owner.
    addresses: BTreeMap<&'a str, String>,
    /// The node ports of the original, each with a description of its Service.
    node_ports: BTreeMap<String, String>,
}

/// A run of the characters that a host name or an IPv4 address can have, with the text around it.
struct Word<'a> {
    before: &'a str,
    text: &'a str,
    after: &'a str,
}

fn words(all: &str) -> impl Iterator<Item = Word<'_>> {
    let mut start = 0;
    all.split_inclusive(is_separator).filter_map(move |piece| {
        let text = piece.trim_end_matches(is_separator).trim_end_matches('.');
        let word = Word { before: &all[..start], text, after: &all[start + text.len()..] };
        start += piece.len();
        (!text.is_empty()).then_some(word)
    })
}

fn is_separator(sign: char) -> bool {
    !(sign.is_ascii_alphanumeric() || sign == '-' || sign == '.')
}

impl Word<'_> {
    fn labels(&self) -> Vec<String> {
        self.text.split('.').map(str::to_ascii_lowercase).collect()
    }

    /// Whether it has a scheme or a port. Otherwise `db.shop` may be a file, a table or a mail domain.
    fn is_surely_a_host(&self) -> bool {
        let port = self.after.strip_prefix(':');
        self.before.ends_with("://") || port.is_some_and(|port| port.starts_with(|sign: char| sign.is_ascii_digit()))
    }
}

impl<'a> OriginalNames<'a> {
    /// `known` are the saved and the present objects outside the copy.
    pub fn new(from: &'a str, to: &'a str, known: &[&'a Value], live: &'a ObjectSet) -> Self {
        let mut names =
            Self { from, to, services: BTreeSet::new(), addresses: BTreeMap::new(), node_ports: BTreeMap::new() };
        for service in known.iter().filter(|object| built_in_kind(object) == "Service") {
            let namespace = service.namespace();
            if namespace != "kube-system" && (namespace, service.name()) != ("default", "kubernetes") {
                names.add_service(service, &format!("service/{} in the namespace {namespace}", service.name()));
            }
        }
        for (name, route) in live.within(from) {
            let owned = hosts_of(route).into_iter().map(|host| (host, format!("{name} in the namespace {from}")));
            names.addresses.extend(owned);
        }
        names.addresses.retain(|address, _| address.contains(['.', ':']));
        names
    }

    fn add_service(&mut self, service: &'a Value, owner: &str) {
        self.services.insert((service.namespace(), service.name()));
        let mut addresses =
            Vec::from_iter(service.array_at("spec/clusterIPs").iter().chain(service.at("spec/clusterIP")));
        if service.namespace() == self.from {
            let balancers = service.array_at("status/loadBalancer/ingress").iter();
            addresses.extend(
                balancers.flat_map(|it| [&it["ip"], &it["hostname"]]).chain(service.array_at("spec/externalIPs")),
            );
            let ports = service.array_at("spec/ports").iter().filter_map(|port| port["nodePort"].as_u64());
            self.node_ports.extend(ports.map(|port| (port.to_string(), owner.to_owned())));
        }
        self.addresses.extend(addresses.into_iter().map(|address| (text(address), owner.to_owned())));
    }

    /// Whether the host is a Service of the new namespace.
    pub fn is_in_copy(&self, host: &str) -> bool {
        Vec::from_iter(host.split('.')).windows(2).any(|pair| pair == [self.to, "svc"])
    }

    /// Gives the new namespace to each name that is surely one of the original's Services. Returns the old names.
    pub fn rewrite(&self, object: &mut Value) -> BTreeSet<String> {
        let mut rewritten = BTreeSet::new();
        visit_texts(object, &mut |_, text| self.rewrite_text(text, &mut rewritten));
        rewritten
    }

    /// `None` if the text stays as it is.
    fn rewrite_text(&self, text: &str, rewritten: &mut BTreeSet<String>) -> Option<String> {
        let mut changed = String::new();
        let mut copied_until = 0;
        for word in words(text) {
            let Some(index) = self.certain_namespace_in(&word) else { continue };
            let mut labels = Vec::from_iter(word.text.split('.'));
            rewritten.insert(labels[index.saturating_sub(1)..labels.len().min(index + 2)].join("."));
            labels[index] = self.to;
            changed += &text[copied_until..word.before.len()];
            changed += &labels.join(".");
            copied_until = text.len() - word.after.len();
        }
        (copied_until > 0).then(|| changed + &text[copied_until..])
    }

    /// The position of the old namespace among the labels of `SERVICE.NAMESPACE.svc`, or of a host `SERVICE.NAMESPACE`.
    fn certain_namespace_in(&self, word: &Word<'_>) -> Option<usize> {
        let labels = word.labels();
        match &labels[..] {
            [.., service, namespace] if namespace == self.from && self.services.contains(&(namespace, service)) => {
                word.is_surely_a_host().then_some(labels.len() - 1)
            }
            _ => {
                let index = labels.windows(2).position(|pair| pair == [self.from, "svc"])?;
                (index > 0 || !word.before.ends_with('_')).then_some(index)
            }
        }
    }

    /// Describes each name and address in the object that may lead to the original.
    pub fn find(&self, object: &Value) -> BTreeSet<String> {
        let mut found = BTreeSet::new();
        // The annotations and the status of an object do not reach its pods.
        let mut contents = object.clone();
        if let Some(parts) = contents.as_object_mut() {
            parts.retain(|part, _| part != "metadata" && part != "status");
        }
        visit_texts(&mut contents, &mut |key, text| {
            self.find_in_text(key, text, &mut found);
            None
        });
        found
    }

    fn find_in_text(&self, key: &str, text: &str, found: &mut BTreeSet<String>) {
        let mut previous = words(key).last().map_or("", |word| word.text);
        for word in words(text) {
            found.extend(self.describe(&word, previous));
            previous = word.text;
        }

        let is_outside_ipv6 = |sign: char| !sign.is_ascii_hexdigit() && sign != ':';
        for address in text.split(is_outside_ipv6).filter(|word| word.contains(':')) {
            found.extend(self.addresses.get(address).map(|owner| format!("{address}, an address of {owner}")));
        }
    }

    /// `previous` is the word before it, or the end of the name of its setting.
    fn describe(&self, word: &Word<'_>, previous: &str) -> Option<String> {
        let labels = word.labels();
        let host = labels.join(".");
        if let Some(owner) = self.addresses.get(host.as_str()) {
            return Some(format!("{host}, an address of {owner}"));
        }
        let previous = previous.to_ascii_lowercase();
        let is_port = word.before.ends_with(':') || previous.ends_with("port");
        if let Some(owner) = self.node_ports.get(&host).filter(|_| is_port) {
            return Some(format!("{host}, a node port of {owner}"));
        }

        let is_namespace = previous == "ns" || previous.trim_end_matches('s').ends_with("namespace");
        // The name of the Service may come from a variable, as in `$(DB).shop`.
        let follows_variable = word.before.ends_with([')', '}']) && host.strip_prefix('.') == Some(self.from);
        let is_qualified = labels.windows(2).any(|pair| pair[0] == self.from && ["svc", "pod"].contains(&&*pair[1]));
        let service = labels.windows(2).enumerate().find(|(index, pair)| {
            self.services.contains(&(&pair[1], &pair[0])) && labels.get(index + 2).is_none_or(|next| next == "svc")
        });
        match service {
            Some((_, pair)) => {
                Some(format!("{0}.{1}, which may be service/{0} in the namespace {1}", pair[0], pair[1]))
            }
            None if host == self.from && is_namespace || follows_variable || is_qualified => {
                Some(format!("the namespace {}", self.from))
            }
            None => None,
        }
    }
}

/// Takes the name of a setting and its text, and may return a new text.
type TextVisitor<'a> = dyn FnMut(&str, &str) -> Option<String> + 'a;

/// Visits every text of an object that may have an address. It decodes the data of Secrets, and binary data.
fn visit_texts(object: &mut Value, visit: &mut TextVisitor<'_>) {
    let encoded = if built_in_kind(object) == "Secret" { "data" } else { "binaryData" };
    let is_configuration = ["Secret", "ConfigMap"].contains(&built_in_kind(object));
    for (part, value) in object.as_object_mut().into_iter().flatten() {
        match value {
            // The user chooses these keys, so none of them is left out.
            Value::Object(entries) if is_configuration && part != "metadata" => {
                for (key, entry) in entries {
                    if part == encoded { visit_encoded(key, entry, visit) } else { visit_value(key, entry, visit) }
                }
            }
            _ => visit_value(part, value, visit),
        }
    }
}

fn visit_encoded(key: &str, value: &mut Value, visit: &mut TextVisitor<'_>) {
    let bytes = STANDARD.decode(text(value)).unwrap_or_default();
    match std::str::from_utf8(&bytes) {
        Ok(plain) => visit(key, plain).into_iter().for_each(|changed| *value = STANDARD.encode(changed).into()),
        // A name of another length would damage a binary format, so the name stays and is found later.
        Err(_) => drop(visit(key, &String::from_utf8_lossy(&bytes))),
    }
}

fn visit_value(key: &str, value: &mut Value, visit: &mut TextVisitor<'_>) {
    match value {
        Value::String(text) => visit(key, text).into_iter().for_each(|changed| *text = changed),
        Value::Array(items) => {
            // In a command line, each argument may name the next one.
            let mut key = key.to_owned();
            for item in items {
                visit_value(&key, item, visit);
                item.as_str().into_iter().for_each(|argument| argument.clone_into(&mut key));
            }
        }
        Value::Object(fields) => {
            let variable = fields.get("name").map(|name| text(name).to_owned());
            for (key, field) in fields.iter_mut().filter(|(key, _)| !NO_ADDRESSES.contains(&key.as_str())) {
                visit_value(variable.as_deref().filter(|_| key == "value").unwrap_or(key), field, visit);
            }
        }
        _ => {}
    }
}
