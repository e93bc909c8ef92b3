//! An editor writes objects of every namespaced kind that a loop reads. Another team notices nothing, and the server stays
//! small, also after a restart. A seed chooses the order, the variants and the sizes.
//!
//! `SEED=1-10` plays ten seeds in one cluster. Each of them writes a third of the [`texts`], and they share out the other cases.

mod texts;

use std::fs;
use std::ops::RangeInclusive;
use std::time::Duration;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;
use schema::fill::{FillShape, ObjectGenerator};

use super::{BODY_MAX, Case, MEMORY, Sender, WEB_IP, cases, largest_count};
use crate::hosts::application::pod_processes;
use crate::hosts::together::step;
use crate::hosts::volumes::application::{Application, class};
use crate::hosts::{self, Host, traffic};
use crate::kubectl::{Kubectl, eventually};

/// Runs only the cases whose names have one of these texts, which `|` separates.
const CASES: &str = "CORACLE_TEAM_CASES";
/// So many objects are stored, and then judged, together.
const BATCH: usize = 6;
const PRIVATE_IP: &str = "10.43.0.81";
/// A Secret and a ConfigMap of almost 1 MiB, to which the objects refer.
const LARGE: &str = r#"
a | POST | json | /api/v1/namespaces/rival/secrets | {"metadata":{"name":"large"},"stringData":{"auth":"«u#:{PLAIN}a\n»"}}
b | POST | json | /api/v1/namespaces/rival/configmaps | {"metadata":{"name":"large"},"data":{"auth":"«u#:{PLAIN}a\n»"}}"#;

struct TwoTeams<'a> {
    hosts: &'a mut [Host],
    k: Kubectl,
    random: ObjectGenerator,
    volume: String,
    copies: String,
    marks: usize,
}

pub fn stay_apart() -> anyhow::Result<()> {
    let seeds = seeds();
    let chosen = std::env::var(CASES).unwrap_or_default();
    let is_chosen = |name: &str| chosen.split('|').any(|part| name.contains(part));
    let mut cases = cases::written(include_str!("teams.txt"))?;
    cases.retain(|case| is_chosen(&case.name));
    let mut random = ObjectGenerator::new(*seeds.start(), FillShape::Canonical);
    cases.sort_by_cached_key(|_| random.number());
    let mut shares = cases.chunks(cases.len().div_ceil(seeds.clone().count()).max(1));

    let mut failures = Vec::new();
    with_each_seed(seeds, |teams, seed| {
        for batch in shares.next().unwrap_or_default().chunks(BATCH) {
            failures.extend(teams.play_batch(batch)?.iter().map(|failure| format!("SEED={seed}: {failure}")));
        }
        Ok(())
    })?;
    ensure!(failures.is_empty(), "{}", failures.join("\n"));
    Ok(())
}

pub fn stay_apart_with_texts() -> anyhow::Result<()> {
    let seeds = seeds();
    let rounds = texts::ROUNDS.div_ceil(seeds.clone().count());
    with_each_seed(seeds, |teams, _| teams.play_texts(rounds))
}

fn seeds() -> RangeInclusive<u64> {
    testkit::chosen_seeds().unwrap_or(super::DEFAULT_SEED..=super::DEFAULT_SEED)
}

fn with_each_seed(
    seeds: RangeInclusive<u64>,
    mut play: impl FnMut(&mut TwoTeams<'_>, u64) -> anyhow::Result<()>,
) -> anyhow::Result<()> {
    hosts::explained(hosts::hosts(1, 1)?, |hosts| {
        let mut teams = TwoTeams::start(hosts, ObjectGenerator::new(*seeds.start(), FillShape::Canonical))?;
        for seed in seeds {
            println!("SEED={seed}");
            teams.random = ObjectGenerator::new(seed, FillShape::Canonical);
            play(&mut teams, seed).with_context(|| format!("SEED={seed}"))?;
        }
        shop(teams.hosts)?.expect("precious")
    })
}

fn shop(hosts: &[Host]) -> anyhow::Result<Application<'_>> {
    Application::new(hosts, "shop", "often", &["data"])
}

/// The volume of the shop, its backup and the place of its standby copy.
fn copies(hosts: &[Host]) -> anyhow::Result<String> {
    let row = shop(hosts)?.row()?;
    ensure!(row["state"] == "ready" && row["standby"].is_object() && row["backup"].is_object(), "the volume is {row}");
    Ok(format!("{} {} {} {}", row["volume"], row["node"], row["standby"]["node"], row["problems"]))
}

impl<'a> TwoTeams<'a> {
    fn start(hosts: &'a mut [Host], random: ObjectGenerator) -> anyhow::Result<Self> {
        // This only protects the machine. The pods and the runtime count too.
        hosts[0].limit_memory(4 * MEMORY)?;
        hosts[1].limit_memory(4 * MEMORY)?;
        hosts::start(hosts, 1, " --volume-backups")?;
        let k = hosts[0].kubectl()?;
        crate::gateway_definitions::define(&k)?;

        k.apply(&class("often", "parameters: {standbyInterval: 10s}"))?;
        let app = Application::start(hosts, "shop", "often", &["data"])?;
        app.write("precious")?;
        app.volume("backup data-db-0")?;
        let volume = app.volume_name()?;
        k.apply(include_str!("teams.yaml"))?;
        for case in cases::written(LARGE)? {
            ensure!(Sender::new(&hosts[0])?.send(&case, 60_000)? == 201, "a large object is refused");
        }

        k.until("-n rival get pvc data-store-0 -o jsonpath={.status.conditions[*].type}", |all| {
            all.contains("Standby")
        })?;
        let copies = eventually(|| copies(hosts))?;
        let teams = Self { hosts, k, random, volume, copies, marks: 0 };
        eventually(|| teams.shop_is_unharmed())?;
        Ok(teams)
    }

    fn choose_variant(&mut self, template: &str) -> String {
        let mut text = String::new();
        for part in template.split(['‹', '›']) {
            let choices: Vec<&str> = part.split('¦').collect();
            text.push_str(choices[self.random.below(choices.len() as u64) as usize]);
        }
        text.replace("THEIR_VOLUME", &self.volume)
    }

    /// Returns the failures.
    fn play_batch(&mut self, batch: &[Case]) -> anyhow::Result<Vec<String>> {
        let mut outcomes: Vec<_> = batch.iter().map(|case| step(&case.name, || self.play(case))).collect();
        let names = Vec::from_iter(batch.iter().map(|case| case.name.as_str())).join("|");
        outcomes.push(step(&format!("the loops go on after {names}"), || self.check()));
        outcomes.push(step("a restart", || self.restart()));
        let failures = Vec::from_iter(outcomes.into_iter().filter_map(|it| Some(format!("{:#}", it.err()?))));
        for failure in &failures {
            println!("    {failure}");
        }

        step("the objects are deleted", || self.delete(batch))?;
        Ok(failures)
    }

    /// Stores the object, mostly as large as the API allows. A smaller one may pass the limits of a loop.
    fn play(&mut self, case: &Case) -> anyhow::Result<()> {
        let case = Case { body: self.choose_variant(&case.body), ..case.clone() };
        let editor = Sender { user: Some("editor"), ..Sender::new(&self.hosts[0])? };
        let mut count = (largest_count(&case, BODY_MAX) >> self.random.below(16).saturating_sub(9)).max(1);
        loop {
            let (status, text) = editor.exchange(&case, count)?;
            if status < 300 {
                break;
            }
            if count == 1 {
                let is_fair = status == 403 && (case.name.ends_with("may be refused") || text.contains("quota"));
                ensure!(is_fair, "even the smallest one is refused: {text}");
                break;
            }
            count /= 2;
        }
        println!("    {count} parts");
        Ok(())
    }

    fn restart(&mut self) -> anyhow::Result<()> {
        self.hosts[0].kill()?;
        self.hosts[0].relaunch()?;
        self.k.until_ok("get --raw /readyz")?;
        // The kill may have interrupted a copy, which counts as a problem until the next one.
        self.standby_copy_after(Timestamp::now())?;
        self.check()
    }

    /// Waits for a new standby copy of the shop, and returns its time.
    fn standby_copy_after(&self, earlier: Timestamp) -> anyhow::Result<Timestamp> {
        let condition = r#"{.status.conditions[?(@.type=="StandbyCopy")].lastProbeTime}"#;
        let is_new = |text: &str| text.parse().is_ok_and(|time: Timestamp| time > earlier);
        let time = self.k.until(&format!("-n shop get pvc data-db-0 -o 'jsonpath={condition}'"), is_new);
        Ok(time.context("the shop gets no new standby copy")?.parse()?)
    }

    fn delete(&self, batch: &[Case]) -> anyhow::Result<()> {
        let mut kinds: Vec<&str> = batch.iter().filter_map(|case| case.path.rsplit('/').next()).collect();
        kinds.retain(|kind| *kind != "pods");
        kinds.dedup();
        kinds.extend(["pods", "pvc"]);
        self.k.run(&format!("-n rival delete {} -l generated --wait=false", kinds.join(",")))?;
        self.k.until("-n rival get pods -l generated -o name", |pods| pods.trim().is_empty()).map(drop)
    }

    fn check(&mut self) -> anyhow::Result<()> {
        self.wait_for_loops()?;
        let server = format!("/proc/{}", self.hosts[0].pid());
        let status = fs::read_to_string(format!("{server}/status"))?;
        let peak = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.split_whitespace().next());
        let peak = peak.context("the server has ended")?.parse::<u64>()? << 10;
        // The next peak counts from here.
        fs::write(format!("{server}/clear_refs"), "5")?;
        println!("    at most {} MiB", peak >> 20);

        ensure!(peak < MEMORY, "the server had {} MiB", peak >> 20);
        self.hosts[1].check_alive()?;
        self.shop_is_unharmed()
    }

    /// The shop gets a new pod with a route. Controllers, scheduler, kubelet, proxy and gateway have then met the editor's
    /// earlier object.
    fn wait_for_loops(&mut self) -> anyhow::Result<()> {
        self.marks += 1;
        let name = format!("mark-{}", self.marks);
        self.k.apply(&include_str!("teams-mark.yaml").replace("MARK", &name))?;
        let address = self.k.run(&format!("-n shop get service {name} -o jsonpath={{.spec.clusterIP}}"))?;
        eventually(|| {
            if let Err(ended) = self.hosts[0].check_alive() {
                return Ok(Err(ended));
            }
            ensure!(self.ask(&format!("{name}.example"), 80)?.starts_with(&name), "{name} has no route");
            self.hosts[0].run(&format!("curl -sSf -m 2 http://{address}:8080/hostname")).map(Ok)
        })??;
        self.k.run(&format!("-n shop delete deployment,service,ingress {name} --wait=false")).map(drop)
    }

    /// The body and the status of the gateway's response to a client outside.
    fn ask(&self, host: &str, port: u16) -> anyhow::Result<String> {
        let url = format!("http://{}:{port}/hostname", self.hosts[0].address);
        let text = crate::host::shell(&format!("curl -sS -m 20 -w =%{{http_code}} -H Host:{host} {url}"))?;
        Ok(text.replace('\n', ""))
    }

    fn shop_is_unharmed(&self) -> anyhow::Result<()> {
        for (host, port, expected) in [
            ("public.example", 80, "public=200"),
            ("public.example", 8000, "public=200"),
            ("private.example", 80, "=401"),
        ] {
            let answer = self.ask(host, port)?;
            ensure!(answer.ends_with(expected), "{host}:{port} answers {answer:?}");
        }
        ensure!(!self.ask("stolen.example", 80)?.starts_with("private"), "the editor's route passes the password");

        let pods = pod_processes(&self.hosts[0]);
        let own = pods.iter().find(|it| it.pod.starts_with("own-")).context("the editor has no pod")?;
        traffic::from(&own.proc_dir, || {
            traffic::resolves_within("public.shop.svc.cluster.local.", WEB_IP, Duration::from_secs(20))?;
            let answer = crate::host::shell(&format!("curl -sS -m 20 http://{WEB_IP}:8080/hostname"))?;
            ensure!(answer.trim() == "public", "the Service leads to {answer}");
            ensure!(traffic::ask(PRIVATE_IP, 8080).is_err(), "the editor's pod passes the NetworkPolicy");
            Ok(())
        })?;

        let now = eventually(|| copies(self.hosts))?;
        ensure!(now == self.copies, "the volume was {}, and is {now}", self.copies);
        self.k.lacks("-n rival pvc stolen")
    }
}
