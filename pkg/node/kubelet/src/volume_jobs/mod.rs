//! Runs the jobs that copy and switch local volumes. Each gets a worker process, which ends with the server's connection.
//!
//! The kubelet passes messages between the two, and does for the worker what needs the pods: see [`pods`].

mod hooks;
mod pods;

use std::collections::HashMap;
use std::convert::Infallible;
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;

use component_base::task::spawn_blocking;
use kubelet_base::warn_once;
use tokio::io::{AsyncRead, AsyncWrite, BufReader};
use tokio::net::UnixStream;
use tokio::process::{Child, Command};
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use volume_api::job::{Job, KubeletCall, Progress, RUNNING_HOOKS, Task};
use volume_api::wire::{JobMessage, PING_INTERVAL, SILENCE_MAX};

use self::pods::JobPods;
pub use self::pods::thaw_leftovers;
use crate::kubelet::Kubelet;
use crate::volume_data::gate;

#[derive(Clone, Default, PartialEq)]
struct RunningJob {
    cancel: CancellationToken,
    ended: CancellationToken,
}

pub struct VolumeJobs {
    kubelet: Arc<Kubelet>,
    /// The newest job of each slot.
    slots: parking_lot::Mutex<HashMap<String, RunningJob>>,
    /// One job freezes at a time, or it could thaw the pods of another.
    freezing: Arc<Mutex<()>>,
}

/// Why a job has no result.
enum JobEnd {
    Server(io::Error),
    Worker,
}

impl VolumeJobs {
    pub fn new(kubelet: Arc<Kubelet>) -> Arc<Self> {
        Arc::new(Self { kubelet, slots: parking_lot::Mutex::default(), freezing: Arc::default() })
    }

    pub async fn run(&self, server: impl AsyncRead + AsyncWrite + Send) {
        let (from_server, to_server) = tokio::io::split(server);
        let mut from_server = BufReader::new(from_server);
        let first =
            self.kubelet.shutdown.race(tokio::time::timeout(SILENCE_MAX, JobMessage::read(&mut from_server))).await;
        let Some(Ok(Ok(JobMessage::Start(mut job)))) = first else {
            return tracing::warn!("a server has sent no job on volumes that this version understands");
        };
        let received = tokio::time::Instant::now();
        if let Err(error) = self.kubelet.cluster.check(&job.cluster).await {
            // Without a result the server tries again, and after a restore the node may follow it by then.
            warn_once!((), error, "refusing a job on volumes");
            return;
        }

        let own = RunningJob { cancel: self.kubelet.shutdown.token().child_token(), ended: CancellationToken::new() };
        let _ended = own.ended.clone().drop_guard();
        let earlier: Vec<RunningJob> = {
            let mut slots = self.slots.lock();
            job.task.slots().into_iter().filter_map(|slot| slots.insert(slot, own.clone())).collect()
        };
        for earlier in earlier.iter().filter(|earlier| **earlier != own) {
            earlier.cancel.cancel();
            earlier.ended.cancelled().await;
        }
        job.now = job.now.checked_add(received.elapsed()).unwrap_or(job.now);
        let task = job.task.clone();
        if let Err(error) = self.supervise(job, from_server, to_server, &own.cancel).await {
            tracing::debug!(%error, "a job on volumes has lost its server");
        }
        self.note_changes(&task).await;
        // A killed worker leaves its stage, and this may be the node's last job. Nothing waits for the removal.
        let scratch = self.kubelet.config.root_dir.clone();
        spawn_blocking(move || volume_copy::remove_abandoned_stages(&task, &scratch));
        self.slots.lock().retain(|_, job| *job != own);
    }

    pub fn works_on(&self, volume: &str) -> bool {
        self.slots.lock().contains_key(volume)
    }

    /// The task may have brought data to this node, and a pod may wait for it.
    async fn note_changes(&self, task: &Task) {
        if !matches!(task, Task::Unpack(_) | Task::Stamp { .. } | Task::Activate { .. } | Task::PutBack { .. }) {
            return;
        }
        for location in task.locations().into_iter().filter(|location| location.is_valid()) {
            if !location.is_hand_written() {
                self.kubelet.volume_disks.remember(&location.root).await;
            }
            gate::wake_pods(&self.kubelet, &location.volume);
        }
    }

    async fn supervise(
        &self,
        job: Job,
        from_server: impl AsyncRead + Unpin,
        mut to_server: impl AsyncWrite + Unpin,
        cancel: &CancellationToken,
    ) -> io::Result<()> {
        let (mut worker, socket) = match start_worker(&self.kubelet.config.node_name, &self.kubelet.config.root_dir) {
            Ok(started) => started,
            Err(error) => {
                return JobMessage::Done(Err(format!("cannot start a worker: {error}"))).write(&mut to_server).await;
            }
        };
        let mut pods = JobPods::new(self.kubelet.clone(), self.freezing.clone());
        let to_server = Mutex::new(to_server);
        let outcome = cancel.run_until_cancelled(relay(job, socket, from_server, &to_server, &mut pods)).await;
        // A killed worker cannot freeze again, even if it takes long to end.
        let _ = worker.start_kill();
        pods.thaw();
        let status = worker.wait().await?;
        pods.finish().await;
        match outcome {
            Some(Err(JobEnd::Server(error))) => return Err(error),
            Some(Err(JobEnd::Worker)) => tracing::warn!(%status, "the worker of a job on volumes has ended early"),
            Some(Ok(())) | None => {}
        }
        Ok(())
    }
}

fn start_worker(node: &str, scratch: &Path) -> io::Result<(Child, UnixStream)> {
    let (ours, theirs) = std::os::unix::net::UnixStream::pair()?;
    ours.set_nonblocking(true)?;
    // The file of this program may have been replaced by another version.
    let mut command = Command::new("/proc/self/exe");
    // With one time zone, every node writes the same trees. The environment may have the keys of the bucket.
    command.arg0("coracle").arg(volume_copy::worker::COMMAND).env_clear().env("TZ", "UTC0");
    command.env(volume_copy::worker::NODE_VARIABLE, node).env(volume_copy::worker::SCRATCH_VARIABLE, scratch);
    let child =
        command.stdin(OwnedFd::from(theirs)).stdout(Stdio::null()).process_group(0).kill_on_drop(true).spawn()?;
    Ok((child, UnixStream::from_std(ours)?))
}

/// Passes messages until the server has the result.
async fn relay(
    job: Job,
    mut worker: UnixStream,
    mut from_server: impl AsyncRead + Unpin,
    to_server: &Mutex<impl AsyncWrite + Unpin>,
    pods: &mut JobPods,
) -> Result<(), JobEnd> {
    let (from_worker, to_worker) = worker.split();
    let mut from_worker = BufReader::new(from_worker);
    let to_worker = Mutex::new(to_worker);
    let tell_worker =
        async |message: JobMessage| message.write(&mut *to_worker.lock().await).await.map_err(|_| JobEnd::Worker);
    let tell_server =
        async |message: JobMessage| message.write(&mut *to_server.lock().await).await.map_err(JobEnd::Server);
    tell_worker(JobMessage::Start(job)).await?;
    let up = async {
        loop {
            match JobMessage::read(&mut from_worker).await.map_err(|_| JobEnd::Worker)? {
                JobMessage::Call(call) => {
                    if matches!(call, KubeletCall::RunPreHooks(_) | KubeletCall::RunPostHooks) {
                        // The server starts the node's next backup meanwhile.
                        let progress = Progress { activity: RUNNING_HOOKS.into(), ..Progress::default() };
                        tell_server(JobMessage::Progress(progress)).await?;
                    }
                    let reply = pods.answer(call).await.map_err(|error| error.to_string());
                    tell_worker(JobMessage::CallReply(reply)).await?;
                }
                done @ JobMessage::Done(_) => return tell_server(done).await,
                other => tell_server(other).await?,
            }
        }
    };
    let down = async {
        loop {
            // A worker that has ended may still have left its result.
            let _ = tell_worker(JobMessage::read(&mut from_server).await.map_err(JobEnd::Server)?).await;
        }
    };
    let pings = async {
        loop {
            tokio::time::sleep(PING_INTERVAL).await;
            tell_server(JobMessage::Ping).await?;
        }
    };
    let never = |ended: Result<Infallible, JobEnd>| ended.map(|never| match never {});
    tokio::select! {
        outcome = up => outcome,
        ended = down => never(ended),
        ended = pings => never(ended),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::worker::tests::Bench;

    #[tokio::test]
    async fn a_job_of_another_cluster_neither_runs_nor_ends_an_earlier_one() {
        let bench = Bench::new();
        let jobs = VolumeJobs::new(bench.kubelet.clone());
        let task = Task::RemoveCopies(Default::default());
        let earlier = RunningJob::default();
        earlier.ended.cancel();
        jobs.slots.lock().insert(task.slots().remove(0), earlier.clone());

        let (mut server, node) = tokio::io::duplex(4096);
        let job = Job { task, limits: Default::default(), cluster: "spare".into(), now: Default::default() };
        JobMessage::Start(job).write(&mut server).await.unwrap();
        jobs.run(node).await;
        assert!(JobMessage::read(&mut server).await.is_err() && !earlier.cancel.is_cancelled());
    }
}
