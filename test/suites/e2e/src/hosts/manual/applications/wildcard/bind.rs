//! Debian's BIND on a host of its own. It has one zone, and asks no other name server.

use std::path::Path;

use crate::hosts::Host;
use crate::hosts::s3::Outside;
use crate::kubectl::eventually;

pub const ZONE: &str = "home.example.com";
/// That of the key `acme`, in base64.
pub const TSIG_SECRET: &str = "b25seSBmb3IgdGhlIHRlc3RzIG9mIHRoZSBtYW51YWw=";

pub struct Bind {
    _named: Outside,
    host: Host,
}

impl Bind {
    /// All names of the zone lead to `server`.
    pub fn start(server: &Host) -> anyhow::Result<Self> {
        let host = Host::start("bind", 21)?;
        let records =
            format!("$TTL 5\n@ SOA ns admin 1 60 60 600 5\n@ NS ns\nns A {}\n* A {}\n", host.address, server.address);
        let config = format!(
            r#"options {{ directory "/etc/coracle"; pid-file none; session-keyfile none; recursion no; dnssec-validation no; }};
controls {{ }};
key acme {{ algorithm hmac-sha256; secret "{TSIG_SECRET}"; }};
zone "{ZONE}" {{ type primary; file "zone"; update-policy {{ grant acme zonesub TXT; }}; }};
"#
        );
        host.write("etc/zone", &records)?;
        host.write("etc/named.conf", &config)?;

        let mut named = host.command(Path::new("named"));
        let named = Outside::start("named", named.args(["-g", "-n1", "-c", "/etc/coracle/named.conf"]))?;
        eventually(|| server.run(&format!("host -t SOA {ZONE} {}", host.address)))?;
        Ok(Self { _named: named, host })
    }

    pub fn address(&self) -> &str {
        &self.host.address
    }

    /// Becomes the only name server of a machine.
    pub fn serve(&self, client: &Host) -> anyhow::Result<()> {
        client.write("etc/resolv.conf", &format!("nameserver {}\n", self.address()))?;
        client.run("mount --bind /etc/coracle/resolv.conf /etc/resolv.conf").map(drop)
    }
}
