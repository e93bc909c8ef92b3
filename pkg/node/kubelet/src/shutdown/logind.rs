//! Detects a machine shutdown through logind and delays it with an inhibitor lock. Follows
//! `k8s.io/kubernetes/pkg/kubelet/nodeshutdown/systemd`.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use client::EventType::Warning;
use futures::TryStreamExt as _;
use kubelet_base::events::KubeletEventRecorder;
use zbus::{Connection, MessageStream, OwnedFd, OwnedVariant};

use super::NodeShutdownState;
use crate::bus::{self, DbusInterface, SYSTEM, SYSTEMD};

const DROP_INS: &str = "/etc/systemd/logind.conf.d";
/// The file that raises logind's maximum delay from its default of 5 s. The last name wins, and packages have names such
/// as `unattended-upgrades-logind-maxdelay.conf`.
const DROP_IN: &str = "zz-coracle.conf";
const LOGIND: DbusInterface = DbusInterface {
    service: "org.freedesktop.login1",
    path: "/org/freedesktop/login1",
    name: "org.freedesktop.login1.Manager",
};
const PROPERTIES: DbusInterface = DbusInterface { name: "org.freedesktop.DBus.Properties", ..LOGIND };
/// The delay before reconnecting to logind.
const RETRY: Duration = Duration::from_secs(5);

/// Sets `switch` when logind announces or cancels a shutdown, and delays the shutdown until the switch reports that all
/// pods are stopped, or until logind's maximum delay is over. Runs until dropped; returns if there is no logind.
pub async fn follow(switch: NodeShutdownState, wanted: Duration, events: &KubeletEventRecorder) {
    if !Path::new(SYSTEM).exists() {
        tracing::info!("D-Bus is not available; a machine shutdown is noticed only when it stops the service");
        return;
    }
    let warn = |granted: Duration| {
        let message = format!(
            "At a shutdown, logind waits only {granted:?} for pods, and --shutdown-grace-period is {wanted:?}. \
             See InhibitDelayMaxSec in `systemd-analyze cat-config systemd/logind.conf`"
        );
        tracing::warn!("{message}");
        events.node(Warning, "FailedToDelayShutdown", &message);
    };
    loop {
        let Err(error) = follow_once(Path::new(SYSTEM), Path::new(DROP_INS), &switch, wanted, &warn).await;
        if bus::is_named(&error, "org.freedesktop.DBus.Error.ServiceUnknown") {
            tracing::info!("logind is not available; a machine shutdown is noticed only when it stops the service");
            return;
        }
        tracing::warn!(%error, "lost the connection to logind, retrying");
        tokio::time::sleep(RETRY).await;
    }
}

/// Runs until the connection breaks. `warn` gets logind's maximum delay if that stays too short.
async fn follow_once(
    socket: &Path,
    drop_ins: &Path,
    switch: &NodeShutdownState,
    wanted: Duration,
    warn: impl Fn(Duration),
) -> zbus::Result<Infallible> {
    let bus = bus::connect(socket).await?;
    let DbusInterface { service, path, name } = LOGIND;
    // With the sender in the rule, no other program can announce a shutdown.
    let rule = format!("type='signal',sender='{service}',interface='{name}',member='PrepareForShutdown',path='{path}'");
    let mut announcements = MessageStream::for_match_rule(rule.as_str(), &bus, None).await?;
    let before = longest(&bus).await?;
    // A delay that is too short is better than none.
    let granted = allow(&bus, drop_ins, wanted, before).await.unwrap_or_else(|error| {
        tracing::warn!(%error, directory = %drop_ins.display(), "cannot set logind's maximum delay");
        before
    });
    if granted < wanted {
        warn(granted);
    }
    // The shutdown is delayed until the lock is closed.
    let mut lock = Some(inhibit(&bus).await?);
    loop {
        tokio::select! {
            signal = announcements.try_next() => {
                let is_going_down: bool = signal?.ok_or_else(bus::closed)?.body().deserialize()?;
                switch.announce(is_going_down);
                if !is_going_down {
                    // The shutdown was cancelled, so the next one needs a lock.
                    lock = Some(inhibit(&bus).await?);
                }
            }
            () = switch.drained(), if lock.is_some() => lock = None,
        }
    }
}

/// Reads logind's maximum delay.
async fn longest(bus: &Connection) -> zbus::Result<Duration> {
    let answer = PROPERTIES.call(bus, "Get", &(LOGIND.name, "InhibitDelayMaxUSec")).await?;
    let micros: OwnedVariant = answer.body().deserialize()?;
    Ok(Duration::from_micros(micros.try_into()?))
}

/// Raises logind's maximum delay from `granted` to `wanted`, and returns the result. Our file hides the settings of all
/// others, so it is removed first, and written only if they allow less.
async fn allow(bus: &Connection, drop_ins: &Path, wanted: Duration, mut granted: Duration) -> zbus::Result<Duration> {
    if tokio::fs::remove_file(drop_ins.join(DROP_IN)).await.is_ok() {
        granted = reload(bus).await?;
    }
    if granted >= wanted {
        return Ok(granted);
    }
    let seconds = wanted.as_secs_f64().ceil();
    let text = format!("# Written by coracle for --shutdown-grace-period.\n[Login]\nInhibitDelayMaxSec={seconds}\n");
    tokio::fs::create_dir_all(drop_ins).await?;
    tokio::fs::write(drop_ins.join(DROP_IN), text).await?;
    reload(bus).await
}

/// Makes logind read its configuration again, and returns its maximum delay.
async fn reload(bus: &Connection) -> zbus::Result<Duration> {
    const SIGHUP: i32 = 1;
    SYSTEMD.call(bus, "KillUnit", &("systemd-logind.service", "all", SIGHUP)).await?;
    // logind may answer one call before it handles the signal.
    longest(bus).await?;
    longest(bus).await
}

async fn inhibit(bus: &Connection) -> zbus::Result<OwnedFd> {
    let arguments = ("shutdown", "coracle", "Coracle needs time to stop pods", "delay");
    LOGIND.call(bus, "Inhibit", &arguments).await?.body().deserialize()
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::fd::AsFd as _;
    use std::path::PathBuf;
    use std::process::{Child, Command, Stdio};

    use tokio::io::AsyncReadExt as _;
    use tokio::net::UnixStream;
    use zbus::{Fd, Variant};

    use super::*;
    use crate::shutdown::ShutdownPhase;

    /// A real D-Bus daemon that everyone may use.
    struct Daemon(Child);

    impl Daemon {
        /// `None` if dbus-daemon is not installed.
        fn start(dir: &Path) -> Option<Self> {
            let config = dir.join("bus.conf");
            let text = format!(
                "<busconfig><type>session</type><listen>unix:path={}/bus</listen><auth>EXTERNAL</auth>\
                 <policy context=\"default\"><allow send_destination=\"*\" eavesdrop=\"true\"/><allow own=\"*\"/>\
                 <allow eavesdrop=\"true\"/></policy></busconfig>",
                dir.display()
            );
            std::fs::write(&config, text).ok()?;
            let mut child = Command::new("dbus-daemon")
                .arg(format!("--config-file={}", config.display()))
                .args(["--nofork", "--print-address"])
                .stdout(Stdio::piped())
                .spawn()
                .ok()?;
            // The daemon is ready once it has printed its address.
            let mut first = [0];
            child.stdout.as_mut()?.read_exact(&mut first).ok()?;
            Some(Self(child))
        }
    }

    impl Drop for Daemon {
        fn drop(&mut self) {
            let _ = self.0.kill();
            let _ = self.0.wait();
        }
    }

    /// A fake of logind and systemd with the calls used here.
    struct Logind {
        bus: Connection,
        calls: MessageStream,
        drop_ins: PathBuf,
        delay: u64,
    }

    impl Logind {
        async fn connect(socket: &Path, drop_ins: &Path) -> Self {
            let bus = bus::connect(socket).await.expect("a bus");
            let calls = MessageStream::from(&bus);
            for name in [LOGIND.service, SYSTEMD.service] {
                bus.request_name(name).await.expect("a name");
            }
            Self { bus, calls, drop_ins: drop_ins.to_owned(), delay: Self::configured(drop_ins) }
        }

        /// The delay of the last file by name, in microseconds.
        fn configured(drop_ins: &Path) -> u64 {
            let last = std::fs::read_dir(drop_ins).into_iter().flatten().flatten().map(|file| file.path()).max();
            let text = last.map_or("5".to_owned(), |file| std::fs::read_to_string(file).expect("a file"));
            text.trim().rsplit('=').next().expect("a value").parse::<u64>().expect("seconds") * 1_000_000
        }

        /// Answers calls until one takes a lock; returns the other end of that lock.
        async fn serve_until_inhibit(&mut self) -> UnixStream {
            loop {
                let call = self.calls.try_next().await.expect("a bus").expect("a call");
                let header = call.header();
                match header.member().map(|member| member.as_str()) {
                    Some("Get") => self.bus.reply(&header, &Variant::U64(self.delay)).await.expect("sent"),
                    Some("KillUnit") => {
                        self.delay = Self::configured(&self.drop_ins);
                        self.bus.reply(&header, &()).await.expect("sent");
                    }
                    Some("Inhibit") => {
                        let (ours, theirs) = UnixStream::pair().expect("a pair");
                        self.bus.reply(&header, &Fd::from(theirs.as_fd())).await.expect("sent");
                        return ours;
                    }
                    _ => {}
                }
            }
        }

        async fn say(&self, going_down: bool) {
            let sent = self.bus.emit_signal(None::<&str>, LOGIND.path, LOGIND.name, "PrepareForShutdown", &going_down);
            sent.await.expect("sent");
        }
    }

    async fn is_released(lock: &mut UnixStream) -> bool {
        matches!(tokio::time::timeout(Duration::from_secs(20), lock.read(&mut [0])).await, Ok(Ok(0)))
    }

    #[tokio::test]
    async fn the_machine_waits_until_pods_were_stopped_and_again_after_it_was_called_off() {
        let dir = tempfile::tempdir().expect("a directory");
        let Some(_daemon) = Daemon::start(dir.path()) else {
            eprintln!("SKIPPED: dbus-daemon is not installed");
            return;
        };
        let socket = dir.path().join("bus");
        let drop_ins = dir.path().join("conf.d");
        let mut logind = Logind::connect(&socket, &drop_ins).await;
        let switch = NodeShutdownState::default();
        let followed = switch.clone();
        let follower =
            tokio::spawn(
                async move { follow_once(&socket, &drop_ins, &followed, Duration::from_secs(30), drop).await },
            );
        let mut lock = logind.serve_until_inhibit().await;
        assert_eq!(logind.delay, 30_000_000, "it was told to wait longer");

        logind.say(true).await;
        switch.until(|state| state == ShutdownPhase::GoingDown).await;
        assert!(lock.try_read(&mut [0]).is_err(), "the machine still waits");
        switch.mark_drained();
        assert!(is_released(&mut lock).await, "nothing holds it up any more");

        logind.say(false).await;
        switch.until(|state| state == ShutdownPhase::Up).await;
        let mut lock = logind.serve_until_inhibit().await;
        follower.abort();
        assert!(is_released(&mut lock).await, "a follower that has stopped holds nothing");
    }

    #[tokio::test]
    async fn the_longer_delay_wins_or_else_there_is_a_warning() {
        const PACKAGE: &str = "unattended-upgrades-logind-maxdelay.conf";
        for (files, expected) in [
            ([(PACKAGE, 30), ("10-other.conf", 20)], 300),
            ([(PACKAGE, 600), (DROP_IN, 300)], 600),
            ([(PACKAGE, 30), (DROP_IN, 900)], 300),
            ([(PACKAGE, 30), ("zzz.conf", 20)], 20),
        ] {
            let dir = tempfile::tempdir().expect("a directory");
            let Some(_daemon) = Daemon::start(dir.path()) else {
                eprintln!("SKIPPED: dbus-daemon is not installed");
                return;
            };
            let (socket, drop_ins) = (dir.path().join("bus"), dir.path().join("conf.d"));
            std::fs::create_dir(&drop_ins).expect("a directory");
            for (name, seconds) in files {
                std::fs::write(drop_ins.join(name), format!("InhibitDelayMaxSec={seconds}")).expect("written");
            }
            let mut logind = Logind::connect(&socket, &drop_ins).await;
            let (switch, warned) = (NodeShutdownState::default(), std::cell::Cell::new(false));
            tokio::select! {
                ended = follow_once(&socket, &drop_ins, &switch, Duration::from_secs(300), |_| warned.set(true)) => {
                    panic!("{ended:?}")
                }
                _ = logind.serve_until_inhibit() => {}
            }
            assert_eq!((logind.delay / 1_000_000, warned.get()), (expected, expected < 300), "{files:?}");
        }
    }
}
