//! The judge: a drill on the spare machine, and a server that starts on its result.

use std::fs;

use anyhow::{Context as _, bail};
use serde_json::Value;

use super::ledger::NAMESPACE;
use super::machines::wait_until_ready;
use super::{SPARE, Year};
use crate::host::{binary, built_binary};
use crate::kubectl::eventually;

const KEPT: &str = "/var/lib/coracle/drilled";

impl Year<'_> {
    /// Call it while `coracle status` is green: then no drill may fail.
    pub(super) fn drill(&mut self) -> anyhow::Result<()> {
        self.wait_until_archived()?;
        let objects = serde_saphyr::from_multiple(&self.export_latest()?)?;
        self.ledger.compare_objects(&objects).context("the export")?;

        let spare = &mut self.hosts[SPARE];
        // Without the bucket's settings.
        spare.write(
            "etc/drilled.yaml",
            "disable-agent: true\ndisable-scheduler: true\ndisable-controller-manager: true",
        )?;
        spare.launch(&format!("server --config=/etc/coracle/drilled.yaml --data-dir={KEPT}"))?;
        wait_until_ready(spare)?;
        self.ledger.compare(&spare.kubectl()?).context("the drill's result")?;
        spare.kill()?;
        Ok(fs::remove_file(spare.kubeconfig())?)
    }

    /// Repeats the drill until it has the last write, which waits up to a second for its upload. Returns its report.
    pub(super) fn wait_until_archived(&self) -> anyhow::Result<Value> {
        let spare = &self.hosts[SPARE];
        // The cluster may run a release without that command.
        let program = if spare.coracle("snapshot drill --help").is_ok() { binary() } else { built_binary() };
        let drill = format!("{} snapshot drill --recovery-key={} --keep={KEPT} -o json", program.display(), self.key);
        let run = |flags: &str| -> anyhow::Result<(u64, Value)> {
            spare.run(&format!("rm -rf {KEPT}"))?;
            let result: Value = serde_json::from_str(&spare.run(&format!("{drill}{flags}"))?)?;
            Ok((result["revision"].as_u64().context("the drill names no revision")?, result))
        };
        let wanted = self.ledger.revision;
        // An earlier moment may have a new claim, which has no backup yet.
        eventually(|| match run(" --skip-volumes") {
            Ok((revision, result)) if revision < wanted => bail!("revision {wanted} is not archived: {result}"),
            // No drill may fail.
            outcome => Ok(outcome),
        })??;
        Ok(run("")?.1)
    }

    pub(super) fn export_latest(&self) -> anyhow::Result<String> {
        self.hosts[SPARE].coracle(&format!("snapshot export -n {NAMESPACE} --to=latest --recovery-key={}", self.key))
    }
}
