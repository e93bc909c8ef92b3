//! Connections to the system's D-Bus, for systemd and logind.

use std::path::Path;
use std::time::Duration;

use serde::Serialize;
use zbus::connection::Builder;
use zbus::{Connection, DynamicType, Error, Message};

/// The socket of the system bus.
pub const SYSTEM: &str = "/run/dbus/system_bus_socket";
/// systemd answers within milliseconds, except while it reloads all units.
const ANSWER_LIMIT: Duration = Duration::from_secs(25);

pub const SYSTEMD: DbusInterface = DbusInterface {
    service: "org.freedesktop.systemd1",
    path: "/org/freedesktop/systemd1",
    name: "org.freedesktop.systemd1.Manager",
};

/// The methods of an object on the bus.
pub struct DbusInterface {
    pub service: &'static str,
    pub path: &'static str,
    pub name: &'static str,
}

impl DbusInterface {
    pub async fn call(
        &self,
        bus: &Connection,
        method: &str,
        arguments: &(impl Serialize + DynamicType),
    ) -> zbus::Result<Message> {
        bus.call_method(Some(self.service), self.path, Some(self.name), method, arguments).await
    }
}

pub async fn connect(socket: &Path) -> zbus::Result<Connection> {
    let connecting = async {
        let stream = tokio::net::UnixStream::connect(socket).await?.into_std()?;
        Builder::unix_stream(stream).method_timeout(ANSWER_LIMIT).build().await
    };
    tokio::time::timeout(ANSWER_LIMIT, connecting).await.map_err(std::io::Error::from)?
}

/// Returns true if the service has answered with the error of this name.
pub fn is_named(error: &Error, name: &str) -> bool {
    matches!(error, Error::MethodError(given, ..) if given.as_str() == name)
}

/// The error for a connection that the bus has closed.
pub fn closed() -> Error {
    std::io::Error::from(std::io::ErrorKind::UnexpectedEof).into()
}
