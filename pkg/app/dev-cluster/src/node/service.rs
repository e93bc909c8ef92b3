//! Starts and stops the node's server or agent, and collects orphans.

use std::fs::File;
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use component_base::mountinfo;
use component_base::task::spawn;
use config::invocation::ServiceInvocation;
use parking_lot::Mutex;
use rustix::process::{Pid, Signal, WaitOptions};
use tokio::signal::unix::{SignalKind, signal};

use crate::control::STOP_LIMIT;
use crate::program;

/// The same script prepares the container image's nodes.
const ENTRYPOINT: &str = include_str!("../../../../../hack/package/entrypoint");

/// The collector of orphans would take the exit code of a helper.
static COLLECTING: tokio::sync::Mutex<()> = tokio::sync::Mutex::const_new(());

pub(super) async fn run_helper(command: &mut tokio::process::Command) -> anyhow::Result<()> {
    let _turn = COLLECTING.lock().await;
    program::output(command).await.map(drop)
}

pub(super) struct NodeService {
    log: File,
    child: Mutex<Option<Pid>>,
}

impl NodeService {
    pub fn new(log: File) -> anyhow::Result<Arc<Self>> {
        let service = Arc::new(Self { log, child: Mutex::new(None) });
        let mut endings = signal(SignalKind::child())?;
        let collector = service.clone();
        spawn(async move {
            while endings.recv().await.is_some() {
                let _turn = COLLECTING.lock().await;
                let mut child = collector.child.lock();
                while let Ok(Some((ended, _))) = rustix::process::wait(WaitOptions::NOHANG) {
                    child.take_if(|own| *own == ended);
                }
            }
        });
        Ok(service)
    }

    /// Commands such as `coracle machine rejoin` stop the service, and start it again themselves.
    fn process(&self) -> Option<Pid> {
        let of_invocation =
            |found: &ServiceInvocation| Pid::from_raw(found.source.strip_prefix("process ")?.parse().ok()?);
        self.child.lock().or_else(|| ServiceInvocation::running().iter().find_map(of_invocation))
    }

    pub fn is_running(&self) -> bool {
        self.process().is_some()
    }

    pub fn start(&self, invocation: &ServiceInvocation, run_dir: &Path) -> anyhow::Result<()> {
        // A second run of the script would hide the sockets of the running pods.
        let is_prepared = mountinfo::mounts(&mountinfo::read()?).any(|mount| mount.at == run_dir);
        let mut command = Command::new("/bin/sh");
        command.args(["-c", if is_prepared { r#"exec coracle "$@""# } else { ENTRYPOINT }, "entrypoint"]);
        command.args(&invocation.arguments).env_clear().envs(&invocation.environment);
        command.stdin(Stdio::null()).stdout(self.log.try_clone()?).stderr(self.log.try_clone()?);

        let mut child = self.child.lock();
        *child = Some(Pid::from_child(&command.spawn().context("starting sh")?));
        Ok(())
    }

    pub async fn stop(&self) -> anyhow::Result<()> {
        let Some(process) = self.process() else { return Ok(()) };
        // It may have ended just now.
        let _ = rustix::process::kill_process(process, Signal::TERM);
        ensure!(program::wait_for_end(process, STOP_LIMIT).await, "coracle does not stop");
        Ok(())
    }
}
