//! Chooses tests by their names.

use anyhow::{Context as _, bail, ensure};

/// The arguments `[--list] [--skip FILTER]… [FILTER…]`. A filter matches the names that contain it.
#[derive(Default)]
pub struct TestSelection {
    pub filters: Vec<String>,
    excluded: Vec<String>,
    only_lists: bool,
}

impl TestSelection {
    pub fn parse(arguments: &[impl AsRef<str>]) -> anyhow::Result<Self> {
        let mut selection = Self::default();
        let mut arguments = arguments.iter().map(AsRef::as_ref);
        while let Some(argument) = arguments.next() {
            match argument {
                "--list" => selection.only_lists = true,
                "--skip" => selection.excluded.push(arguments.next().context("--skip takes a name")?.to_owned()),
                option if option.starts_with('-') => bail!("unknown option {option}"),
                filter => selection.filters.push(filter.to_owned()),
            }
        }
        Ok(selection)
    }

    /// Returns the tests to run, or `None` after it has listed them. Every filter must match, so that a renamed test
    /// cannot drop out of a script unnoticed.
    pub fn choose<T>(
        &self,
        tests: impl IntoIterator<Item = T>,
        name: impl Fn(&T) -> &str,
    ) -> anyhow::Result<Option<Vec<T>>> {
        let mut tests: Vec<T> = tests.into_iter().collect();
        for filter in self.filters.iter().chain(&self.excluded) {
            ensure!(tests.iter().any(|test| name(test).contains(filter)), "no test is named like {filter:?}");
        }
        let matches = |test: &T, filters: &[String]| filters.iter().any(|filter| name(test).contains(filter));
        tests
            .retain(|test| (self.filters.is_empty() || matches(test, &self.filters)) && !matches(test, &self.excluded));
        ensure!(!tests.is_empty(), "no test is left to run");
        if self.only_lists {
            tests.iter().for_each(|test| println!("{}", name(test)));
            return Ok(None);
        }
        Ok(Some(tests))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_choose_tests() {
        for (line, expected) in [
            ("", "pods::start pods::stop jobs::start"),
            ("jobs stop", "pods::stop jobs::start"),
            ("--skip jobs start", "pods::start"),
            ("--list pods", ""),
            ("pods jbos", "no test is named like \"jbos\""),
            ("--skip ::", "no test is left to run"),
            ("--skip", "--skip takes a name"),
            ("--lsit", "unknown option --lsit"),
        ] {
            let arguments: Vec<&str> = line.split_whitespace().collect();
            let names = ["pods::start", "pods::stop", "jobs::start"];
            let chosen = TestSelection::parse(&arguments).and_then(|selection| selection.choose(names, |name| name));
            let text = chosen.map_or_else(|error| error.to_string(), |names| names.unwrap_or_default().join(" "));
            assert_eq!(text, expected, "{line}");
        }
    }
}
