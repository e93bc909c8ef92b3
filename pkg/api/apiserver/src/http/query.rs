//! Query parameters.

use std::borrow::Cow;

use apimachinery::{ApiError, ApiResult};
use percent_encoding::percent_decode_str;

/// The parameters in order. Most requests have at most two, so a list is faster than a map.
#[derive(Debug, Default)]
pub struct QueryParameters<'a>(Vec<(&'a str, Cow<'a, str>)>);

impl<'a> QueryParameters<'a> {
    pub fn parse(text: &'a str) -> Self {
        if text.is_empty() {
            return Self::default();
        }
        let pairs = text.split('&').filter(|pair| !pair.is_empty()).map(|pair| {
            let (key, value) = pair.split_once('=').unwrap_or((pair, ""));
            let plain = !value.contains(['%', '+']);
            let decoded = || percent_decode_str(&value.replace('+', " ")).decode_utf8_lossy().into_owned();
            (key, if plain { Cow::Borrowed(value) } else { Cow::Owned(decoded()) })
        });
        Self(pairs.collect())
    }

    /// The first value of `key`; empty if it is absent.
    pub fn get(&self, key: &str) -> &str {
        self.find(key).unwrap_or("")
    }

    pub fn find(&self, key: &str) -> Option<&str> {
        self.0.iter().find(|(k, _)| *k == key).map(|(_, value)| value.as_ref())
    }

    pub fn all<'s>(&'s self, key: &'s str) -> impl Iterator<Item = &'s str> {
        self.0.iter().filter(move |(k, _)| *k == key).map(|(_, value)| value.as_ref())
    }

    /// Returns true if the parameter is present and neither `0` nor `false`.
    pub fn is_true(&self, key: &str) -> bool {
        self.find(key).is_some_and(|value| !matches!(value, "0" | "false" | "False"))
    }

    /// Parses a number; `None` if the value is empty.
    pub fn number(&self, key: &str) -> ApiResult<Option<i64>> {
        match self.find(key) {
            None | Some("") => Ok(None),
            Some(text) => text
                .parse()
                .map(Some)
                .map_err(|_| ApiError::bad_request(format!("strconv.ParseInt: parsing {text:?}: invalid syntax"))),
        }
    }

    /// Checks for `dryRun=All`. Other values are refused when the options are validated.
    pub fn dry_run(&self) -> bool {
        self.all("dryRun").any(|value| value == "All")
    }
}
