//! SeaweedFS as an S3 server on the switch.

use std::fs::{self, File};
use std::process::{Child, Command};

use anyhow::Context as _;
use serde_json::json;

use super::GATEWAY;
use crate::host::{self, shell};
use crate::kubectl::eventually;

pub const SECRET_KEY: &str = "a-secret-key-of-the-test";
pub const BUCKET: &str = "http://172.30.8.1:8888/buckets/backups";

/// A program on the switch. Dropping it ends it.
pub struct Outside(Child);

impl Outside {
    /// Its output goes to `NAME.log` in the run's directory.
    pub fn start(name: &str, command: &mut Command) -> anyhow::Result<Self> {
        fs::create_dir_all(host::work_dir())?;
        let log = File::create(host::work_dir().join(format!("{name}.log")))?;
        Ok(Self(command.stdout(log.try_clone()?).stderr(log).spawn().context(name.to_owned())?))
    }

    pub fn signal(&self, name: &str) -> anyhow::Result<()> {
        shell(&format!("kill -{name} {}", self.0.id())).map(drop)
    }
}

impl Drop for Outside {
    fn drop(&mut self) {
        // Fails only if it has ended.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// Starts the server with the bucket `backups`. Returns it, and the lines of `config.yaml` for it.
pub fn start() -> anyhow::Result<(Outside, String)> {
    let directory = host::work_dir().join("s3");
    fs::create_dir_all(&directory)?;
    let user = json!({"name": "test", "credentials": [{"accessKey": "test", "secretKey": SECRET_KEY}], "actions": ["Admin", "Read", "Write", "List"]});
    fs::write(directory.join("users.json"), json!({"identities": [user]}).to_string())?;
    let mut command = Command::new("weed");
    command.current_dir(&directory).args(["server", "-dir=.", "-s3", "-s3.config=users.json", "-volume.max=100"]);
    command.args(["-master.volumeSizeLimitMB=256", "-volume.minFreeSpace=100MiB", &format!("-ip={GATEWAY}")]);
    let server = Outside::start("s3", &mut command)?;
    eventually(|| {
        shell(&format!("curl -sSf -m 5 -F file=@{}/users.json {BUCKET}/first", directory.display()))?;
        Ok(std::net::TcpStream::connect((GATEWAY, 8333)).map(drop)?)
    })?;
    let settings = format!(
        "etcd-s3: true\netcd-s3-endpoint: {GATEWAY}:8333\netcd-s3-insecure: true\netcd-s3-bucket: backups\n\
         etcd-s3-folder: one\netcd-s3-access-key: test\netcd-s3-secret-key: {SECRET_KEY}\n"
    );
    Ok((server, settings))
}

/// Creates a recovery key in the run's directory. Returns its path, and the line of `config.yaml` for it.
pub fn recovery_key(name: &str) -> anyhow::Result<(String, String)> {
    let file = host::work_dir().join(name).display().to_string();
    let line = shell(&format!("{} snapshot keygen {file}", crate::host::binary().display()))?;
    Ok((file, line))
}
