//! A namespace that no recovery of the application may touch. Its StatefulSet and PVC have the application's names.

use anyhow::ensure;

use crate::hosts::Host;
use crate::hosts::volumes::application::Application;

const POD: &str = "-n neighbour get pod db-0 -o jsonpath={.metadata.uid}/{.status.containerStatuses[0].restartCount}";
const WORD: &str = "unsaved";

pub struct Neighbour {
    pod: String,
}

impl Neighbour {
    /// Its word comes after its backup, so that a restore of its PVC would show.
    pub fn start(hosts: &[Host]) -> anyhow::Result<Self> {
        let application = Application::start(hosts, "neighbour", "local-path", &["data"])?;
        hosts[0].coracle("backup now -n neighbour")?;
        application.write(WORD)?;
        Self::find(hosts)
    }

    pub fn find(hosts: &[Host]) -> anyhow::Result<Self> {
        Application::new(hosts, "neighbour", "local-path", &["data"])?.expect(WORD)?;
        Ok(Self { pod: hosts[0].kubectl()?.until_ok(POD)? })
    }

    pub fn check(&self, hosts: &[Host]) -> anyhow::Result<()> {
        ensure!(Self::find(hosts)?.pod == self.pod, "the neighbour has restarted");
        Ok(())
    }
}
