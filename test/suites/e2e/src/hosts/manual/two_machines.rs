//! Follows the guide to two machines: a takeover and the return, and the two remedies for two voters.

use anyhow::ensure;

use super::page::Page;
use super::{Manual, mount_own_directories, notes};
use crate::hosts::together::step;
use crate::hosts::{Host, explained, wait_nodes};

const PAGE: &str = "docs/two-machines.md";
const JOIN: &str = "2. Join the second without a vote";
const TIE_BREAKER: &str = "Fail over automatically with a tie-breaker";

pub fn followed() -> anyhow::Result<()> {
    let manual = Manual::read()?;
    explained(notes::machines(3)?, |hosts| {
        let page = Page::new(&manual, PAGE);
        page.run(&hosts[0], "1. Install the first server", 0)?;
        let page = page.with_token(&page.run(&hosts[0], "1. Install the first server", 1)?);
        notes::deploy(&manual, &hosts[0], "local-path")?;

        step("the second joins without a vote", || {
            page.run_all(&hosts[1], JOIN, 0..2)?;
            wait_nodes(&hosts[0].kubectl()?, hosts, 2)?;
            page.repeat(&hosts[1], JOIN, 2)
        })?;
        step("a second vote is taken away", || take_vote_away(&page, hosts))?;
        step("the data gets a copy", || page.run_all(&hosts[1], "3. Keep your data on both machines", 0..2))?;
        hosts[0].switch_off()?;
        step("the second takes over", || take_over(&page, &hosts[1]))?;
        step("the first returns", || bring_back(&page, &mut hosts[0]))?;
        step("a tie-breaker joins", || {
            page.run(&hosts[2], TIE_BREAKER, 0)?;
            page.run(&hosts[0], TIE_BREAKER, 1)?;
            page.repeat(&hosts[0], TIE_BREAKER, 2)
        })?;
        manual.finish(&[PAGE])
    })
}

fn take_vote_away(page: &Page, hosts: &[Host]) -> anyhow::Result<()> {
    const STEP: &str = "If both servers vote";
    // This block gives it the vote.
    page.run(&hosts[1], TIE_BREAKER, 1)?;
    page.repeat(&hosts[0], STEP, 0)?;

    page.run(&hosts[0], STEP, 1)?;
    page.run(&hosts[1], JOIN, 0)?;
    page.run(&hosts[1], STEP, 2)?;
    page.repeat(&hosts[1], JOIN, 2).map(drop)
}

fn take_over(page: &Page, second: &Host) -> anyhow::Result<()> {
    const STEP: &str = "4. Take over when the first machine fails";
    page.run_all(second, STEP, 0..2)?;
    notes::until_served(second)?;
    page.repeat(second, STEP, 2).map(drop)
}

fn bring_back(page: &Page, first: &mut Host) -> anyhow::Result<()> {
    const STEP: &str = "5. Bring the repaired machine back";
    first.boot()?;
    mount_own_directories(first)?;
    ensure!(first.run("systemctl start coracle").is_err(), "the old cluster has started beside the new one");

    page.run(first, JOIN, 0)?;
    page.run(first, STEP, 0)?;
    let old_data = first.run("find /var/lib/coracle/snapshots -name replaced-*")?;
    // A reader who runs it twice keeps the data from before the takeover.
    page.run(first, STEP, 0)?;
    first.run(&format!("ls {}", Vec::from_iter(old_data.lines()).join(" ")))?;

    let status = page.repeat(first, STEP, 1)?;
    ensure!(status.contains("If server-2 is lost"), "the roles are not swapped: {status}");
    notes::until_served(first)
}
