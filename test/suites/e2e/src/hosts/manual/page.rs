//! One page of the manual, for scenarios that follow several of its blocks in a row.

use std::ops::Range;

use super::Manual;
use super::notes::IMAGE;
use crate::hosts::Host;
use crate::hosts::application::VIP;
use crate::kubectl::eventually;

#[derive(Clone)]
pub struct Page {
    manual: Manual,
    path: &'static str,
    words: Vec<(&'static str, String)>,
}

impl Page {
    pub fn new(manual: &Manual, path: &'static str) -> Self {
        let words = vec![("VIRTUAL_IP", VIP.to_owned()), (IMAGE.0, IMAGE.1.to_owned())];
        Self { manual: manual.clone(), path, words }
    }

    /// Reads a page, and fills in these placeholders.
    pub fn read(path: &'static str, words: &[(&'static str, &str)]) -> anyhow::Result<Self> {
        Ok(words.iter().fold(Self::new(&Manual::read()?, path), |page, (word, value)| page.with(word, value)))
    }

    /// Returns the page with one more placeholder filled in.
    pub fn with(&self, placeholder: &'static str, value: &str) -> Self {
        let mut page = self.clone();
        page.words.retain(|(word, _)| *word != placeholder);
        page.words.push((placeholder, value.to_owned()));
        page
    }

    /// The same for `TOKEN`, which is also the end of a variable's name.
    pub fn with_token(&self, token: &str) -> Self {
        self.with("=TOKEN", &format!("={token}")).with(" TOKEN", &format!(" {token}"))
    }

    /// Runs the block with this index below a heading, and returns its output.
    pub fn run(&self, host: &Host, heading: &str, block: usize) -> anyhow::Result<String> {
        self.ends_with(0, host, heading, block)
    }

    /// The same for a block that must end with this exit code.
    pub fn ends_with(&self, code: i32, host: &Host, heading: &str, block: usize) -> anyhow::Result<String> {
        let words = Vec::from_iter(self.words.iter().map(|(word, value)| (*word, value.as_str())));
        self.manual.follow_to_exit_code(code, host, (self.path, heading, block), &words)
    }

    pub fn run_all(&self, host: &Host, heading: &str, mut blocks: Range<usize>) -> anyhow::Result<()> {
        blocks.try_for_each(|block| self.run(host, heading, block).map(drop))
    }

    /// Repeats a block that only reads, until it prints what the page shows.
    pub fn repeat(&self, host: &Host, heading: &str, block: usize) -> anyhow::Result<String> {
        eventually(|| self.run(host, heading, block))
    }

    /// The same, until it also prints this text.
    pub fn until(&self, host: &Host, heading: &str, block: usize, text: &str) -> anyhow::Result<()> {
        eventually(|| {
            let output = self.run(host, heading, block)?;
            anyhow::ensure!(output.contains(text), "{heading}: {output:?} lacks {text:?}");
            Ok(())
        })
    }

    /// Fails if a block of the page has not run.
    pub fn finish(&self) -> anyhow::Result<()> {
        self.manual.finish(&[self.path])
    }

    /// The same for some of its headings, where several scenarios share a page.
    pub fn finish_sections(&self, is_meant: impl Fn(&str) -> bool) -> anyhow::Result<()> {
        self.manual.finish_sections(|page, heading| page == self.path && is_meant(heading))
    }
}
