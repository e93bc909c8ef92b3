//! A chart like those of databases: its data outlives pods and servers and is deleted with the claim.

use anyhow::ensure;

use super::in_namespace;
use crate::cluster::Cluster;
use crate::helm::Helm;
use crate::host;

const STARTS: &str = "-n database exec db-database-0 -- cat /var/lib/database/data/starts";
const READY: &str = "-n database get pod db-database-0 -o 'jsonpath={.metadata.deletionTimestamp}{.status.conditions[?(@.type==\"Ready\")].status}'";

pub fn database(cluster: &mut Cluster) -> anyhow::Result<()> {
    let helm = Helm::new(cluster.kubeconfig.clone(), "database")?;
    let chart = host::repository().join("test/suites/e2e/charts/database");
    in_namespace(cluster, "database", |cluster| {
        helm.run(&format!("install db {} --wait", chart.display()))?;
        let claim = "-n database get pvc data-db-database-0 -o 'jsonpath={.status.phase} {.spec.storageClassName} {.status.capacity.storage}'";
        let told = cluster.kubectl.run(claim)?;
        ensure!(told == "Bound local-path 1Gi", "the claim is {told:?}");
        must_have_started(cluster, 1)?;

        cluster.kubectl.run("-n database delete pod db-database-0")?;
        must_have_started(cluster, 2)?;

        cluster.terminate()?;
        cluster.launch(&[])?;
        cluster.wait_ready()?;
        must_have_started(cluster, 2)?;
        cluster.kubectl.run("-n database delete pod db-database-0")?;
        must_have_started(cluster, 3)?;

        helm.run("uninstall db --wait")?;
        let directory = directory(cluster)?;
        ensure!(std::fs::read_to_string(format!("{directory}/data/starts")).is_ok(), "the data went with the release");
        let volume = cluster.kubectl.run("-n database get pvc data-db-database-0 -o 'jsonpath={.spec.volumeName}'")?;
        cluster.kubectl.run("-n database delete pvc data-db-database-0")?;
        let left = format!("get pv {volume} --ignore-not-found -o name");
        cluster.kubectl.until(&left, |text| text.is_empty())?;
        ensure!(!std::path::Path::new(&directory).exists(), "{directory} is left behind");
        Ok(())
    })
}

/// Waits for the pod and checks how many starts its data has recorded.
fn must_have_started(cluster: &Cluster, times: usize) -> anyhow::Result<()> {
    cluster.kubectl.until(READY, |text| text == "True")?;
    let starts = cluster.kubectl.run(STARTS)?;
    ensure!(starts.lines().count() == times, "after {times} starts the data say {starts:?}");
    Ok(())
}

/// Returns the directory of the data on the node.
fn directory(cluster: &Cluster) -> anyhow::Result<String> {
    let volume = cluster.kubectl.run("-n database get pvc data-db-database-0 -o 'jsonpath={.spec.volumeName}'")?;
    cluster.kubectl.run(&format!("get pv {volume} -o 'jsonpath={{.spec.hostPath.path}}{{.spec.local.path}}'"))
}
