//! Runs the `sh` blocks of the manual, and compares what they print with the output that the page shows.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::rc::Rc;

use anyhow::{Context as _, bail, ensure};
use testkit::examples::{Example, examples, missing_line};

use super::machine::HOME;
use crate::host::repository;
use crate::hosts::Host;

/// Blocks that other commands test: they build this program and start this test.
const ELSEWHERE: &[(&str, &str)] = &[("README.md", "Run it")];

/// A block of commands from the manual.
struct Block {
    page: String,
    example: Example,
}

impl Block {
    fn place(&self) -> (&str, &str) {
        (&self.page, &self.example.heading)
    }
}

/// Its clones share the list of the blocks that have run.
#[derive(Clone)]
pub struct Manual {
    blocks: Rc<[Block]>,
    followed: Rc<RefCell<BTreeSet<usize>>>,
}

impl Manual {
    pub fn read() -> anyhow::Result<Self> {
        let mut pages = vec!["README.md".to_owned()];
        for entry in fs::read_dir(repository().join("docs"))?.flatten() {
            if entry.path().extension().is_some_and(|end| end == "md") {
                pages.push(format!("docs/{}", entry.file_name().to_string_lossy()));
            }
        }

        let mut blocks = Vec::new();
        for page in pages {
            let text = fs::read_to_string(repository().join(&page))?;
            let commands = examples(&text).into_iter().filter(|example| example.language == "sh");
            blocks.extend(commands.map(|example| Block { page: page.clone(), example }));
        }
        Ok(Self { blocks: blocks.into(), followed: Rc::default() })
    }

    /// Runs the block with this index below a heading and returns its output.
    pub fn follow(&self, host: &Host, place: (&str, &str, usize), words: &[(&str, &str)]) -> anyhow::Result<String> {
        self.follow_to_exit_code(0, host, place, words)
    }

    /// The same for a block that must end with this exit code.
    pub fn follow_to_exit_code(
        &self,
        code: i32,
        host: &Host,
        (page, heading, number): (&str, &str, usize),
        words: &[(&str, &str)],
    ) -> anyhow::Result<String> {
        let mut found = self.blocks.iter().enumerate().filter(|(_, block)| block.place() == (page, heading));
        let (index, block) = found.nth(number).with_context(|| format!("{page} has no such block at {heading:?}"))?;
        self.followed.borrow_mut().insert(index);

        let filled_in =
            |text: &str| words.iter().fold(text.to_owned(), |text, (word, value)| text.replace(word, value));
        let commands = filled_in(&block.example.text);
        let script = format!("cd {HOME}; mkdir -p /run/systemd/system; {commands}");
        let output =
            host.command(Path::new("timeout")).args(["240", "bash", "-euo", "pipefail", "-c", &script]).output()?;
        let [stdout, stderr] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
        let place = format!("{page}, {heading}, on {}", host.name);
        println!("--- {place}\n{commands}--- prints\n{stderr}{stdout}");

        ensure!(output.status.code() == Some(code), "{place}, ended with {}: {commands}{stderr}", output.status);
        if let Some(line) = missing_line(&filled_in(&block.example.output), [&stdout, &stderr]) {
            bail!("{place}, shows {line:?}, but the output is:\n{stderr}{stdout}");
        }
        Ok(stdout.trim().to_owned())
    }

    /// Fails if a block of these pages has not run.
    pub fn finish(&self, pages: &[&str]) -> anyhow::Result<()> {
        self.finish_sections(|page, _| pages.contains(&page))
    }

    /// The same for the sections that `is_meant` chooses by their page and heading.
    pub fn finish_sections(&self, is_meant: impl Fn(&str, &str) -> bool) -> anyhow::Result<()> {
        let followed = self.followed.borrow();
        let rest = self.blocks.iter().enumerate().filter(|(index, _)| !followed.contains(index));
        let rest = rest.map(|(_, block)| block.place());
        let rest: Vec<_> = rest.filter(|place| is_meant(place.0, place.1) && !ELSEWHERE.contains(place)).collect();
        ensure!(rest.is_empty(), "no step of this test runs the blocks at {rest:?}");
        Ok(())
    }
}
