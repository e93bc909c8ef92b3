//! What users do during the faults, and what they expect once the cluster has settled. Each file has one story.
//!
//! Any request may fail or take effect late, and the store may go back to an older state. So a story remembers nothing:
//! a step begins with what it reads, and a check compares objects with their own specs.

mod budgets;
mod claims;
mod endpoints;
mod garbage;
mod jobs;
mod lost_nodes;
mod namespaces;
mod objects;
mod quotas;
mod room;
mod user;
mod workloads;

use std::cell::Cell;
use std::ops::Range;

use anyhow::{Context as _, Result};
use futures::future::join_all;

use self::user::{Checked, User};
use crate::api::ApiFailure;
use crate::cluster::Cluster;
use crate::coverage;
use crate::kinds::Story;
use crate::random::seeded;

/// The seconds between two steps of a story. Short ones let a step meet the loops' work on the last one.
const PAUSE: Range<f64> = 0.02..30.0;

struct Player<'a> {
    story: Story,
    user: User<'a>,
    /// Whether a step has succeeded since the last check.
    has_played: Cell<bool>,
}

pub struct Stories<'a>(Vec<Player<'a>>);

impl<'a> Stories<'a> {
    /// Call it before the first fault.
    pub async fn begin(cluster: &'a Cluster, stories: &[Story], seed: u64) -> Result<Self> {
        let mut players = Vec::new();
        for story in stories.iter().copied() {
            let user = User::new(cluster, format!("{story:?}").to_lowercase(), seeded((seed, story)));
            let player = Player { story, user, has_played: Cell::default() };
            player.begin().await.with_context(|| format!("the story {story:?} does not begin"))?;
            players.push(player);
        }
        Ok(Self(players))
    }

    /// Never returns.
    pub async fn play(&self) {
        join_all(self.0.iter().map(Player::play)).await;
    }

    /// A story counts as reached if it has played, and its check has had something to judge.
    pub async fn check(&self) -> Result<()> {
        let mut reached = Vec::new();
        for player in &self.0 {
            let checked = player.check().await.with_context(|| format!("{:?}", player.story))?;
            reached.extend((checked == Checked::Something).then_some(player));
        }
        for player in reached.into_iter().filter(|player| player.has_played.take()) {
            coverage::reach(player.story);
        }
        Ok(())
    }

    /// Plays the parts that claim a time, and so need a cluster without faults.
    pub async fn finish(&self) -> Result<()> {
        let Some(player) = self.0.iter().find(|player| player.story == Story::LostNodes) else { return Ok(()) };
        lost_nodes::finish(&player.user).await
    }
}

impl Player<'_> {
    async fn begin(&self) -> Result<()> {
        let user = &self.user;
        user.create_namespace().await?;
        match self.story {
            Story::Budgets => budgets::begin(user).await,
            Story::Garbage => garbage::begin(user).await,
            Story::LostNodes => lost_nodes::begin(user).await,
            Story::Quotas => quotas::begin(user).await,
            Story::Room => room::begin(user).await,
            Story::Workloads => workloads::begin(user).await,
            Story::Claims | Story::Endpoints | Story::Jobs | Story::Namespaces => Ok(()),
        }
    }

    /// A step ends at its first request that fails. Any other error is a violation.
    async fn play(&self) {
        loop {
            self.user.pause_and_choose_server(PAUSE).await;
            match self.step().await {
                Ok(()) => self.has_played.set(true),
                Err(error) if error.is::<ApiFailure>() => self.user.note(&format!("{error:#}")),
                Err(error) => eprintln!("stories: {:?}: {error:#}", self.story),
            }
        }
    }

    async fn step(&self) -> Result<()> {
        let user = &self.user;
        match self.story {
            Story::Budgets => budgets::step(user).await,
            Story::Claims => claims::step(user).await,
            Story::Endpoints => endpoints::step(user).await,
            Story::Garbage => garbage::step(user).await,
            Story::Jobs => jobs::step(user).await,
            Story::LostNodes => lost_nodes::step(user).await,
            Story::Namespaces => namespaces::step(user).await,
            Story::Quotas => quotas::step(user).await,
            Story::Room => room::step(user).await,
            Story::Workloads => workloads::step(user).await,
        }
    }

    async fn check(&self) -> Result<Checked> {
        let user = &self.user;
        match self.story {
            Story::Budgets => budgets::check(user).await,
            Story::Claims => claims::check(user).await,
            Story::Endpoints => endpoints::check(user).await,
            Story::Garbage => garbage::check(user).await,
            Story::Jobs => jobs::check(user).await,
            Story::LostNodes => lost_nodes::check(user).await,
            Story::Namespaces => namespaces::check(user).await,
            Story::Quotas => quotas::check(user).await,
            Story::Room => room::check(user).await,
            Story::Workloads => workloads::check(user).await,
        }
    }
}
