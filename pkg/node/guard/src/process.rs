//! The guard's process. Its standard input is a socket to the kubelet that started it.

use std::io;
use std::os::fd::AsFd as _;
use std::time::Duration;

use failover::permit::protocol::FEED_EVERY;
use rustix::mm::{MlockAllFlags, mlockall};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::UnixStream;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::{Notify, mpsc};

use crate::files::Directory;
use crate::messages::{GuardVerdict, Reply, Request};
use crate::pods::{CoveredPods, PodProgress};
use crate::reader;

/// How long a new pod waits for a read before the kubelet has to ask again.
const FIRST_READ: Duration = Duration::from_millis(500);
/// The beat in the few seconds in which the watchdog is not fed.
const OVERDUE_BEAT: Duration = Duration::from_millis(100);

/// Runs until the kubelet is gone and no pod is left. SIGTERM stops the pods first. One thread is enough for it.
pub async fn run(directory: Directory) -> io::Result<()> {
    protect();
    let kubelet = std::os::unix::net::UnixStream::from(io::stdin().as_fd().try_clone_to_owned()?);
    kubelet.local_addr().map_err(|_| io::Error::other("only Coracle itself starts a guard"))?;
    kubelet.set_nonblocking(true)?;
    let _lock = directory.take_over()?;
    let (sender, permits) = mpsc::channel(64);
    let hurry = Notify::new();
    let guard = Guard { pods: CoveredPods::load(directory.clone())?, permits, hurry: &hurry };
    tokio::select! {
        outcome = guard.run(UnixStream::from_std(kubelet)?) => outcome,
        () = reader::run(&directory, sender, &hurry) => Ok(()),
    }
}

/// A guard that is late mutes pods or resets the machine, so it must not wait for a CPU or for swap. In a container
/// some of this is forbidden, which costs no safety.
fn protect() {
    let _ = rustix::thread::set_name(c"coracle-guard");
    let _ = rustix::process::setpriority_process(None, -20);
    let _ = std::fs::write("/proc/self/oom_score_adj", "-1000");
    let _ = mlockall(MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT);
}

struct Guard<'a> {
    pods: CoveredPods,
    permits: mpsc::Receiver<reader::Renewal>,
    hurry: &'a Notify,
}

impl Guard<'_> {
    async fn run(mut self, kubelet: UnixStream) -> io::Result<()> {
        let (requests, mut replies) = kubelet.into_split();
        let mut requests = BufReader::new(requests).lines();
        let mut terminate = signal(SignalKind::terminate())?;
        let mut beat = tokio::time::interval(FEED_EVERY);
        beat.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
        let mut has_kubelet = true;
        let mut is_ending = false;
        while !self.pods.is_idle() || has_kubelet && !is_ending {
            tokio::select! {
                biased;
                Some(permit) = self.permits.recv() => self.pods.renew(permit),
                _ = beat.tick() => {
                    if !has_kubelet && self.pods.release_volumes() {
                        beat.reset_after(OVERDUE_BEAT);
                    }
                    self.pods.tend().await;
                }
                _ = terminate.recv() => {
                    is_ending = true;
                    self.pods.end(has_kubelet);
                    beat.reset_immediately();
                }
                line = requests.next_line(), if has_kubelet => match line {
                    Ok(Some(line)) => {
                        let answer = self.answer(serde_json::from_str(&line)?).await;
                        let reply = serde_json::to_string(&Reply { answer, pods: self.pods.status() })? + "\n";
                        // The socket has room, because the kubelet reads each reply before it asks again.
                        has_kubelet = replies.write_all(reply.as_bytes()).await.is_ok();
                    }
                    Ok(None) | Err(_) => has_kubelet = false,
                },
            }
        }
        Ok(())
    }

    async fn answer(&mut self, request: Request) -> GuardVerdict {
        let outcome = match request {
            Request::Status => {
                // The kubelet unmounts the volumes of a pod as soon as it hears that the permit has ended.
                if self.pods.has_newly_ended() {
                    self.pods.tend().await;
                }
                Ok(GuardVerdict::Yes)
            }
            Request::Cover(uid, order) => {
                let _ = tokio::time::timeout(FIRST_READ, self.read(&order.record)).await;
                self.pods.cover(uid, order).await
            }
            Request::Prepare(uid) => self.pods.allow(&uid, false).await,
            Request::Start(uid) => self.pods.allow(&uid, true).await,
            Request::Settle(uid) => Ok(self.pods.settle(&uid, PodProgress::Settled).await),
            Request::Release(uid) => Ok(self.pods.settle(&uid, PodProgress::Released).await),
            Request::Leave(uid) => Ok(self.pods.settle(&uid, PodProgress::Left).await),
            Request::Uncover(uid) => self.pods.uncover(&uid).await,
        };
        outcome.unwrap_or_else(|error| GuardVerdict::Failed(error.to_string()))
    }

    /// Waits until a read has given a permit for this record.
    async fn read(&mut self, record: &str) {
        while self.pods.permit_for(record).is_none() {
            self.hurry.notify_one();
            let Some(permit) = self.permits.recv().await else { return };
            self.pods.renew(permit);
        }
    }
}
