//! nginx as a reverse proxy with TLS, to compare the gateway with.

use std::path::Path;
use std::process::{Child, Command, Stdio};

use anyhow::Context as _;
use e2e::host::{self, node_ip};
use pki::{CertificateAuthority, Sans};

use crate::subject::Processes;

const PORT: u16 = 8443;
/// As many as the machine has CPUs.
const WORKERS: usize = 2;
const START_LIMIT: std::time::Duration = std::time::Duration::from_secs(30);

pub struct Nginx {
    process: Child,
    pub address: String,
}

impl Nginx {
    /// Starts nginx in front of `application`. Returns `None` if it is not installed.
    pub fn start(application: &str) -> anyhow::Result<Option<Self>> {
        let Some(program) = ["/usr/sbin/nginx", "/usr/bin/nginx"].into_iter().find(|path| Path::new(path).exists())
        else {
            eprintln!("    nginx is not installed, so nothing is compared with it");
            return Ok(None);
        };
        let address = format!("{}:{PORT}", node_ip());
        let dir = host::work_dir().join("nginx");
        std::fs::create_dir_all(&dir)?;
        let leaf = CertificateAuthority::generate("bench")?.issue_server("bench", &[], &Sans::default())?;
        std::fs::write(dir.join("tls.crt"), leaf.cert_pem())?;
        std::fs::write(dir.join("tls.key"), leaf.key_pem())?;
        std::fs::write(dir.join("nginx.conf"), configuration(&address, application))?;
        let process = Command::new(program)
            .args(["-p", &dir.display().to_string(), "-c", "nginx.conf"])
            .stdin(Stdio::null())
            .spawn()
            .context("nginx starts")?;
        Ok(Some(Self { process, address }))
    }

    /// Waits until all have started.
    pub async fn workers(&self) -> anyhow::Result<Processes> {
        let own = self.process.id();
        let children = || {
            let listed = std::fs::read_to_string(format!("/proc/{own}/task/{own}/children")).unwrap_or_default();
            listed.split_whitespace().filter_map(|pid| pid.parse().ok()).collect::<Vec<u32>>()
        };
        crate::load::until(START_LIMIT, async || Ok(children().len() == WORKERS)).await?;
        Ok(children().into_iter().collect())
    }
}

impl Drop for Nginx {
    fn drop(&mut self) {
        let _ = host::shell(&format!("kill -TERM {}", self.process.id()));
        let _ = self.process.wait();
    }
}

/// Keeps connections open on both sides and streams responses, as the gateway does. With its default buffers of 4 kB, nginx
/// would be much slower for large responses.
fn configuration(address: &str, application: &str) -> String {
    format!(
        "daemon off;
worker_processes {WORKERS};
pid nginx.pid;
error_log error.log;
events {{ worker_connections 25000; }}
http {{
    access_log off;
    upstream application {{ server {application}; keepalive 64; keepalive_requests 1000000; }}
    server {{
        listen {address} ssl http2 reuseport;
        ssl_protocols TLSv1.3;
        ssl_certificate tls.crt;
        ssl_certificate_key tls.key;
        keepalive_requests 1000000;
        proxy_http_version 1.1;
        proxy_buffering off;
        location /socket {{
            proxy_pass http://application;
            proxy_set_header Connection upgrade;
            proxy_set_header Upgrade $http_upgrade;
        }}
        location / {{
            proxy_pass http://application;
            proxy_buffer_size 64k;
            proxy_buffers 4 64k;
            proxy_set_header Connection \"\";
            proxy_set_header Host $host;
            proxy_set_header X-Forwarded-For $remote_addr;
        }}
    }}
}}
"
    )
}
