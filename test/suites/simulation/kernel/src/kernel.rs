//! The main loop, and the lives of threads and processes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::OwnedFd;
use std::os::unix::fs::MetadataExt as _;
use std::os::unix::net::UnixStream;
use std::process::{Command, ExitStatus};
use std::time::Duration;

use rand::SeedableRng as _;
use rand::rngs::StdRng;
use rustix::io::Errno;
use rustix::process::Signal;

use crate::control::Order;
use crate::error::{KernelError, Result};
use crate::journal::Journal;
use crate::machine::{Hardware, Machine, MachineId, Mishap, ROOT};
use crate::network::Network;
use crate::process::Process;
use crate::scheduler::{Choice, Resumption, Thread, Wait, WaitingThreads};
use crate::seccomp::{Call, CallListener, Reply};
use crate::sys;
use crate::system_calls::Outcome;

/// The time that a thread's turn takes.
const TURN: Duration = Duration::from_micros(5);
/// So many turns without a moment in which all threads of a machine wait mean that one spins.
const BUSY_TURNS_MAX: u32 = 10_000;
/// A running thread that sleeps for this long, in real time, waits for something that is not simulated.
const SLEEP_MILLIS_MAX: i32 = 20_000;

pub struct RunSummary {
    pub status: ExitStatus,
    /// Of all messages and writes to disks, with their times.
    pub hash: u64,
    pub simulated: Duration,
    pub mishaps: Vec<Mishap>,
}

pub struct Kernel {
    pub(crate) listener: CallListener,
    control: UnixStream,
    pub(crate) processes: BTreeMap<i32, Process>,
    pub(crate) threads: WaitingThreads,
    pub(crate) machines: Vec<Machine>,
    pub(crate) network: Network,
    pub(crate) journal: Journal,
    pub(crate) random: StdRng,
    /// The time since the start.
    pub(crate) now: Duration,
    /// The file system of the run.
    pub(crate) device: u64,
    pub(crate) mishaps: Vec<Mishap>,
    /// By machine.
    busy_turns: BTreeMap<u8, u32>,
}

impl Kernel {
    /// Runs a program that calls [`Control::enter`](crate::Control::enter), with all that it starts, until it ends.
    ///
    /// The caller needs its own namespaces: for PIDs, so that they repeat and no process outlives it, for mounts, with
    /// a tmpfs on [`ROOT`], and for the network. It should have one CPU, which programs also count.
    pub fn run(seed: u64, mut first: Command, trace: Option<File>) -> Result<RunSummary> {
        sys::fix_addresses()?;
        let machines = MachineId::all().map(Machine::new).collect::<io::Result<_>>()?;
        let (mut control, theirs) = UnixStream::pair()?;
        let mut child = first.env_clear().envs(MachineId(0).variables()).stdin(OwnedFd::from(theirs)).spawn()?;
        drop(first);

        let mut number = [0; 4];
        control.read_exact(&mut number)?;
        control.set_nonblocking(true)?;
        let process = Process::open(child.id() as i32)?;
        let id = process.id;
        let mut kernel = Self {
            listener: CallListener(process.file(i32::from_ne_bytes(number))?.into()),
            network: Network::new(&control)?,
            control,
            processes: BTreeMap::from([(id, process)]),
            threads: WaitingThreads::default(),
            machines,
            journal: Journal::new(trace),
            random: StdRng::seed_from_u64(seed),
            now: Duration::ZERO,
            device: std::fs::metadata(ROOT)?.dev(),
            mishaps: Vec::new(),
            busy_turns: BTreeMap::new(),
        };

        let call = kernel.listener.receive()?;
        kernel.park(id, call, Wait::Turn(Resumption::Handle), None);
        while kernel.processes.contains_key(&id) {
            kernel.step()?;
        }
        Ok(RunSummary {
            status: child.wait()?,
            hash: kernel.journal.hash(),
            simulated: kernel.now,
            mishaps: kernel.mishaps,
        })
    }

    pub(crate) fn machine(&mut self, id: MachineId) -> &mut Machine {
        &mut self.machines[usize::from(id.0)]
    }

    fn step(&mut self) -> Result<()> {
        self.carry_packets()?;
        match self.threads.choose(&self.machines, self.now, &mut self.random)? {
            Choice::Idle(next) => {
                // A thread that is held up does not wait by its own choice.
                let is_held_up =
                    |machine| self.threads.0.values().any(|it| it.machine.0 == machine && it.held_until > self.now);
                self.busy_turns.retain(|machine, _| is_held_up(*machine));
                self.now = self.network.next_due().min(next.unwrap_or(Duration::MAX));
            }
            Choice::Run(thread, resumption) => {
                let turns = self.busy_turns.entry(thread.machine.0).or_default();
                *turns += 1;
                if *turns > BUSY_TURNS_MAX {
                    return Err(KernelError::Spin(thread.machine.0));
                }

                self.now += TURN;
                self.machines[usize::from(thread.machine.0)].show_time(self.now)?;
                self.run_thread(thread, resumption)?;
            }
        }
        Ok(())
    }

    pub(crate) fn carry_packets(&mut self) -> Result<()> {
        let has_order = self.network.collect(&self.machines, self.now, &mut self.random, &mut self.journal)?;
        if has_order {
            self.obey()?;
        }
        self.network.deliver(&self.machines, self.now, &self.processes)
    }

    /// Returns when the thread waits again, or has ended.
    fn run_thread(&mut self, thread: Thread, resumption: Resumption) -> Result<()> {
        let Thread { process, machine, mut call, wait, .. } = thread;
        drop(wait);
        let mut outcome = match resumption {
            Resumption::Handle => self.handle(process, &call)?,
            Resumption::Answer(reply) => Outcome::Answer(reply),
            Resumption::FileReady => self.end_wait(process, &call)?,
            Resumption::Interrupt(signal) => Outcome::Interrupt(signal),
            Resumption::Synced(scope) => {
                self.machine(machine).unsynced.end_sync(scope);
                self.machine(machine).renames.end_sync(scope);
                Outcome::Answer(Reply::Value(0))
            }
        };

        while let Some(next) = self.carry_out(process, call, outcome)? {
            call = next;
            outcome = self.handle(process, &call)?;
        }
        Ok(())
    }

    /// Returns the thread's next call, if it goes on running.
    fn carry_out(&mut self, process: i32, call: Call, outcome: Outcome) -> Result<Option<Call>> {
        match outcome {
            Outcome::Answer(reply) => self.listener.answer(&call, reply)?,
            // The real kernel withdraws the call, and the thread repeats it after its handler.
            Outcome::Interrupt(signal) => self.processes[&process].signal(signal)?,
            Outcome::Wait(wait, deadline) => {
                self.park(process, call, wait, deadline);
                return Ok(None);
            }
            Outcome::Clone { is_thread } => return self.give_birth(process, &call, is_thread),
            Outcome::Exec => return self.exec(process, &call),
            Outcome::ExitThread => return self.end_thread(process, &call).map(|()| None),
            Outcome::Trapped { cuts_power: false } => return self.kill(process).map(|()| None),
            Outcome::Trapped { cuts_power: true } => {
                return self.cut_power(self.processes[&process].machine).map(|()| None);
            }
        }

        let next = self.next_call(process, call.thread)?;
        match next {
            Some(next) if next.thread != call.thread => {
                Err(KernelError::Escape(format!("it runs out of turn: {next:?}")))
            }
            next => Ok(next),
        }
    }

    fn park(&mut self, process: i32, call: Call, wait: Wait, deadline: Option<Duration>) {
        let machine = self.processes[&process].machine;
        self.threads.add(Thread { process, machine, call, wait, deadline, held_until: Duration::ZERO });
    }

    /// The next call of any thread, or `None` if the running process has ended.
    fn next_call(&mut self, process: i32, thread: i32) -> Result<Option<Call>> {
        let mut files = [&self.listener.0, &self.processes[&process].handle].map(|it| sys::interest(it, libc::POLLIN));
        while !sys::poll(&mut files, SLEEP_MILLIS_MAX)? {
            let read = |file| std::fs::read_to_string(format!("/proc/{process}/task/{thread}/{file}"));
            if read("status").is_ok_and(|status| status.contains("(sleeping)")) {
                let (name, call) = (read("comm")?, read("syscall")?);
                return Err(KernelError::Escape(format!("{} waits in the system call {}", name.trim(), call.trim())));
            }
        }

        if files[0].revents & libc::POLLIN == 0 {
            self.forget(process);
            return Ok(None);
        }
        Ok(Some(self.listener.receive()?))
    }

    /// Parent and child run side by side, until the child is a thread with a call, or a process with a new program. Neither
    /// can affect the other before that.
    fn give_birth(&mut self, process: i32, call: &Call, is_thread: bool) -> Result<Option<Call>> {
        self.listener.answer(call, Reply::Real)?;
        let (mut of_parent, mut is_born, mut has_program) = (None, false, false);
        while of_parent.is_none() || !is_born {
            let Some(next) = self.next_call(process, call.thread)? else { return Ok(None) };
            if next.thread == call.thread {
                of_parent = Some(next);
            } else if is_thread {
                self.park(process, next, Wait::Turn(Resumption::Handle), None);
                is_born = true;
            } else if next.number == libc::SYS_exit_group {
                self.listener.answer(&next, Reply::Real)?;
                is_born = true;
            } else if has_program && next.number != libc::SYS_execve {
                self.processes.insert(next.thread, Process::open(next.thread)?);
                self.park(next.thread, next, Wait::Turn(Resumption::Handle), None);
                is_born = true;
            } else {
                has_program = next.number == libc::SYS_execve;
                self.listener.answer(&next, Reply::Real)?;
            }
        }
        Ok(of_parent)
    }

    fn exec(&mut self, process: i32, call: &Call) -> Result<Option<Call>> {
        self.listener.answer(call, Reply::Real)?;
        let Some(next) = self.next_call(process, call.thread)? else { return Ok(None) };

        self.processes.insert(process, Process::open(process)?);
        self.threads.0.retain(|id, it| it.process != process || *id != next.thread && sys::thread_exists(process, *id));
        Ok(Some(next))
    }

    fn end_thread(&mut self, process: i32, call: &Call) -> Result<()> {
        self.listener.answer(call, Reply::Real)?;
        while sys::thread_exists(process, call.thread) {
            std::thread::sleep(Duration::from_micros(20));
        }

        // The real kernel has changed the futex of whoever joins the thread. A futex may wake without a cause.
        for thread in self.threads.of(process) {
            if let Wait::Futex(address) = thread.wait
                && self.processes[&process].read_int(address)? != thread.call.int(2)
            {
                thread.wake(Reply::Value(0));
            }
        }
        Ok(())
    }

    pub(crate) fn kill(&mut self, process: i32) -> Result<()> {
        self.processes[&process].signal(Signal::KILL)?;
        self.processes[&process].wait_for_end()?;
        self.forget(process);
        Ok(())
    }

    fn forget(&mut self, process: i32) {
        self.processes.remove(&process);
        self.threads.0.retain(|_, thread| thread.process != process);
    }

    fn obey(&mut self) -> Result<()> {
        let mut text = [0; 1024];
        let length = self.control.read(&mut text)?;
        let mut had_trap = false;
        match serde_json::from_slice(&text[..length])? {
            Order::Set(machine, hardware) => self.set_hardware(machine, hardware)?,
            Order::Cut(from, to) => self.network.cuts.push((from, to)),
            Order::Mend(from, to) => {
                if let Some(position) = self.network.cuts.iter().position(|cut| *cut == (from, to)) {
                    self.network.cuts.remove(position);
                }
            }
            Order::SetTrap(machine, trap) => {
                had_trap = std::mem::replace(&mut self.machine(machine).trap, trap).is_some()
            }
        }
        Ok(self.control.write_all(&[had_trap.into()])?)
    }

    fn set_hardware(&mut self, machine: MachineId, hardware: Hardware) -> Result<()> {
        let before = std::mem::replace(&mut self.machine(machine).hardware, hardware);
        if hardware.clock_error != before.clock_error {
            for thread in self.threads.0.values_mut() {
                if thread.machine == machine && matches!(thread.wait, Wait::ClockChange) {
                    thread.wake(Reply::Error(Errno::CANCELED));
                }
            }
        }

        if hardware.is_off && !before.is_off {
            self.cut_power(machine)?;
        }
        Ok(())
    }

    fn cut_power(&mut self, machine: MachineId) -> Result<()> {
        self.network.silence(machine);
        let doomed = self.processes.values().filter(|process| process.machine == machine).map(|process| process.id);
        for process in Vec::from_iter(doomed) {
            self.kill(process)?;
        }

        let machine = &mut self.machines[usize::from(machine.0)];
        self.mishaps.extend(machine.unsynced.cut_power(&mut self.random)?.then_some(Mishap::LostWrite));
        self.mishaps.extend(machine.renames.cut_power(&mut self.random).then_some(Mishap::LostRename));
        Ok(())
    }
}
