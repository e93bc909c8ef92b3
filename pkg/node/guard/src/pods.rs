//! The covered pods: feeds their timers while they have a permit, and stops them when it ends.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io;
use std::thread::JoinHandle;

use failover::permit::protocol::{Permit, WatchdogState, WatchdogStep, watchdog_step};
use failover::permit::{FencingMethod, PermitRefusal};

use crate::files::{CoveredPod, Directory, SavedState};
use crate::filter::{self, NetworkFence};
use crate::messages::{CoveredPodStatus, FencingOrder, GuardVerdict};
use crate::mounts::{FileSystems, has_devices};
use crate::processes;
use crate::reader::{Renewal, now};
use crate::unmount;
use crate::watchdog::{self, Watchdog};

#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("the guard's files: {0}")]
    Files(#[from] io::Error),
    #[error(transparent)]
    Filter(#[from] filter::Error),
    #[error(transparent)]
    Watchdog(#[from] watchdog::Error),
    #[error("feeding the watchdog: {0}")]
    Feed(io::Error),
    #[error(
        "a pod whose permit has ended still has a process or a volume; the watchdog reboots this machine unless they go"
    )]
    Overdue,
    #[error("the pod's sandbox has no process in the pod's control group")]
    NoSandbox,
}

/// How far the kubelet is with a pod; see the requests of the same names.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum PodProgress {
    Settled,
    Released,
    Left,
}

pub struct CoveredPods {
    directory: Directory,
    state: SavedState,
    /// What a successor would find.
    saved: SavedState,
    filters: HashMap<String, NetworkFence>,
    watchdog: Option<Watchdog>,
    /// The pods whose end is logged.
    stopped: BTreeSet<String>,
    /// The result of the last read.
    read: Option<Permit>,
    /// The guard is about to end, so no pod may run.
    is_ending: bool,
    /// The thread that unmounts volumes without a kubelet. It returns the UIDs of the released pods.
    unmounting: Option<JoinHandle<Vec<String>>>,
}

impl CoveredPod {
    fn is_permitted(&self, is_ending: bool) -> bool {
        !is_ending && self.permit.is_valid(now())
    }

    /// In doubt, it is.
    fn is_mounted(&mut self) -> bool {
        let Ok(table) = component_base::mountinfo::read() else { return true };
        self.file_systems.observe(&table, &self.order.volumes) || has_devices(&self.order.devices)
    }

    fn has_no_process(&self) -> bool {
        processes::list(&self.order.groups).is_ok_and(|found| found.is_empty())
    }

    fn standing(&mut self, is_ending: bool) -> WatchdogState {
        if self.is_permitted(is_ending) {
            return WatchdogState::Permitted;
        }
        let is_gone = self.has_no_process()
            && (self.order.means == FencingMethod::Network
                || !self.is_starting && !self.has_storage && !self.is_mounted());
        if is_gone { WatchdogState::Gone } else { WatchdogState::Overdue }
    }
}

impl CoveredPods {
    pub fn load(directory: Directory) -> io::Result<Self> {
        let saved = directory.load()?;
        Ok(Self {
            directory,
            state: saved.clone(),
            saved,
            filters: HashMap::new(),
            watchdog: None,
            stopped: BTreeSet::new(),
            read: None,
            is_ending: false,
            unmounting: None,
        })
    }

    pub fn is_idle(&self) -> bool {
        self.state.pods.is_empty() && !self.state.uses_watchdog
    }

    pub fn status(&self) -> BTreeMap<String, CoveredPodStatus> {
        let of = |pod: &CoveredPod| CoveredPodStatus {
            record: pod.order.record.clone(),
            is_permitted: pod.is_permitted(self.is_ending),
        };
        self.state.pods.iter().map(|(uid, pod)| (uid.clone(), of(pod))).collect()
    }

    /// Whether a pod has lost its permit and is not stopped yet.
    pub fn has_newly_ended(&self) -> bool {
        self.state.pods.iter().any(|(uid, pod)| !pod.is_permitted(self.is_ending) && !self.stopped.contains(uid))
    }

    /// A restored record may have the same ID and lack a pod. The cluster may then start that pod's predecessor.
    pub fn renew(&mut self, read: Renewal) {
        for (_, pod) in self.state.pods.iter_mut().filter(|(uid, _)| read.pods.contains(uid)) {
            pod.permit.renew(&read.permit);
        }
        self.read = Some(read.permit);
    }

    /// The permit that a pod of this record would get now.
    pub fn permit_for(&self, record: &str) -> Option<&Permit> {
        self.read.as_ref().filter(|read| read.record == record && read.is_valid(now()) && !self.is_ending)
    }

    /// Stops all pods, and forgets each when it is gone. Without a kubelet, nothing is about to start.
    pub fn end(&mut self, has_kubelet: bool) {
        self.is_ending = true;
        for pod in self.state.pods.values_mut() {
            pod.has_left = true;
            pod.is_starting &= has_kubelet;
            pod.has_storage &= has_kubelet || self.unmounting.is_some();
        }
    }

    /// Does all that is due. A failure with one pod does not concern the others.
    pub async fn tend(&mut self) {
        let is_ending = self.is_ending;
        let mut errors = Vec::new();
        for uid in self.state.pods.keys().cloned().collect::<Vec<_>>() {
            errors.extend(self.tend_pod(&uid).err());
        }
        self.state.pods.retain(|_, pod| !pod.has_left || pod.standing(is_ending) == WatchdogState::Overdue);
        self.filters.retain(|uid, _| self.state.pods.contains_key(uid));
        self.stopped.retain(|uid| self.state.pods.contains_key(uid));
        errors.extend(self.tend_watchdog().await.err());
        errors.extend(self.save().err());
        for error in errors.iter().filter(|error| client::should_log(("guard", error.to_string()))) {
            tracing::warn!(%error, "cannot guard a pod");
        }
    }

    fn tend_pod(&mut self, uid: &str) -> Result<(), Error> {
        let Some(pod) = self.state.pods.get(uid) else { return Ok(()) };
        if pod.is_permitted(self.is_ending) {
            self.stopped.remove(uid);
            if !self.filters.contains_key(uid) {
                self.find_network(uid)?;
            }
            return self.feed_filter(uid);
        }
        let muted = self.filters.remove(uid).map_or(Ok(()), |filter| filter.mute());
        processes::kill(&pod.order.groups, !pod.order.has_own_network);
        if self.stopped.insert(uid.to_owned()) {
            tracing::warn!(pod = pod.order.name, "stopping a pod whose permit has ended");
        }
        Ok(muted.map_err(filter::Error::from)?)
    }

    /// Follows the pod to its present sandbox. Returns whether it has one.
    fn find_network(&mut self, uid: &str) -> Result<bool, filter::Error> {
        let Some(CoveredPod { order, .. }) = self.state.pods.get(uid) else { return Ok(false) };
        if !order.has_own_network {
            return Ok(!processes::list(&order.groups)?.is_empty());
        }
        let Some(namespace) = processes::network(&order.groups)? else { return Ok(false) };
        if !self.filters.get(uid).is_some_and(|filter| filter.is_in(&namespace)) {
            self.filters.insert(uid.to_owned(), NetworkFence::open(namespace)?);
        }
        Ok(true)
    }

    fn feed_filter(&self, uid: &str) -> Result<(), Error> {
        let (Some(pod), Some(filter)) = (self.state.pods.get(uid), self.filters.get(uid)) else { return Ok(()) };
        Ok(filter.feed(|| pod.is_permitted(self.is_ending))?)
    }

    async fn tend_watchdog(&mut self) -> Result<(), Error> {
        let needing = self.state.pods.values_mut().filter(|pod| pod.order.means == FencingMethod::Watchdog);
        let standings: Vec<WatchdogState> = needing.map(|pod| pod.standing(self.is_ending)).collect();
        match watchdog_step(&standings) {
            WatchdogStep::Starve => Err(Error::Overdue),
            WatchdogStep::Stop if !self.state.uses_watchdog => Ok(()),
            WatchdogStep::Stop => {
                // An earlier guard may have left it running. If it cannot be opened, nobody here can stop it.
                let opened = self.open_watchdog().await;
                self.state.uses_watchdog = false;
                opened?.stop().map_err(Error::Feed)
            }
            WatchdogStep::Feed => {
                let watchdog = self.open_watchdog().await?;
                self.watchdog.insert(watchdog).feed().map_err(Error::Feed)
            }
        }
    }

    async fn open_watchdog(&mut self) -> Result<Watchdog, Error> {
        if let Some(watchdog) = self.watchdog.take() {
            return Ok(watchdog);
        }
        // Before it runs, so that a successor knows.
        let used_before = std::mem::replace(&mut self.state.uses_watchdog, true);
        self.save()?;
        let started = Watchdog::start(&self.directory.settings()?.watchdog, used_before).await;
        self.state.uses_watchdog = used_before || started.is_ok();
        Ok(started?)
    }

    fn save(&mut self) -> Result<(), Error> {
        if self.state != self.saved {
            self.directory.save(&self.state)?;
            self.saved = self.state.clone();
        }
        Ok(())
    }
}

/// The kubelet's part in the end of a permit, while Coracle is stopped.
impl CoveredPods {
    /// Unmounts the volumes of stopped pods in another thread. A pod stays overdue until that thread has returned, so silent
    /// storage still resets the machine. Returns whether a pod is overdue.
    pub fn release_volumes(&mut self) -> bool {
        if let Some(thread) = self.unmounting.take_if(|thread| thread.is_finished()) {
            let released = thread.join().unwrap_or_default();
            for (uid, pod) in &mut self.state.pods {
                pod.has_storage &= !self.is_ending && !released.contains(uid);
            }
        }
        if self.unmounting.is_some() {
            return true;
        }

        let mut is_overdue = false;
        let mut due = Vec::new();
        for (uid, pod) in &mut self.state.pods {
            if pod.order.means != FencingMethod::Watchdog || pod.standing(self.is_ending) != WatchdogState::Overdue {
                continue;
            }
            is_overdue = true;
            // The runtime or a driver may still finish a start that the kubelet has asked for.
            if !pod.is_starting && pod.has_no_process() {
                pod.has_storage = true;
                due.push((uid.clone(), pod.clone()));
            }
        }

        if !due.is_empty() {
            // The next call tries again.
            self.unmounting = std::thread::Builder::new().spawn(move || release_all(due)).ok();
        }
        is_overdue
    }
}

fn release_all(pods: Vec<(String, CoveredPod)>) -> Vec<String> {
    let mut released = Vec::new();
    for (uid, pod) in pods {
        match unmount::release(&pod.order.volumes, &pod.file_systems) {
            Ok(()) => released.push(uid),
            Err(error) if client::should_log(("unmount", error.to_string())) => {
                tracing::warn!(pod = pod.order.name, %error, "cannot release the volumes of a stopped pod");
            }
            Err(_) => {}
        }
    }
    released
}

/// The kubelet's requests.
impl CoveredPods {
    pub async fn cover(&mut self, uid: String, order: FencingOrder) -> Result<GuardVerdict, Error> {
        let Some(permit) = self.permit_for(&order.record).cloned() else { return Ok(GuardVerdict::NoPermit) };
        let earlier = self.state.pods.get(&uid).map(|pod| (pod.file_systems.clone(), pod.has_storage));
        let is_new = earlier.is_none();
        if is_new
            && order.has_own_network
            && let Err(error) = NetworkFence::check().await
        {
            return Ok(GuardVerdict::Refused(PermitRefusal::NoFilter(error.to_string())));
        }
        let (file_systems, has_storage): (FileSystems, bool) = earlier.unwrap_or_default();
        let means = order.means;
        self.state.pods.insert(
            uid.clone(),
            CoveredPod { order, permit, is_starting: true, has_storage, has_left: false, file_systems },
        );
        if means == FencingMethod::Watchdog
            && let Err(error) = self.tend_watchdog().await
        {
            if is_new {
                self.state.pods.remove(&uid);
            }
            return match error {
                Error::Watchdog(error) if is_new => {
                    Ok(GuardVerdict::Refused(PermitRefusal::NoWatchdog(format!("{error}; see --watchdog-device"))))
                }
                error => Err(error),
            };
        }
        self.allow(&uid, false).await
    }

    /// Says yes only if the pod's timers run, and its permit was valid after they were fed.
    pub async fn allow(&mut self, uid: &str, needs_sandbox: bool) -> Result<GuardVerdict, Error> {
        let Some(pod) = self.state.pods.get_mut(uid) else { return Ok(GuardVerdict::NotCovered) };
        if !pod.is_permitted(self.is_ending) {
            return Ok(GuardVerdict::NoPermit);
        }
        pod.is_starting = true;
        let means = pod.order.means;
        self.save()?;
        if !self.find_network(uid)? && needs_sandbox {
            return Err(Error::NoSandbox);
        }
        self.feed_filter(uid)?;
        if means == FencingMethod::Watchdog {
            self.tend_watchdog().await?;
        }
        let is_permitted = self.state.pods.get(uid).is_some_and(|pod| pod.is_permitted(self.is_ending));
        Ok(if is_permitted { GuardVerdict::Yes } else { GuardVerdict::NoPermit })
    }

    pub async fn settle(&mut self, uid: &str, progress: PodProgress) -> GuardVerdict {
        if let Some(pod) =
            self.state.pods.get_mut(uid).filter(|pod| pod.is_starting || progress != PodProgress::Settled)
        {
            pod.is_starting = false;
            pod.has_left |= progress == PodProgress::Left;
            // Notes the file systems while the pod's own mounts show them.
            let is_mounted = pod.is_mounted();
            pod.has_storage = progress == PodProgress::Settled && (is_mounted || pod.has_storage);
        }
        self.tend().await;
        GuardVerdict::Yes
    }

    pub async fn uncover(&mut self, uid: &str) -> Result<GuardVerdict, Error> {
        self.find_network(uid)?;
        self.filters.get(uid).map_or(Ok(()), NetworkFence::remove)?;
        self.state.pods.remove(uid);
        self.tend().await;
        self.save().map(|()| GuardVerdict::Yes)
    }
}

#[cfg(test)]
mod tests;
