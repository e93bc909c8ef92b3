//! What each system call does in the simulation. Others are in [`sockets`](crate::sockets) and [`files`](crate::files).

use std::ffi::c_long;
use std::fs::File;
use std::os::fd::AsRawFd as _;
use std::time::Duration;

use rand::seq::SliceRandom as _;
use rand::{Rng as _, RngExt as _};
use rustix::fs::OFlags;
use rustix::io::Errno;
use rustix::process::Signal;

use crate::error::{KernelError, Result};
use crate::files::RENAME;
use crate::kernel::Kernel;
use crate::scheduler::{Resumption, Wait};
use crate::seccomp::{Call, Exemption, Reply};
use crate::sys;

/// Only x86-64 has these older forms.
#[cfg(target_arch = "x86_64")]
const OLDER: [c_long; 2] = [libc::SYS_poll, libc::SYS_epoll_wait];
#[cfg(not(target_arch = "x86_64"))]
const OLDER: [c_long; 2] = [-2, -3];
const POLL: c_long = OLDER[0];
const EPOLL_WAIT: c_long = OLDER[1];

pub(crate) const HANDLED: &[c_long] = &[
    libc::SYS_futex,
    libc::SYS_sched_yield,
    libc::SYS_clock_nanosleep,
    libc::SYS_nanosleep,
    EPOLL_WAIT,
    libc::SYS_epoll_pwait,
    POLL,
    libc::SYS_ppoll,
    libc::SYS_read,
    libc::SYS_getrandom,
    libc::SYS_write,
    libc::SYS_pwrite64,
    RENAME,
    libc::SYS_renameat,
    libc::SYS_renameat2,
    libc::SYS_fsync,
    libc::SYS_fdatasync,
    libc::SYS_clone,
    // Each new thread begins with it.
    libc::SYS_set_robust_list,
    libc::SYS_execve,
    libc::SYS_exit,
    libc::SYS_exit_group,
    libc::SYS_kill,
    libc::SYS_socket,
    libc::SYS_bind,
    libc::SYS_listen,
    libc::SYS_accept4,
    libc::SYS_connect,
    libc::SYS_getsockname,
    libc::SYS_getpeername,
    libc::SYS_setsockopt,
    libc::SYS_getsockopt,
    libc::SYS_sendto,
];

/// These are frequent, and need nothing: the output of a program, the wake-up of a runtime, and data for a connection.
pub(crate) const EXEMPT: &[Exemption] = &[
    Exemption { number: libc::SYS_write, argument: 0, value: 1 },
    Exemption { number: libc::SYS_write, argument: 0, value: 2 },
    Exemption { number: libc::SYS_write, argument: 2, value: 8 },
    Exemption { number: libc::SYS_sendto, argument: 5, value: 0 },
];

/// The chance that another thread runs right after it was woken.
const PREEMPTION: f64 = 0.25;

pub(crate) enum Outcome {
    /// The thread goes on at once.
    Answer(Reply),
    /// With a deadline.
    Wait(Wait, Option<Duration>),
    Interrupt(Signal),
    Clone {
        is_thread: bool,
    },
    Exec,
    ExitThread,
    Trapped {
        cuts_power: bool,
    },
}

pub(crate) const REAL: Outcome = Outcome::Answer(Reply::Real);

/// The thread goes on, but others may run first.
fn in_turn(reply: Reply) -> Outcome {
    Outcome::Wait(Wait::Turn(Resumption::Answer(reply)), None)
}

impl Kernel {
    pub(crate) fn handle(&mut self, process: i32, call: &Call) -> Result<Outcome> {
        self.journal.trace(format_args!("{:?} thread {} calls {}", self.now, call.thread, call.number));
        let time = |position: usize| self.processes[&process].read_time(call.arguments[position]);
        let millis = |position| u64::try_from(call.int(position)).ok().map(Duration::from_millis);

        match call.number {
            libc::SYS_futex => self.futex(process, call),
            libc::SYS_sched_yield => Ok(in_turn(Reply::Value(0))),
            libc::SYS_nanosleep => Ok(Outcome::Wait(Wait::Sleep, self.after(time(0)?))),
            libc::SYS_clock_nanosleep if call.int(1) == 0 => Ok(Outcome::Wait(Wait::Sleep, self.after(time(2)?))),
            libc::SYS_clock_nanosleep => {
                Ok(Outcome::Wait(Wait::Sleep, self.at(process, time(2)?, call.int(0) == libc::CLOCK_REALTIME)))
            }
            // tokio often looks without waiting. That gives the other threads, and the network, their turns.
            EPOLL_WAIT | libc::SYS_epoll_pwait => {
                let files = vec![(self.processes[&process].file(call.int(0))?, libc::POLLIN)];
                Ok(Outcome::Wait(Wait::Files(files), self.after(millis(3))))
            }
            POLL => self.poll(process, call, millis(2)),
            libc::SYS_ppoll => self.poll(process, call, time(2)?),
            libc::SYS_read => self.read(process, call),
            libc::SYS_getrandom => self.give_random_bytes(process, call),
            libc::SYS_write | libc::SYS_pwrite64 => self.write(process, call),
            RENAME | libc::SYS_renameat | libc::SYS_renameat2 => self.rename(process, call),
            libc::SYS_fsync | libc::SYS_fdatasync => self.sync(process, call),
            libc::SYS_clone => Ok(Outcome::Clone { is_thread: call.int(0) & libc::CLONE_THREAD != 0 }),
            libc::SYS_execve => Ok(Outcome::Exec),
            libc::SYS_exit => Ok(Outcome::ExitThread),
            libc::SYS_exit_group | libc::SYS_set_robust_list => Ok(REAL),
            libc::SYS_kill => self.send_signal(process, call),
            _ => self.socket_call(process, call).map(Outcome::Answer),
        }
    }

    /// Ends a call whose files are ready.
    pub(crate) fn end_wait(&mut self, process: i32, call: &Call) -> Result<Outcome> {
        if ![EPOLL_WAIT, libc::SYS_epoll_pwait].contains(&call.number) {
            return Ok(REAL);
        }

        // The real order does not repeat: two inotify files for one directory get an event in the order of the kernel's addresses.
        let process = &self.processes[&process];
        let mut events = sys::take_events(&process.file(call.int(0))?, call.int(2) as usize)?;
        events.sort_unstable_by_key(|event| event.u64);
        events.shuffle(&mut self.random);

        process.write(call.arguments[1], &Vec::from_iter(events.iter().flat_map(sys::event_bytes)))?;
        Ok(Outcome::Answer(Reply::Value(events.len() as i64)))
    }

    fn after(&self, time: Option<Duration>) -> Option<Duration> {
        time.map(|time| self.now + time)
    }

    /// The moment at which a clock of the process shows this time.
    fn at(&self, process: i32, time: Option<Duration>, is_time_of_day: bool) -> Option<Duration> {
        let machine = &self.machines[usize::from(self.processes[&process].machine.0)];
        self.after(time.map(|time| time.saturating_sub(machine.time(self.now, is_time_of_day))))
    }

    fn futex(&mut self, process: i32, call: &Call) -> Result<Outcome> {
        let address = call.arguments[0];
        match call.int(1) & libc::FUTEX_CMD_MASK {
            operation @ (libc::FUTEX_WAIT | libc::FUTEX_WAIT_BITSET) => {
                if self.processes[&process].read_int(address)? != call.int(2) {
                    return Ok(Outcome::Answer(Reply::Error(Errno::AGAIN)));
                }

                let time = self.processes[&process].read_time(call.arguments[3])?;
                let deadline = match operation {
                    libc::FUTEX_WAIT => self.after(time),
                    _ => self.at(process, time, call.int(1) & libc::FUTEX_CLOCK_REALTIME != 0),
                };
                Ok(Outcome::Wait(Wait::Futex(address), deadline))
            }
            libc::FUTEX_WAKE | libc::FUTEX_WAKE_BITSET => {
                let waiting =
                    self.threads.of(process).filter(|it| matches!(it.wait, Wait::Futex(own) if own == address));
                let mut count = 0;
                for thread in waiting.take(call.int(2) as usize) {
                    thread.wake(Reply::Value(0));
                    count += 1;
                }

                let reply = Reply::Value(count);
                Ok(if count > 0 && self.random.random_bool(PREEMPTION) {
                    in_turn(reply)
                } else {
                    Outcome::Answer(reply)
                })
            }
            other => Err(KernelError::Escape(format!("it uses the futex operation {other}"))),
        }
    }

    fn poll(&self, process: i32, call: &Call, limit: Option<Duration>) -> Result<Outcome> {
        if limit == Some(Duration::ZERO) {
            return Ok(REAL);
        }

        let process = &self.processes[&process];
        let mut files = Vec::new();
        for entry in (0..call.arguments[1]).map(|position| call.arguments[0] + position * 8) {
            let number = process.read_int(entry)?;
            if number >= 0 {
                files.push((process.file(number)?, i16::from_ne_bytes(process.read(entry + 4)?)));
            }
        }
        Ok(Outcome::Wait(Wait::Files(files), self.after(limit)))
    }

    fn read(&self, process: i32, call: &Call) -> Result<Outcome> {
        let Ok(file) = self.processes[&process].file(call.int(0)) else { return Ok(REAL) };
        let is_ready = sys::poll(&mut [sys::interest(&file, libc::POLLIN)], 0)?;
        if is_ready || rustix::fs::fcntl_getfl(&file)?.contains(OFlags::NONBLOCK) {
            return Ok(REAL);
        }

        // Coracle uses a timer file only to hear that the clock is set.
        let wait = if is_timer(&file) { Wait::ClockChange } else { Wait::Files(vec![(file, libc::POLLIN)]) };
        Ok(Outcome::Wait(wait, None))
    }

    fn give_random_bytes(&mut self, process: i32, call: &Call) -> Result<Outcome> {
        let mut bytes = vec![0; call.arguments[1] as usize];
        self.random.fill_bytes(&mut bytes);
        self.processes[&process].write(call.arguments[0], &bytes)?;
        Ok(Outcome::Answer(Reply::Value(bytes.len() as i64)))
    }

    fn send_signal(&mut self, sender: i32, call: &Call) -> Result<Outcome> {
        let target = call.int(0);
        let signal = Signal::from_named_raw(call.int(1));
        let Some(signal) = signal.filter(|_| target != sender && self.processes.contains_key(&target)) else {
            return Ok(REAL);
        };

        if signal == Signal::KILL {
            self.kill(target)?;
        } else if let Some(first) = self.threads.0.get_mut(&target) {
            // The real kernel prefers the first thread, too.
            first.wait = Wait::Turn(Resumption::Interrupt(signal));
        }
        Ok(Outcome::Answer(Reply::Value(0)))
    }
}

fn is_timer(file: &File) -> bool {
    let target = std::fs::read_link(format!("/proc/self/fd/{}", file.as_raw_fd()));
    target.is_ok_and(|target| target.as_os_str() == "anon_inode:[timerfd]")
}
