//! Reads iSCSI sessions from `/sys`.

use std::path::{Path, PathBuf};

use super::super::scsi;

/// A session of this node with a target.
pub struct IscsiSession {
    pub host: String,
    directory: PathBuf,
}

/// The session with a target through one portal.
pub fn session(root: &Path, target: &str, portal: &str) -> Option<IscsiSession> {
    let hosts = root.join("sys/class/iscsi_host");
    scsi::names(&hosts).into_iter().find_map(|host| {
        let device = hosts.join(&host).join("device");
        let sessions = scsi::names(&device).into_iter().filter(|name| name.starts_with("session"));
        let found = sessions.map(|name| (device.join(&name), name)).find(|(directory, name)| {
            scsi::text(&directory.join("iscsi_session").join(name).join("targetname")) == target
                && portals(directory).iter().any(|known| known == portal)
        });
        found.map(|(directory, _)| IscsiSession { host, directory })
    })
}

/// The portals of a session's connections: as configured, and as reached.
fn portals(session: &Path) -> Vec<String> {
    let connections = scsi::names(session).into_iter().filter(|name| name.starts_with("connection"));
    let facts = connections.map(|name| session.join(&name).join("iscsi_connection").join(name));
    let one = |directory: &Path, start: &str| {
        let address = scsi::text(&directory.join(format!("{start}address")));
        let address = address.trim_matches(['[', ']']);
        let port = scsi::text(&directory.join(format!("{start}port")));
        if address.contains(':') { format!("[{address}]:{port}") } else { format!("{address}:{port}") }
    };
    facts.flat_map(|directory| [one(&directory, "persistent_"), one(&directory, "")]).collect()
}

impl IscsiSession {
    /// The disk of a logical unit in this session.
    pub fn disk(&self, lun: i32) -> Option<String> {
        let end = format!(":{lun}");
        let targets = scsi::names(&self.directory).into_iter().filter(|name| name.starts_with("target"));
        let units = targets.flat_map(|target| {
            let target = self.directory.join(target);
            scsi::names(&target).into_iter().filter(|name| name.ends_with(&end)).map(move |name| target.join(name))
        });
        units.into_iter().find_map(|unit| scsi::names(&unit.join("block")).into_iter().next())
    }
}
