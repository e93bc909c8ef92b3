//! `coracle volume-worker`: does one job for the kubelet that started it, and ends. Its standard input is their socket.

use std::io;
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use rustix::process::{Resource, Rlimit};
use volume_api::files::FileError;
use volume_api::job::{CopyLimits, JobOutcome, KubeletCall, SavePurpose, ServedRepository, Task, UnpackTask};
use volume_api::job_thread;
use volume_api::keys::Password;
use volume_api::location::VolumeLocation;
use volume_api::wire::JobMessage;

use crate::backend::RepositoryFiles;
use crate::channel::KubeletChannel;
use crate::directory::DirectoryFiles;
use crate::error::{AtPath as _, Error, Result};
use crate::meter::Meter;
use crate::repository::VolumeRepository;
use crate::save::{self, JobContext};
use crate::{freezer, hand_written, staging, switch, unpack};

/// The name of the command.
pub const COMMAND: &str = "volume-worker";
/// The variable with the name of the worker's node.
pub const NODE_VARIABLE: &str = "VOLUME_WORKER_NODE";
/// The variable with a directory of the kubelet, for the stages of hand-written volumes.
pub const SCRATCH_VARIABLE: &str = "VOLUME_WORKER_SCRATCH";
/// A smaller difference from the server's clock may be the job's time in transit.
const CLOCK_TOLERANCE: SignedDuration = SignedDuration::from_secs(10);
/// The first failed report ends the worker of a kubelet that has died.
const REPORT_INTERVAL: Duration = Duration::from_millis(500);
/// Directories nest up to 2,048 levels.
const STACK_BYTES: usize = 32 << 20;

pub fn main() -> io::Result<()> {
    let channel = Arc::new(KubeletChannel::new(io::stdin().as_fd().try_clone_to_owned()?.into()));
    let JobMessage::Start(job) = channel.receive()? else { return Err(io::Error::other("expected a job")) };
    let offset = job.now.duration_since(Timestamp::now());
    let clock_offset = if offset.abs() > CLOCK_TOLERANCE { offset } else { SignedDuration::ZERO };
    let scratch = std::env::var_os(SCRATCH_VARIABLE).unwrap_or_default().into();
    let meter = Meter::new(job.limits.bytes_per_second);
    std::thread::spawn({
        let channel = channel.clone();
        let meter = meter.clone();
        move || report(&channel, &meter)
    });
    restrict(job.limits)?;
    let working = std::thread::Builder::new().stack_size(STACK_BYTES).spawn(move || {
        let outcome = match &job.task {
            task if !task.locations().into_iter().all(VolumeLocation::is_valid) => {
                Err(Error::InvalidJob("a path is not the directory of a volume"))
            }
            Task::Serve(repositories) => serve(repositories, &channel),
            task => {
                let kubelet = |call| channel.call(call);
                run(
                    task,
                    JobContext {
                        files: channel.clone(),
                        kubelet: &kubelet,
                        meter,
                        hot_for: save::HOT_FOR,
                        scratch,
                        clock_offset,
                    },
                )
            }
        };
        match channel.send(JobMessage::Done(outcome.map_err(|error| error.to_string()))) {
            // The kubelet hangs up to end a job that serves repositories.
            Err(error) if error.kind() == io::ErrorKind::BrokenPipe => Ok(()),
            sent => sent,
        }
    })?;
    working.join().unwrap_or_else(|_| freezer::thaw_and_exit(101))
}

fn report(channel: &KubeletChannel, meter: &Meter) {
    loop {
        std::thread::sleep(REPORT_INTERVAL);
        if channel.send(JobMessage::Progress(meter.progress())).is_err() {
            freezer::thaw_and_exit(1);
        }
    }
}

/// Lets Coracle go first, and makes this process the first victim when memory runs out. The priority counts only inside
/// Coracle's cgroup. A cgroup with a low weight would let busy pods starve a worker that keeps another pod frozen.
fn restrict(limits: CopyLimits) -> io::Result<()> {
    rustix::thread::set_name(c"coracle-volumes")?;
    rustix::process::setpriority_process(None, job_thread::NICE)?;
    std::fs::write("/proc/self/oom_score_adj", "1000")?;
    // It has the data of users, and a password.
    rustix::process::setrlimit(Resource::Core, Rlimit { current: Some(0), maximum: Some(0) })?;
    if let Some(bytes) = limits.memory {
        rustix::process::setrlimit(Resource::Data, Rlimit { current: Some(bytes), maximum: Some(bytes) })?;
    }
    Ok(())
}

pub(crate) fn run(task: &Task, mut context: JobContext<'_>) -> Result<JobOutcome> {
    staging::remove_abandoned_stages(task, &context.scratch);
    let node = &std::env::var(NODE_VARIABLE).unwrap_or_default();
    let found = match task {
        Task::Save(task) => {
            if matches!(task.purpose, SavePurpose::Move { set_aside: Some(_) }) {
                context.meter = context.meter.unlimited();
            }
            return save::save(task, &context);
        }
        Task::Serve(_) => return Err(Error::InvalidJob("it has no connection to serve")),
        Task::Unpack(task) => return unpack(task, node, &context),
        Task::Inspect(location) => switch::has_data(location),
        Task::SetAside { location, id, claim } => {
            let directory = switch::set_aside(location, node, id)?;
            let found = directory.is_some();
            context.meter.begin("waiting for the pods to end", 0);
            (context.kubelet)(KubeletCall::WaitUntilUnused { claim: claim.clone(), directory }).map(|_| found)
        }
        Task::PutBack { location, id } => switch::put_back(location, node, id).map(|()| true),
        Task::Stamp { location, stamp, creates } => switch::stamp(location, node, stamp, *creates).map(|()| true),
        Task::Activate { location, id, time, stamp } => switch::activate(location, node, id, *time, stamp.as_ref()),
        Task::RemoveCopies(location) => switch::remove_copies(location).map(|()| true),
        Task::RemoveSetAside { location, id } => switch::remove_set_aside(location, id).map(|()| true),
    };
    Ok(JobOutcome { found: found?, ..JobOutcome::default() })
}

/// The repositories of volumes on this node.
fn own_files<'a>(locations: impl IntoIterator<Item = &'a VolumeLocation>) -> Arc<DirectoryFiles> {
    Arc::new(DirectoryFiles(locations.into_iter().map(|it| (it.volume.clone(), it.repository())).collect()))
}

fn open_own(location: &VolumeLocation) -> Result<Option<VolumeRepository>> {
    VolumeRepository::open(own_files([location]), &location.volume, &Password::of_nodes())
}

fn unpack(task: &UnpackTask, node: &str, context: &JobContext<'_>) -> Result<JobOutcome> {
    let repository = match &task.backup {
        Some((name, password)) => VolumeRepository::open(context.files.clone(), name, password)?,
        None => open_own(&task.location)?,
    };

    let placed =
        if hand_written::is_fixed(&task.location) { hand_written::unpack_inside(task)? } else { Some(task.clone()) };
    let Some(task) = &placed else { return Ok(JobOutcome::default()) };
    if task.location.is_hand_written() {
        // Unlike the directories for copies, these must be open to the machine's users.
        let (parent, _) = task.location.split();
        std::fs::create_dir_all(parent).at("create", parent)?;
    }

    let meter = if task.is_urgent { context.meter.unlimited() } else { context.meter.clone() };
    let warnings = unpack::unpack(task, &repository.ok_or(Error::NoCopy(task.time))?, &meter)?;

    if let (Some(stamp), None) = (&task.stamp, &task.backup) {
        switch::stamp_copy(&task.location, node, stamp, task.time)?;
    }
    Ok(JobOutcome { found: true, warnings, ..JobOutcome::default() })
}

fn serve(repositories: &[ServedRepository], channel: &KubeletChannel) -> Result<JobOutcome> {
    for ServedRepository { location, keep } in repositories {
        let Some(keep) = keep else { continue };
        if let Some(repository) = open_own(location)? {
            // A restored cluster does not know the copy that this node reports.
            let kept: Vec<_> = keep.iter().copied().chain(switch::stamped_copy(location)?).collect();
            repository.keep_only(&kept)?;
        }
    }
    let files = own_files(repositories.iter().map(|served| &served.location));
    while let Ok(JobMessage::File(request)) = channel.receive() {
        let sent = channel.send(JobMessage::FileReply(files.request(request)));
        sent.map_err(|error| FileError::Failed(error.to_string()))?;
    }
    Ok(JobOutcome::default())
}
