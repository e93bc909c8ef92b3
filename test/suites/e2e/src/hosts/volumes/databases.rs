//! Debian's PostgreSQL and SQLite judge backups that were taken under load.
//!
//! `CORACLE_BACKUPS` sets their number, and `CORACLE_PGBENCH_SCALE` the size of the database in units of 15 MB.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;

use super::ledger::Ledger;
use super::{claims, lean_hosts, row, time};
use crate::hosts::Host;
use crate::hosts::scenarios::explained;
use crate::hosts::together::{start, step};
use crate::kubectl::Kubectl;

/// The log of PostgreSQL has a claim of its own, so only one instant for all claims passes.
pub(super) const CLAIMS: [&str; 3] = ["tables", "wal", "sqlite"];
/// The programs come from the host. `SUFFIX` ends the names of the claims.
const POD: &str = "
      terminationGracePeriodSeconds: 1
      securityContext: {runAsUser: 65534}
      volumes:
      - {name: usr, hostPath: {path: /usr}}
      - {name: lib, hostPath: {path: /usr/lib}}
      - {name: lib64, hostPath: {path: /usr/lib64}}
      - {name: tables, persistentVolumeClaim: {claimName: tablesSUFFIX}}
      - {name: wal, persistentVolumeClaim: {claimName: walSUFFIX}}
      - {name: sqlite, persistentVolumeClaim: {claimName: sqliteSUFFIX}}
      containers:
      - name: main
        image: coracle.invalid/busybox:test
        env: [{name: PGDATA, value: /tables/db}, {name: PGHOST, value: /tmp}, {name: PGDATABASE, value: postgres}]
        command: [sh, -c, SCRIPT]
        volumeMounts:
        - {name: usr, mountPath: /usr, readOnly: true}
        - {name: lib, mountPath: /lib, readOnly: true}
        - {name: lib64, mountPath: /lib64, readOnly: true}
        - {name: tables, mountPath: /tables}
        - {name: wal, mountPath: /wal}
        - {name: sqlite, mountPath: /sqlite}
";
/// A new container may give the old server's process ID to another process.
const START: &str = r#"
    PATH=$(echo /usr/lib/postgresql/*/bin):$PATH
    start() { rm -f $PGDATA/postmaster.pid; pg_ctl start -w -t 100 -l /tmp/log -o '-k /tmp -c shared_buffers=16MB -c max_wal_size=64MB'; }
"#;
/// Frequent checkpoints move data from the logs into the tables, which a copy without one instant gets wrong.
const LOAD: &str = r#"
    set -e
    if [ -e /tables/ready ]; then start; else
        initdb -A trust -N -X /wal/wal; start; pgbench -q -i -s SCALE
        psql -c 'create extension amcheck; create table ledger (n int primary key)'
        sqlite3 /sqlite/db 'pragma journal_mode = wal; create table ledger (n integer primary key); create table t (a, b);
            create index by_b on t (b); insert into t select value, randomblob(200) from generate_series(1, 30000)'
        touch /tables/ready
    fi
    numbers() { i=$1; while usleep $((15000 * PAUSES)); do i=$((i + 1)); echo "${2//N/$i}"; done; }
    pgbench -n -c 2 -R $((200 / PAUSES)) -T 100000 &
    while usleep $((300000 * PAUSES)); do echo 'checkpoint;'; done | psql -q &
    numbers "$(psql -Atc 'select count(*) from ledger')" 'insert into ledger values (N) returning n;' | psql -qAt | nc POSTGRES &
    numbers "$(sqlite3 /sqlite/db 'select count(*) from ledger')" 'pragma wal_autocheckpoint = 100; begin; insert into ledger values (N);
        update t set b = randomblob(200) where rowid in (select abs(random()) % 30000 from generate_series(1, 10)); commit;
        select char(43) || N;' | sqlite3 /sqlite/db | awk '/^[+]/ { print substr($0, 2); fflush() }' | nc SQLITE
"#;
/// Leaves a line for each database: `ok` with the length of its ledger if that has no gap.
const JUDGE: &str = r#"
    exec >/dev/termination-log
    sums='select (select sum(abalance) from pgbench_accounts) = all (select sum(bbalance) from pgbench_branches
        union select sum(tbalance) from pgbench_tellers union select coalesce(sum(delta), 0) from pgbench_history)'
    gapless='select count(*) from ledger having count(*) = max(n)'
    if start >/dev/null && pg_amcheck --heapallindexed --parent-check && [ "$(psql -Atc "$sums")" = t ]
    then echo "postgres ok $(psql -Atc "$gapless")"; else echo "postgres damaged: $(tail -n 4 /tmp/log | tr '\n' ' ')"; fi
    integrity=$(sqlite3 /sqlite/db 'pragma integrity_check' 2>&1 | head -n 2 | tr '\n' ' ')
    echo "sqlite $integrity$(sqlite3 /sqlite/db "$gapless")"
"#;

/// The judges replay the logs and read every page.
const JUDGE_LIMIT: Duration = Duration::from_secs(360);

fn pod(script: &str, suffix: &str) -> String {
    POD.replace("SUFFIX", suffix).replace("SCRIPT", &serde_json::Value::from(format!("{START}{script}")).to_string())
}

fn setting(name: &str, default: usize) -> anyhow::Result<usize> {
    std::env::var(name).map_or(Ok(default), |text| text.parse().context(name.to_owned()))
}

/// The value multiplies the pauses between writes.
#[derive(Clone, Copy)]
pub enum DatabaseLoad {
    /// Enough to damage a copy that has no one instant. It takes most of a slow core.
    Heavy = 1,
    /// Enough to show a lost commit.
    Light = 6,
}

/// Both databases in one pod under load, with their clients.
pub(super) struct Databases {
    pub postgres: Ledger,
    pub sqlite: Ledger,
}

impl Databases {
    pub fn of_scale(k: &Kubectl, class: &str, scale: usize, load: DatabaseLoad) -> anyhow::Result<Self> {
        let databases = Self { postgres: Ledger::start()?, sqlite: Ledger::start()? };
        let script = LOAD.replace("POSTGRES", &databases.postgres.address).replace("SQLITE", &databases.sqlite.address);
        let pod = pod(&script.replace("SCALE", &scale.to_string()).replace("PAUSES", &(load as u8).to_string()), "");
        k.run("create namespace shop")?;
        k.apply(&format!(
            "apiVersion: apps/v1\nkind: StatefulSet\nmetadata: {{name: db, namespace: shop}}\nspec:\n  selector: {{matchLabels: {{app: db}}}}\n  \
             template:\n    metadata: {{labels: {{app: db}}}}\n    spec:{pod}{}",
            claims(&CLAIMS, class)
        ))?;
        let is_alive = databases.postgres.until_alive().and_then(|()| databases.sqlite.until_alive());
        is_alive.with_context(|| k.run("-n shop logs db-0 --tail=20").unwrap_or_default()).map(|()| databases)
    }

    /// Fails if the running PostgreSQL finds damage, or lacks an acknowledged commit.
    pub fn check_postgres(&self, k: &Kubectl) -> anyhow::Result<()> {
        let acknowledged = self.postgres.before(Timestamp::now());
        let count = format!("./psql -Atc \"select count(*) from ledger where n <= {acknowledged}\"");
        let said =
            k.run(&format!("-n shop exec db-0 -- sh -c 'cd /usr/lib/postgresql/*/bin; ./pg_amcheck && {count}'"))?;
        ensure!(said.trim() == acknowledged.to_string(), "it has {said} of {acknowledged} commits");
        Ok(())
    }

    /// Takes a backup, restores it under other names, and returns what is wrong with each database.
    fn judge_backup(&self, server: &Host) -> anyhow::Result<[Option<String>; 2]> {
        let k = server.kubectl()?;
        server.coracle("volume backup -n shop tables")?;
        let backup = &row(server, "tables")?["backup"];
        for claim in CLAIMS {
            server.coracle(&format!("volume restore -n shop {claim} --as {claim}-restored"))?;
        }
        let pod = pod(JUDGE, "-restored");
        k.apply(&format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: judge, namespace: shop}}\nspec:\n      restartPolicy: Never{pod}"))?;
        let said = k.termination_message(JUDGE_LIMIT, "-n shop get pod judge")?;
        k.run("-n shop delete pod/judge pvc/tables-restored pvc/wal-restored pvc/sqlite-restored")?;
        let time: Timestamp = time(&backup["time"])?;
        let verdict = |(name, ledger): (&str, &Ledger)| {
            let line = said.lines().rfind(|line| line.starts_with(name)).unwrap_or(&said);
            let count = line.strip_prefix(&format!("{name} ok ")).and_then(|count| count.parse::<u64>().ok());
            let acknowledged = ledger.before(time);
            (count < Some(acknowledged)).then(|| format!("{line:.300}, of {acknowledged} acknowledged commits"))
        };
        let verdicts = [("postgres", &self.postgres), ("sqlite", &self.sqlite)].map(verdict);
        println!(
            "    {}, {} bytes, paused for {} ms: {verdicts:?}",
            backup["method"], backup["bytes"], backup["pauseMillis"]
        );
        Ok(verdicts)
    }
}

pub fn backed_up() -> anyhow::Result<()> {
    let count = setting("CORACLE_BACKUPS", 3)?;
    explained(lean_hosts(1, 0)?, |hosts| {
        start(hosts, 1, " --volume-backups --disable-snapshots")?;
        let server = &hosts[0];
        let k = server.kubectl()?;
        let scale = setting("CORACLE_PGBENCH_SCALE", 2)?;
        let databases =
            step("the databases run", || Databases::of_scale(&k, "local-path", scale, DatabaseLoad::Heavy))?;
        step("every backup is whole", || {
            for _ in 0..count {
                let verdicts = databases.judge_backup(server)?;
                ensure!(verdicts == [None, None], "{verdicts:?}");
            }
            let listed = server.coracle("volume backups wal -o json")?.matches("stays until deleted").count();
            ensure!(listed == count, "{listed} of {count} requested backups are kept");
            databases.postgres.until_alive().and_then(|()| databases.sqlite.check_nothing_lost())
        })?;
        step("without the freeze, both judges find damage", || {
            k.run("-n shop annotate pvc --all coracle.io/backup=live")?;
            let mut has_failed = [false; 2];
            for _ in 0..20 {
                let verdicts = databases.judge_backup(server)?;
                has_failed = [0, 1].map(|at| has_failed[at] || verdicts[at].is_some());
                if has_failed == [true; 2] {
                    return Ok(());
                }
            }
            anyhow::bail!("the load is too light to tell a live copy from a frozen one: {has_failed:?}")
        })
    })
}
