//! The threads that wait, and the choice of the one that runs next.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::time::Duration;

use rand::RngExt;
use rustix::io::Errno;
use rustix::process::Signal;

use crate::disk::SyncScope;
use crate::machine::{Machine, MachineId};
use crate::seccomp::{Call, Reply};
use crate::sys;

/// One of so many threads that could run has to wait, as on a busy machine, for at most this long.
const HELD_UP: (u32, Duration) = (300, Duration::from_millis(20));

pub(crate) enum Wait {
    /// It can run.
    Turn(Resumption),
    Futex(u64),
    /// For an event of `poll` on any of these files.
    Files(Vec<(File, i16)>),
    Sleep,
    Sync(SyncScope),
    ClockChange,
}

#[derive(Clone, Copy)]
pub(crate) enum Resumption {
    /// Nobody has looked at its call yet.
    Handle,
    Answer(Reply),
    FileReady,
    Synced(SyncScope),
    Interrupt(Signal),
}

pub(crate) struct Thread {
    pub process: i32,
    pub machine: MachineId,
    pub call: Call,
    pub wait: Wait,
    pub deadline: Option<Duration>,
    pub held_until: Duration,
}

impl Thread {
    fn resumption(&self, is_file_ready: bool, now: Duration) -> Option<Resumption> {
        let is_due = self.deadline.is_some_and(|deadline| deadline <= now);
        match self.wait {
            Wait::Turn(resumption) => Some(resumption),
            Wait::Files(_) if is_file_ready => Some(Resumption::FileReady),
            _ if !is_due => None,
            Wait::Futex(_) => Some(Resumption::Answer(Reply::Error(Errno::TIMEDOUT))),
            Wait::Sync(scope) => Some(Resumption::Synced(scope)),
            Wait::Files(_) | Wait::Sleep | Wait::ClockChange => Some(Resumption::Answer(Reply::Value(0))),
        }
    }

    pub fn wake(&mut self, reply: Reply) {
        self.wait = Wait::Turn(Resumption::Answer(reply));
    }
}

pub(crate) enum Choice {
    Run(Thread, Resumption),
    /// No thread can run before this time, unless a packet comes.
    Idle(Option<Duration>),
}

/// By their IDs.
#[derive(Default)]
pub(crate) struct WaitingThreads(pub BTreeMap<i32, Thread>);

impl WaitingThreads {
    pub fn add(&mut self, thread: Thread) {
        self.0.insert(thread.call.thread, thread);
    }

    pub fn of(&mut self, process: i32) -> impl Iterator<Item = &mut Thread> {
        self.0.values_mut().filter(move |thread| thread.process == process)
    }

    pub fn choose(&mut self, machines: &[Machine], now: Duration, random: &mut impl RngExt) -> io::Result<Choice> {
        let is_awake = |thread: &&Thread| !machines[usize::from(thread.machine.0)].hardware.is_paused;
        let mut files = Vec::new();
        for thread in self.0.values().filter(is_awake) {
            if let Wait::Files(own) = &thread.wait {
                files.extend(own.iter().map(|(file, events)| sys::interest(file, *events)));
            }
        }
        sys::poll(&mut files, 0)?;

        let mut files = files.iter();
        let mut runnable = Vec::new();
        let mut next: Option<Duration> = None;
        for thread in self.0.values().filter(is_awake) {
            let count = if let Wait::Files(own) = &thread.wait { own.len() } else { 0 };
            let is_file_ready = files.by_ref().take(count).filter(|file| file.revents != 0).count() > 0;
            match thread.resumption(is_file_ready, now) {
                Some(resumption) if thread.held_until <= now => runnable.push((thread.call.thread, resumption)),
                Some(_) => next = earliest(next, Some(thread.held_until)),
                None => next = earliest(next, thread.deadline),
            }
        }

        // The first machine records what the others print, so its clock must not blur their order.
        let is_recorder = |(id, _): &&(i32, Resumption)| self.0[id].machine == MachineId(0);
        if let Some(&(id, resumption)) = runnable.iter().find(is_recorder)
            && let Some(thread) = self.0.remove(&id)
        {
            return Ok(Choice::Run(thread, resumption));
        }

        while !runnable.is_empty() {
            let (id, resumption) = runnable.swap_remove(random.random_range(0..runnable.len()));
            let Some(mut thread) = self.0.remove(&id) else { continue };
            if !random.random_ratio(1, HELD_UP.0) {
                return Ok(Choice::Run(thread, resumption));
            }

            thread.held_until = now + HELD_UP.1.mul_f64(random.random());
            next = earliest(next, Some(thread.held_until));
            self.add(thread);
        }
        Ok(Choice::Idle(next))
    }
}

fn earliest(a: Option<Duration>, b: Option<Duration>) -> Option<Duration> {
    a.into_iter().chain(b).min()
}
