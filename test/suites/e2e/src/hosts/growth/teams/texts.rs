//! The editor fills each annotation, label and free text that a loop reads. A loop may copy it into a record or a message
//! that the API then refuses, so the text is as long as the API accepts. Many objects are stored together, in a few rounds.

use anyhow::{Context as _, bail, ensure};
use k8s_openapi::jiff::Timestamp;

use super::{TwoTeams, shop};
use crate::hosts::growth::Sender;
use crate::hosts::growth::cases::{self, Case, expand};
use crate::hosts::together::step;

pub const ROUNDS: usize = 3;
/// In bytes. The annotations of an object may have 256 KiB together. Only two copies of the third size exceed that.
const SIZES: [usize; 9] = [1_000_000, 261_500, 140_000, 32_000, 2_000, 240, 60, 10, 1];
/// In JSON. Some grow each time that they are quoted, and some are lists or numbers.
const FILLERS: [&str; 10] = ["a", "9", "é", "\\\"", "\\u0001", "a,", "a.", "/a", "a ", "a\\n"];
/// Leaves room for the pods of one round.
const QUOTA: &str = r#"-n rival patch quota team -p '{"spec": {"hard": {"pods": "PODS"}}}'"#;

/// One case for each of the words in `⟦a b⟧`.
fn variants(case: &Case) -> Vec<Case> {
    let [before, words, after] = case.body.split(['⟦', '⟧']).collect::<Vec<_>>()[..] else {
        return vec![case.clone()];
    };
    let variant =
        |word| Case { name: format!("{}: {word}", case.name), body: [before, word, after].concat(), ..case.clone() };
    words.split(' ').map(variant).collect()
}

impl TwoTeams<'_> {
    /// Plays so many of the [`ROUNDS`].
    pub(super) fn play_texts(&mut self, count: usize) -> anyhow::Result<()> {
        let mut rounds: [Vec<Case>; ROUNDS] = Default::default();
        for line in cases::written(include_str!("texts.txt"))? {
            let mut cases = variants(&line);
            cases.sort_by_cached_key(|_| self.random.number());
            let first = self.random.below(ROUNDS as u64) as usize;
            for (number, case) in cases.into_iter().enumerate() {
                rounds[(first + number) % ROUNDS].push(case);
            }
        }

        self.k.run(&QUOTA.replace("PODS", "40"))?;
        for round in &rounds[..count] {
            step(&format!("{} long texts", round.len()), || self.play_round(round))?;
        }
        self.k.run(&QUOTA.replace("PODS", "13")).map(drop)
    }

    fn play_round(&mut self, round: &[Case]) -> anyhow::Result<()> {
        let editor = Sender { user: Some("editor"), ..Sender::new(&self.hosts[0])? };
        let written: Vec<_> =
            step("  they are written", || round.iter().map(|it| self.write_text(&editor, it)).collect())?;
        self.check_work().with_context(|| format!("after the editor has written\n{}", written.join("\n")))?;

        let (patches, objects): (Vec<_>, Vec<_>) = round.iter().cloned().partition(|case| case.method == "PATCH");
        for patch in patches {
            let undo = Case { body: patch.body.replace("\"«~»\"", "null"), ..patch };
            ensure!(editor.send(&undo, 0)? == 200, "{} cannot be undone", undo.name);
        }
        // No Job could uninstall them, because the cluster has no image of Helm.
        self.k.run("-n rival annotate helmcharts --all --overwrite helmcharts.helm.cattle.io/unmanaged=true")?;
        self.delete(&objects)
    }

    /// Describes the text that the API has accepted.
    fn write_text(&mut self, editor: &Sender, case: &Case) -> anyhow::Result<String> {
        let body = self.choose_variant(&case.body);
        let filler = FILLERS[self.random.below(FILLERS.len() as u64) as usize];
        // A shorter text may pass the limits of a loop. The objects in use are too few to spend on that.
        let skipped = self.random.below(if case.method == "PATCH" { 3 } else { 5 }) as usize;
        let is_annotation = body.contains("\"annotations\"");
        let sizes = &SIZES[skipped.max(usize::from(is_annotation))..];

        let mut refusal = String::new();
        for (size, filler) in sizes.iter().flat_map(|size| [(size, filler), (size, "a")]) {
            let case = Case { body: body.replace('~', filler), ..case.clone() };
            let widest = case.body.replace('#', "00000");
            let count = size.div_ceil((expand(&widest, 1).len() - expand(&widest, 0).len()).max(1));
            let (status, text) = editor.exchange(&case, count)?;
            if status < 300 {
                return Ok(format!("{}, {count} times {filler:?}", case.name));
            }
            refusal = text;
        }

        if !case.name.contains("may be refused") {
            bail!("{}: even the shortest one is refused: {refusal}", case.name);
        }
        Ok(format!("{}, refused", case.name))
    }

    /// Both teams have a volume on the same node. Between two copies of the shop's, the editor's has had its turn.
    fn check_work(&mut self) -> anyhow::Result<()> {
        let first = self.standby_copy_after(Timestamp::now())?;

        step("  the backups go on", || {
            // The editor's own may fail.
            let _ = self.hosts[0].coracle("volume -n rival backup data-store-0");
            shop(self.hosts)?.volume("backup data-db-0")
        })?;
        self.standby_copy_after(first)?;
        step("  the loops go on", || self.check())
    }
}
