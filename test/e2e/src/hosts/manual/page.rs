//! One page of the manual, for scenarios that follow several of its blocks in a row.

use std::ops::Range;

use super::Manual;
use crate::hosts::Host;
use crate::hosts::application::VIP;
use crate::kubectl::eventually;

#[derive(Clone)]
pub struct Page<'a> {
    manual: &'a Manual,
    path: &'a str,
    words: Vec<(&'a str, String)>,
}

impl<'a> Page<'a> {
    pub fn new(manual: &'a Manual, path: &'a str) -> Self {
        Self { manual, path, words: vec![("VIRTUAL_IP", VIP.to_owned())] }
    }

    /// Returns the page with one more placeholder filled in.
    pub fn with(&self, placeholder: &'a str, value: &str) -> Self {
        let mut page = self.clone();
        page.words.push((placeholder, value.to_owned()));
        page
    }

    /// The same for `TOKEN`, which is also the end of a variable's name.
    pub fn with_token(&self, token: &str) -> Self {
        self.with("=TOKEN", &format!("={token}")).with(" TOKEN", &format!(" {token}"))
    }

    /// Runs the block with this index below a heading, and returns its output.
    pub fn run(&self, host: &Host, heading: &str, block: usize) -> anyhow::Result<String> {
        let words = Vec::from_iter(self.words.iter().map(|(word, value)| (*word, value.as_str())));
        self.manual.follow(host, (self.path, heading, block), &words)
    }

    pub fn run_all(&self, host: &Host, heading: &str, mut blocks: Range<usize>) -> anyhow::Result<()> {
        blocks.try_for_each(|block| self.run(host, heading, block).map(drop))
    }

    /// Repeats a block that only reads, until it prints what the page shows.
    pub fn repeat(&self, host: &Host, heading: &str, block: usize) -> anyhow::Result<String> {
        eventually(|| self.run(host, heading, block))
    }
}
