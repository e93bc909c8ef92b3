//! The course of one seed.

use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context as _, Result};
use futures::future::try_join_all;
use rand::RngExt as _;
use simulated_kernel::Control;
use tokio::time::timeout;

use crate::administrator::{Administrator, PRELUDE};
use crate::api::Api;
use crate::clients::{Clients, Observations};
use crate::cluster::Cluster;
use crate::history::Happening;
use crate::kinds::Story;
use crate::plan::{GROUP, Plan, Round};
use crate::planted::PlantedBug;
use crate::random::seeded;
use crate::rules::keeps_vip;
use crate::stories::Stories;
use crate::{coverage, faults, ledger, ledger_writer, rules};

/// For each phase. A run that needs more hangs.
const PHASE_LIMIT: Duration = Duration::from_mins(10);

pub fn run(seed: u64, bug: Option<PlantedBug>) -> Result<()> {
    let control = Control::enter().context("this needs Linux 5.9 with seccomp")?;
    crate::block_on(async {
        let plan = bug.map_or_else(|| Plan::deal(seed), PlantedBug::plan);
        let cluster = Rc::new(Cluster::new(control, seed, plan.form, bug)?);
        let outcome = play(&cluster, &plan, seed).await;

        let records = cluster.history.records();
        coverage::reach_log_texts(&records);
        for violation in rules::judge_history(&records, &cluster.retired.name) {
            eprintln!("{violation}");
        }
        outcome
    })
}

pub async fn play(cluster: &Rc<Cluster>, plan: &Plan, seed: u64) -> Result<()> {
    cluster.install()?;
    // Of two seeds, at least one has a virtual IP.
    let retired = (plan.form.has_vip() && seed % GROUP < 2).then_some(&cluster.retired);
    if let Some(retired) = retired {
        timeout(PHASE_LIMIT, keeps_vip::retire(cluster, retired))
            .await
            .context("the first cluster does not start")??;
    }

    let joins = cluster.servers()[1..].iter().map(|it| faults::disturb_join(cluster, it, seeded((seed, &it.name))));
    let join_in_turn = seeded((seed, "joins")).random();
    let start = async { tokio::try_join!(cluster.start(join_in_turn), try_join_all(joins)) };
    timeout(PHASE_LIMIT, start).await.context("the cluster does not start")??;
    coverage::reach(plan.form);

    let api = Api::of_servers(plan.form.servers(), "admin")?;
    ledger::create_namespace(&api).await?;
    if let Some(retired) = retired {
        keeps_vip::check(cluster, retired).await.context("keeps_vip")?;
    }
    let stories = Stories::begin(cluster, &Story::deal(seed), seed).await?;

    for (number, round) in plan.rounds.iter().enumerate() {
        cluster.history.note("director", &format!("round {number}: {round:?}"));
        let clients = Clients::start(cluster, &api, number).await?;
        let seed = seeded((seed, number)).random();
        let violations = tokio::select! {
            violations = play_round(cluster, &api, &clients, &stories, round, seed) => violations?,
            () = clients.watch(seed) => unreachable!("watchers go on"),
        };

        if !violations.is_empty() {
            violations.iter().for_each(|violation| eprintln!("{violation}"));
            return Ok(());
        }
        cluster.history.add("director", Happening::RoundEnded);
    }

    // Only the first seed of a group is short enough to wait.
    for violation in rules::judge_end(cluster, &api, &stories, seed.is_multiple_of(GROUP)).await {
        eprintln!("{violation}");
    }
    Ok(())
}

async fn play_round(
    cluster: &Cluster,
    api: &Api,
    clients: &Clients<'_>,
    stories: &Stories<'_>,
    round: &Round,
    seed: u64,
) -> Result<Vec<String>> {
    let users = async { tokio::join!(clients.work(seed), ledger_writer::keep(cluster, seed), stories.play()) };
    let before_fork = tokio::select! {
        outcome = timeout(PHASE_LIMIT, cause_trouble(cluster, clients, round, seed)) => {
            outcome.context("an administrator's task does not end")??
        }
        _ = users => unreachable!("users go on"),
    };

    cluster.history.note("director", "the faults are over");
    Ok(rules::judge_outcome(cluster, api, clients, stories, before_fork).await)
}

/// If the history of the cluster has forked, this returns what the clients had seen before the act.
async fn cause_trouble(
    cluster: &Cluster,
    clients: &Clients<'_>,
    round: &Round,
    seed: u64,
) -> Result<Option<Observations>> {
    let later_faults = faults::play(cluster, &round.faults, seeded((seed, "faults")), round.duration);
    let Some(act) = round.act else { return later_faults.await.map(|()| None) };

    let earlier_faults = faults::play(cluster, &round.faults, seeded((seed, "prelude")), PRELUDE);
    let mut administrator = Administrator::new(cluster, act, seeded((seed, "act")));
    let acting = async {
        administrator.prepare().await?;
        let busy = cluster.administrator.lock().await;
        administrator.take_servers().await;
        let seen = clients.seen.borrow().clone();
        administrator.act().await?;
        tokio::try_join!(administrator.switch_on(), later_faults)?;
        Ok((seen, busy))
    };
    let ((), (seen, _busy)) = tokio::try_join!(earlier_faults, acting)?;

    administrator.count_act()?;
    administrator.follow_remedies().await?;
    Ok(cluster.history.has_round_forked().then_some(seen))
}
