//! The guides on developing, publishing and protecting applications.

pub mod development;
pub mod flux;
pub mod hardening;
pub mod https;
pub mod users;

use std::ops::Range;

use super::{HOME, Manual};
use crate::host::binary;
use crate::hosts::Host;
use crate::kubectl::eventually;

/// The hosts reach no registry.
const IMAGE: (&str, &str) = ("busybox:1.37", "coracle.invalid/busybox:test");

/// A page, and the reader's values for its placeholders.
struct Guide {
    manual: Manual,
    page: &'static str,
    words: Vec<(&'static str, String)>,
}

impl Guide {
    fn read(page: &'static str, words: &[(&'static str, &str)]) -> anyhow::Result<Self> {
        let words = words.iter().chain([&IMAGE]).map(|&(word, value)| (word, value.to_owned())).collect();
        Ok(Self { manual: Manual::read()?, page, words })
    }

    fn ends_with(&self, code: i32, host: &Host, heading: &str, block: usize) -> anyhow::Result<String> {
        let words: Vec<_> = self.words.iter().map(|(word, value)| (*word, value.as_str())).collect();
        self.manual.follow_to_exit_code(code, host, (self.page, heading, block), &words)
    }

    fn follow(&self, host: &Host, heading: &str, mut blocks: Range<usize>) -> anyhow::Result<()> {
        blocks.try_for_each(|block| self.ends_with(0, host, heading, block).map(drop))
    }

    /// Repeats a check until it prints what the page shows, and this text.
    fn until(&self, host: &Host, heading: &str, block: usize, text: &str) -> anyhow::Result<()> {
        eventually(|| {
            let output = self.ends_with(0, host, heading, block)?;
            anyhow::ensure!(output.contains(text), "{heading}: {output:?} lacks {text:?}");
            Ok(())
        })
    }

    fn finish(&self) -> anyhow::Result<()> {
        self.manual.finish(&[self.page])
    }
}

/// Gives the reader a shell on this host, with `coracle`, a home directory and these `NAME=value` pairs.
fn log_in(host: &Host, variables: &str) -> anyhow::Result<()> {
    host.run(&format!("mkdir -p {HOME}"))?;
    host.stand_in("bash", &format!("#!/bin/sh\nHOME={HOME} {variables} exec /bin/bash \"$@\"\n"))?;
    // Only the installer may believe that systemd runs here.
    host.stand_in("coracle", &format!("#!/bin/sh\nrm -rf /run/systemd\nexec {} \"$@\"\n", binary().display()))
}
