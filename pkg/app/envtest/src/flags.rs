//! A command line as Go's flag packages read it: `--name=value`, `--name value` or `--switch`, with one or two dashes.

use anyhow::{Context as _, bail};

/// The flags in their order. A switch has the value `true`.
#[derive(Debug, Default)]
pub(crate) struct GoFlags(pub Vec<(String, String)>);

impl GoFlags {
    pub fn parse(words: impl Iterator<Item = String>) -> anyhow::Result<Self> {
        let mut words = words.peekable();
        let mut flags = Vec::new();
        while let Some(word) = words.next() {
            let Some(flag) = word.strip_prefix("--").or_else(|| word.strip_prefix('-')) else {
                bail!("unexpected argument {word:?}");
            };
            let (name, value) = match flag.split_once('=') {
                Some((name, value)) => (name, Some(value.to_owned())),
                None => (flag, words.next_if(|next| !next.starts_with('-'))),
            };
            flags.push((name.to_owned(), value.unwrap_or_else(|| "true".to_owned())));
        }
        Ok(Self(flags))
    }

    pub fn has(&self, name: &str) -> bool {
        self.0.iter().any(|(own, _)| own == name)
    }

    /// Removes a flag, and returns the items of all its occurrences.
    pub fn take_list(&mut self, name: &str) -> Vec<String> {
        let values: Vec<_> = self.0.extract_if(.., |(own, _)| own == name).collect();
        values.iter().flat_map(|(_, list)| list.split(',')).filter(|item| !item.is_empty()).map(str::to_owned).collect()
    }

    /// Removes a flag, and returns its last value.
    pub fn take(&mut self, name: &str) -> Option<String> {
        self.0.extract_if(.., |(own, _)| own == name).last().map(|(_, value)| value)
    }

    pub fn require(&mut self, name: &str) -> anyhow::Result<String> {
        self.take(name).with_context(|| format!("--{name} is required"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_forms_of_go_are_read() {
        let line = "-data-dir a --list=x,y --switch --list z --data-dir=b=c";
        let mut flags = GoFlags::parse(line.split(' ').map(str::to_owned)).unwrap();
        assert_eq!(flags.take("data-dir").as_deref(), Some("b=c"));
        assert_eq!(flags.take_list("list"), ["x", "y", "z"]);
        assert_eq!(flags.0, [("switch".to_owned(), "true".to_owned())]);
    }
}
