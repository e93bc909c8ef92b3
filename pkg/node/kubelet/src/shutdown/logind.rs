//! Detects a machine shutdown through logind and delays it with an inhibitor lock. Follows
//! `k8s.io/kubernetes/pkg/kubelet/nodeshutdown/systemd`.

use std::convert::Infallible;
use std::path::Path;
use std::time::Duration;

use futures::TryStreamExt as _;
use zbus::{Connection, MessageStream, OwnedFd, OwnedVariant};

use super::NodeShutdownState;
use crate::bus::{self, DbusInterface, SYSTEM, SYSTEMD};

/// The configuration that raises logind's maximum delay from its default of 5 s.
const DROP_IN: &str = "/etc/systemd/logind.conf.d/99-coracle.conf";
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
pub async fn follow(switch: NodeShutdownState, wanted: Duration) {
    if !Path::new(SYSTEM).exists() {
        tracing::info!("D-Bus is not available; a machine shutdown is noticed only when it stops the service");
        return;
    }
    loop {
        let Err(error) = follow_once(Path::new(SYSTEM), Path::new(DROP_IN), &switch, wanted).await;
        if bus::is_named(&error, "org.freedesktop.DBus.Error.ServiceUnknown") {
            tracing::info!("logind is not available; a machine shutdown is noticed only when it stops the service");
            return;
        }
        tracing::warn!(%error, "lost the connection to logind, retrying");
        tokio::time::sleep(RETRY).await;
    }
}

/// Runs until the connection breaks.
async fn follow_once(
    socket: &Path,
    drop_in: &Path,
    switch: &NodeShutdownState,
    wanted: Duration,
) -> zbus::Result<Infallible> {
    let bus = bus::connect(socket).await?;
    let DbusInterface { service, path, name } = LOGIND;
    // With the sender in the rule, no other program can announce a shutdown.
    let rule = format!("type='signal',sender='{service}',interface='{name}',member='PrepareForShutdown',path='{path}'");
    let mut announcements = MessageStream::for_match_rule(rule.as_str(), &bus, None).await?;
    if longest(&bus).await? < wanted {
        allow_longer(&bus, drop_in, wanted).await?;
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

async fn allow_longer(bus: &Connection, drop_in: &Path, wanted: Duration) -> zbus::Result<()> {
    let text = format!(
        "# Written by coracle for --shutdown-grace-period.\n[Login]\nInhibitDelayMaxSec={}\n",
        wanted.as_secs()
    );
    if let Some(directory) = drop_in.parent() {
        tokio::fs::create_dir_all(directory).await?;
    }
    tokio::fs::write(drop_in, text).await?;
    // SIGHUP makes logind read its configuration again.
    SYSTEMD.call(bus, "KillUnit", &("systemd-logind.service", "all", 1_i32)).await?;
    let now = longest(bus).await?;
    if now < wanted {
        tracing::warn!(
            ?wanted,
            ?now,
            "logind's maximum delay is shorter than --shutdown-grace-period; see InhibitDelayMaxSec"
        );
    }
    Ok(())
}

async fn inhibit(bus: &Connection) -> zbus::Result<OwnedFd> {
    let arguments = ("shutdown", "coracle", "Coracle needs time to stop pods", "delay");
    LOGIND.call(bus, "Inhibit", &arguments).await?.body().deserialize()
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;
    use std::os::fd::AsFd as _;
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
        delay: u64,
    }

    impl Logind {
        async fn connect(socket: &Path) -> Self {
            let bus = bus::connect(socket).await.expect("a bus");
            let calls = MessageStream::from(&bus);
            for name in [LOGIND.service, SYSTEMD.service] {
                bus.request_name(name).await.expect("a name");
            }
            Self { bus, calls, delay: 5_000_000 }
        }

        /// Answers calls until one takes a lock; returns the other end of that lock.
        async fn serve_until_inhibit(&mut self) -> UnixStream {
            loop {
                let call = self.calls.try_next().await.expect("a bus").expect("a call");
                let header = call.header();
                match header.member().map(|member| member.as_str()) {
                    Some("Get") => self.bus.reply(&header, &Variant::U64(self.delay)).await.expect("sent"),
                    Some("KillUnit") => {
                        self.delay = 30_000_000;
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
        let drop_in = dir.path().join("conf.d/99.conf");
        let mut logind = Logind::connect(&socket).await;
        let switch = NodeShutdownState::default();
        let followed = switch.clone();
        let written = drop_in.clone();
        let follower =
            tokio::spawn(async move { follow_once(&socket, &written, &followed, Duration::from_secs(30)).await });
        let mut lock = logind.serve_until_inhibit().await;
        assert_eq!(logind.delay, 30_000_000, "it was told to wait longer");
        assert!(std::fs::read_to_string(&drop_in).expect("written").contains("InhibitDelayMaxSec=30"));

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
}
