//! The parameters in the path and the query of a request.

use std::convert::Infallible;

use axum::extract::FromRequestParts;
use http::request::Parts;
use serde::Deserialize;

#[derive(Deserialize)]
pub struct ContainerPath {
    pub namespace: String,
    pub pod: String,
    /// Empty in a route for the whole pod.
    #[serde(default)]
    pub container: String,
}

/// Decoded parameters like `a=1&b=2`, in order. Unlike in `axum::extract::Query`, a name can repeat.
#[derive(Debug, Default)]
pub struct QueryParameters(Vec<(String, String)>);

impl QueryParameters {
    pub fn parse(text: &str) -> Self {
        Self(form_urlencoded::parse(text.as_bytes()).into_owned().collect())
    }

    pub fn get(&self, name: &str) -> Option<&str> {
        self.0.iter().find(|(n, _)| n == name).map(|(_, v)| v.as_str())
    }

    pub fn all(&self, name: &str) -> Vec<String> {
        self.0.iter().filter(|(n, _)| n == name).map(|(_, v)| v.clone()).collect()
    }

    /// Whether a flag is `1` or `true`, under any of its names: the kubelet's own or the API's.
    pub fn flag(&self, names: &[&str]) -> bool {
        names.iter().any(|name| matches!(self.get(name), Some("1" | "true" | "True" | "TRUE")))
    }
}

impl<S: Sync> FromRequestParts<S> for QueryParameters {
    type Rejection = Infallible;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<Self, Infallible> {
        Ok(Self::parse(parts.uri.query().unwrap_or_default()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_decoded() {
        let query = QueryParameters::parse("command=sh&command=-c&command=echo+%2B%20%e4%bd&input=1&tty=false&bad=%zz");
        assert_eq!(query.all("command").len(), 3);
        assert!(query.all("command")[2].starts_with("echo + "));
        assert!(query.flag(&["stdin", "input"]) && !query.flag(&["tty"]));
        assert_eq!(query.get("bad"), Some("%zz"));
    }
}
