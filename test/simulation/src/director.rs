//! The course of one seed.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::future::try_join_all;
use rand::Rng as _;
use simulated_kernel::Control;
use tokio::time::timeout;

use crate::api::Api;
use crate::clients::Clients;
use crate::cluster::Cluster;
use crate::random::seeded;
use crate::{faults, rules, stories};

/// No fault begins after this time.
const TROUBLE: Duration = Duration::from_mins(2);
/// For each phase. A run that needs more hangs.
const PHASE_LIMIT: Duration = Duration::from_mins(10);

pub fn run(seed: u64) -> Result<()> {
    let control = Control::enter().context("this needs Linux 5.9 with seccomp")?;
    crate::block_on(async {
        let cluster = Rc::new(Cluster::new(control, seed)?);
        let outcome = play(&cluster, seed).await;

        for violation in rules::judge_history(&cluster.history.records()) {
            eprintln!("{violation}");
        }
        outcome
    })
}

pub async fn play(cluster: &Rc<Cluster>, seed: u64) -> Result<()> {
    let joins = cluster.servers()[1..].iter().map(|it| faults::disturb_join(cluster, it, seeded((seed, &it.name))));
    let join_in_turn = seeded((seed, "joins")).random();
    let start = async { tokio::try_join!(cluster.start(join_in_turn), try_join_all(joins)) };
    timeout(PHASE_LIMIT, start).await.context("the cluster does not start")??;

    let api = Api::of_all_servers("admin")?;
    let clients = Clients::start(&api).await?;
    stories::begin(&api).await?;

    let users = async { tokio::join!(clients.work(seed), stories::play(&api, seeded((seed, "stories")))) };
    let trouble = timeout(PHASE_LIMIT, faults::play(cluster, seeded((seed, "faults")), TROUBLE));
    let watching = clients.watch(seed);
    tokio::pin!(watching);
    tokio::select! {
        outcome = trouble => outcome.context("an administrator's task does not end")??,
        _ = users => {}
        () = &mut watching => {}
    }

    cluster.history.note("director", "the faults are over");
    tokio::select! {
        violations = rules::judge_outcome(cluster, &api, &clients) => {
            for violation in violations {
                eprintln!("{violation}");
            }
        }
        () = watching => {}
    }
    Ok(())
}
