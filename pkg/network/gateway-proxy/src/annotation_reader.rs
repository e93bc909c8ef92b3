//! Takes annotations one by one, and reports those that are invalid or that nothing has taken.

use std::collections::BTreeMap;

use families::parse_range;
use ipnet::IpNet;

use crate::notices::EventNotice;
use crate::protections::may_protect;
use crate::variables::VariableTemplate;

pub const NGINX: &str = "nginx.ingress.kubernetes.io/";
pub const TRAEFIK: &str = "traefik.ingress.kubernetes.io/";

pub struct AnnotationReader<'a> {
    /// The annotations that nothing has applied yet.
    left: BTreeMap<String, &'a str>,
    notices: Vec<EventNotice>,
}

impl<'a> AnnotationReader<'a> {
    pub fn new(annotations: impl Iterator<Item = (&'a String, &'a String)>) -> Self {
        // Traefik reads its names in any case.
        let name = |key: &String| if key.starts_with(TRAEFIK) { key.to_ascii_lowercase() } else { key.clone() };
        Self { left: annotations.map(|(key, value)| (name(key), value.trim())).collect(), notices: Vec::new() }
    }

    pub fn is_empty(&self) -> bool {
        self.left.is_empty()
    }

    /// Whether an annotation that nothing has taken begins with `start`.
    pub fn has_any(&self, start: &str) -> bool {
        self.left.keys().any(|key| key.starts_with(start))
    }

    /// Takes all that begin with `start`, without reading them.
    pub fn skip(&mut self, start: &str) {
        self.left.retain(|key, _| !key.starts_with(start));
    }

    pub fn take<T>(&mut self, key: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        let text = self.left.remove(key).filter(|text| !text.is_empty())?;
        let parsed = parse(text);
        if parsed.is_none() {
            self.report(
                may_protect(key),
                format!("the annotation {key} has a value that the Ingress controller cannot apply"),
            );
        }
        parsed
    }

    pub fn nginx<T>(&mut self, name: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        self.take(&format!("{NGINX}{name}"), parse)
    }

    pub fn traefik<T>(&mut self, name: &str, parse: impl FnOnce(&str) -> Option<T>) -> Option<T> {
        self.take(&format!("{TRAEFIK}{name}"), parse)
    }

    pub fn text(&mut self, name: &str) -> Option<String> {
        self.nginx(name, |text| Some(text.to_owned()))
    }

    /// Reads a text with variables. If that fails, `closes` tells whether the route must not work without it.
    pub fn template(&mut self, name: &str, closes: bool) -> Option<VariableTemplate> {
        let text = self.text(name)?;
        self.parse_template(name, &text, closes)
    }

    pub fn parse_template(&mut self, name: &str, text: &str, closes: bool) -> Option<VariableTemplate> {
        let report = |error| self.report(closes, format!("the annotation {NGINX}{name} cannot be applied: {error}"));
        VariableTemplate::new(text).map_err(report).ok()
    }

    pub fn report(&mut self, closes: bool, problem: String) {
        self.notices.push(if closes { EventNotice::Closed(problem) } else { EventNotice::Ignored(problem) });
    }

    /// Reports the annotations that nothing has read. `closes_if_unread` judges them by key and value.
    pub fn finish(mut self, closes_if_unread: fn(&str, &str) -> bool) -> Vec<EventNotice> {
        for (key, value) in std::mem::take(&mut self.left) {
            self.report(
                closes_if_unread(&key, value),
                format!("the Ingress controller does not apply the annotation {key}"),
            );
        }
        self.notices
    }
}

pub fn list(text: &str) -> impl Iterator<Item = &str> {
    text.split(',').map(str::trim).filter(|item| !item.is_empty())
}

/// The spellings of Go's `strconv.ParseBool`.
pub fn flag(text: &str) -> Option<bool> {
    match text.to_ascii_lowercase().as_str() {
        "true" | "t" | "1" => Some(true),
        "false" | "f" | "0" => Some(false),
        _ => None,
    }
}

pub fn number<T: std::str::FromStr>(text: &str) -> Option<T> {
    text.parse().ok()
}

pub fn ranges(text: &str) -> Option<Vec<IpNet>> {
    list(text).map(parse_range).collect()
}
