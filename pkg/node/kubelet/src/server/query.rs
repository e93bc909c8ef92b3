//! Query parameters.

/// Decoded parameters like `a=1&b=2`, in order.
#[derive(Debug, Default)]
pub struct Query(Vec<(String, String)>);

impl Query {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parameters_are_decoded() {
        let query = Query::parse("command=sh&command=-c&command=echo+%2B%20%e4%bd&input=1&tty=false&bad=%zz");
        assert_eq!(query.all("command").len(), 3);
        assert!(query.all("command")[2].starts_with("echo + "));
        assert!(query.flag(&["stdin", "input"]) && !query.flag(&["tty"]));
        assert_eq!(query.get("bad"), Some("%zz"));
    }
}
