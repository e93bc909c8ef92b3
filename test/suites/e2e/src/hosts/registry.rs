//! Debian's `docker-registry` on the switch, and images for it.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use digest_io::IoWrapper;
use serde_json::{Value, json};
use sha2::{Digest as _, Sha256};

use super::GATEWAY;
use crate::host::{self, shell};
use crate::kubectl::eventually;

pub const USER: &str = "user";
pub const PASSWORD: &str = "open-sesame";
const HTPASSWD: &str = "user:$2y$04$JHWW4xy5LlgFfQHnDV9y1eE5zEISn3qYAq5vsTEWoB4J4A1CYJVAe";

/// A running registry. Dropping it stops it.
pub struct Registry {
    /// `host:port`
    pub address: String,
    process: Child,
}

impl Registry {
    /// With a CA, it has a certificate of that one and wants a login.
    pub fn start(port: u16, authority: Option<&pki::CertificateAuthority>) -> anyhow::Result<Self> {
        let directory = host::work_dir().join(format!("registry-{port}"));
        let address = format!("{GATEWAY}:{port}");
        fs::create_dir_all(&directory)?;
        let mut config = json!({"version": "0.1", "storage": {"filesystem": {"rootdirectory": directory}}, "http": {"addr": address}});
        if let Some(authority) = authority {
            let sans = pki::Sans { ips: vec![GATEWAY.parse()?], ..pki::Sans::default() };
            let leaf = authority.issue_server("registry", &[], &sans)?;
            let [certificate, key, logins] = ["tls.crt", "tls.key", "htpasswd"].map(|name| directory.join(name));
            fs::write(&certificate, leaf.cert_pem())?;
            fs::write(&key, leaf.key_pem())?;
            fs::write(&logins, HTPASSWD)?;
            config["http"]["tls"] = json!({"certificate": certificate, "key": key});
            config["auth"] = json!({"htpasswd": {"realm": "test", "path": logins}});
        }
        let file = directory.join("config.yml");
        fs::write(&file, config.to_string())?;
        let mut command = Command::new("docker-registry");
        let process = command
            .arg("serve")
            .arg(file)
            .stdout(Stdio::null())
            .stderr(File::create(directory.join("log"))?)
            .spawn()?;
        let registry = Self { address, process };
        eventually(|| Ok(std::net::TcpStream::connect(&registry.address).map(drop)?))?;
        Ok(registry)
    }

    /// Uploads an image as `name`, and returns its digest there.
    pub fn push(&self, image: &Image, name: &str) -> anyhow::Result<String> {
        let layout = image.0.display();
        let digest = image.0.with_extension("digest");
        let options =
            format!("--dest-tls-verify=false --dest-creds={USER}:{PASSWORD} --digestfile={}", digest.display());
        shell(&format!("skopeo --insecure-policy copy {options} oci:{layout} docker://{}/{name}", self.address))?;
        Ok(fs::read_to_string(digest)?)
    }
}

impl Drop for Registry {
    fn drop(&mut self) {
        // Fails only if it has ended.
        let _ = self.process.kill();
        let _ = self.process.wait();
    }
}

/// An OCI layout with the tests' web server.
pub struct Image(PathBuf);

impl Image {
    /// Random bytes make it differ from every other image.
    pub fn build(name: &str, random_bytes: u64) -> anyhow::Result<Self> {
        let layout = host::work_dir().join(format!("image-{}", name.replace([':', '/'], "-")));
        let root = layout.with_added_extension("root");
        let part = layout.with_added_extension("part");
        [&root, &layout.join("blobs/sha256")].into_iter().try_for_each(fs::create_dir_all)?;
        fs::copy(host::repository().join("build/images/web"), root.join("web"))?;
        io::copy(&mut File::open("/dev/urandom")?.take(random_bytes), &mut File::create(root.join("random"))?)?;
        shell(&format!("tar -cf {} -C {} web random", part.display(), root.display()))?;
        fs::remove_dir_all(root)?;
        let layer = add_blob(&layout, &part, "layer.v1.tar")?;
        let document =
            |value: Value, kind| fs::write(&part, value.to_string()).and_then(|()| add_blob(&layout, &part, kind));
        let architecture = if cfg!(target_arch = "aarch64") { "arm64" } else { "amd64" };
        let files = json!({"type": "layers", "diff_ids": [layer["digest"]]});
        let config =
            json!({"os": "linux", "architecture": architecture, "config": {"Entrypoint": ["/web"]}, "rootfs": files});
        let config = document(config, "config.v1+json")?;
        let mut manifest =
            document(json!({"schemaVersion": 2, "config": config, "layers": [layer]}), "manifest.v1+json")?;
        manifest["annotations"] = json!({"io.containerd.image.name": name});
        fs::write(layout.join("index.json"), json!({"schemaVersion": 2, "manifests": [manifest]}).to_string())?;
        fs::write(layout.join("oci-layout"), r#"{"imageLayoutVersion": "1.0.0"}"#)?;
        Ok(Self(layout))
    }

    /// Packs the image, and returns the path of the archive.
    pub fn archive(&self) -> anyhow::Result<PathBuf> {
        let archive = self.0.with_added_extension("tar.gz");
        shell(&format!("tar -czf {} -C {} oci-layout index.json blobs", archive.display(), self.0.display()))?;
        Ok(archive)
    }
}

/// Moves a file into a layout, and returns its descriptor.
fn add_blob(layout: &Path, file: &Path, kind: &str) -> io::Result<Value> {
    let mut hash = IoWrapper(Sha256::new());
    let size = io::copy(&mut File::open(file)?, &mut hash)?;
    let digest = hex::encode(hash.0.finalize());
    fs::rename(file, layout.join("blobs/sha256").join(&digest))?;
    Ok(
        json!({"mediaType": format!("application/vnd.oci.image.{kind}"), "digest": format!("sha256:{digest}"), "size": size}),
    )
}
