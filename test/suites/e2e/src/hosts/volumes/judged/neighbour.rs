//! A namespace that no recovery of the application may touch. Its StatefulSet and PVC have the application's names.

use std::fs;
use std::path::PathBuf;

use anyhow::ensure;

use crate::hosts::Host;
use crate::hosts::volumes::application::Application;
use crate::hosts::volumes::{row_in, text};

const POD: &str = "-n neighbour get pod db-0 -o jsonpath={.metadata.uid}/{.status.containerStatuses[0].restartCount}";

pub struct Neighbour {
    file: PathBuf,
    word: String,
    pod: String,
}

impl Neighbour {
    pub fn start(hosts: &[Host]) -> anyhow::Result<Self> {
        let application = Application::start(hosts, "neighbour", "local-path", &["data"])?;
        application.volume("backup data-db-0")?;
        Self::write_unsaved(hosts, "unsaved".to_owned())
    }

    /// Writes a word that no backup has, so that a restore of this PVC would show.
    fn write_unsaved(hosts: &[Host], word: String) -> anyhow::Result<Self> {
        let server = &hosts[0];
        Application::new(hosts, "neighbour", "local-path", &["data"])?.write(&word)?;
        let file = server.path(text(&row_in(server, "neighbour", "data-db-0")?["path"])).join("db");
        Ok(Self { file, word, pod: server.kubectl()?.until_ok(POD)? })
    }

    /// Checks the bytes after the loss of all machines, before which the neighbour had a backup.
    pub fn follow_to(&self, hosts: &[Host]) -> anyhow::Result<Self> {
        Application::new(hosts, "neighbour", "local-path", &["data"])?.expect(&self.word)?;
        Self::write_unsaved(hosts, format!("{}-again", self.word))
    }

    pub fn check(&self, server: &Host) -> anyhow::Result<()> {
        let bytes = fs::read_to_string(&self.file)?;
        ensure!(bytes.trim_end() == self.word, "the neighbour has {bytes:?} instead of {:?}", self.word);
        ensure!(server.kubectl()?.until_ok(POD)? == self.pod, "the neighbour has restarted");
        Ok(())
    }
}
