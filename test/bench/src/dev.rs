//! Development clusters, from the command to a pod that answers on localhost.

use std::time::Instant;

use e2e::hosts;
use e2e::hosts::dev::Laptop;

use crate::report::Report;

const ROUNDS: usize = 5;
const APPLICATION: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec: {containers: [{name: web, image: web}]}
---
apiVersion: v1
kind: Service
metadata: {name: web}
spec: {type: NodePort, selector: {app: web}, ports: [{port: 8080, nodePort: 30080}]}
";
const ROWS: [&str; 4] = [
    "one node: from `dev up` to an answer on localhost",
    "one node: `dev up` alone",
    "a changed image: from its archive to its answer",
    "three servers: from `dev up` to an answer on localhost",
];

pub fn all(report: &mut Report) -> anyhow::Result<()> {
    hosts::prepare()?;
    for driver in ["namespaces", "podman"] {
        let laptop = Laptop::start(driver)?;
        if driver == "podman" && laptop.sh("command -v podman").is_err() {
            println!("SKIP the rows for Podman, which is not installed");
            continue;
        }
        laptop.host.write("etc/web.yaml", APPLICATION)?;
        let [first, second] = ["v1", "v2"].map(|version| laptop.web_archive(version));
        let archives = [first?.display().to_string(), second?.display().to_string()];
        let rounds = (0..ROUNDS).map(|_| round(&laptop, &archives)).collect::<anyhow::Result<Vec<_>>>();
        let rounds = rounds.inspect_err(|_| laptop.explain())?;
        for (at, row) in ROWS.into_iter().enumerate() {
            let mut seconds: Vec<f64> = rounds.iter().map(|round| round[at]).collect();
            seconds.sort_by(f64::total_cmp);
            let range = format!("({:.1} to {:.1})", seconds[0], seconds[ROUNDS - 1]);
            report.add(row, driver, seconds[ROUNDS / 2], "s", range);
        }
    }
    Ok(())
}

/// The seconds of each row.
fn round(laptop: &Laptop, [first, second]: &[String; 2]) -> anyhow::Result<[f64; 4]> {
    let answer = |version: &str| {
        let attempt = format!("curl -s -m 0.3 localhost:30080/version | grep -q {version}");
        laptop.sh(&format!("timeout 60 sh -c 'until {attempt}; do sleep 0.05; done'"))
    };
    let start = |arguments| {
        let begun = Instant::now();
        laptop.up(arguments)?;
        let up = begun.elapsed().as_secs_f64();
        laptop.sh(&format!("coracle dev load {first} && kubectl create -f /etc/coracle/web.yaml"))?;
        answer("v1").map(|_| (up, begun.elapsed().as_secs_f64()))
    };
    let (up, one) = start("")?;
    let begun = Instant::now();
    laptop.sh(&format!("coracle dev load --restart {second}"))?;
    answer("v2")?;
    let changed = begun.elapsed().as_secs_f64();
    laptop.sh("coracle dev down")?;
    let (_, three) = start("--servers 3")?;
    laptop.sh("coracle dev down")?;
    Ok([one, up, changed, three])
}
