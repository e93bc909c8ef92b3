//! nginx and Traefik as reverse proxies with TLS, to compare the gateway with.

use std::path::PathBuf;
use std::process::{Child, Command, Stdio};

use anyhow::Context as _;
use e2e::host::{self, node_ip};
use pki::{CertificateAuthority, Sans};
use serde_json::json;

use crate::subject::Processes;

/// As many as the machine has CPUs.
const WORKERS: usize = 2;
const START_LIMIT: std::time::Duration = std::time::Duration::from_secs(30);

pub struct OtherProxy {
    pub name: &'static str,
    process: Child,
    /// The number of child processes that serve the requests, if any.
    workers: usize,
    pub address: String,
}

impl OtherProxy {
    /// Starts those that are installed in front of `application`.
    pub fn start_all(application: &str) -> anyhow::Result<Vec<Self>> {
        let dir = host::work_dir().join("proxies");
        std::fs::create_dir_all(&dir)?;
        let leaf = CertificateAuthority::generate("bench")?.issue_server("bench", &[], &Sans::default())?;
        let [of_nginx, of_traefik] = [8443, 8444].map(|port| format!("{}:{port}", node_ip()));
        std::fs::write(dir.join("tls.crt"), leaf.cert_pem())?;
        std::fs::write(dir.join("tls.key"), leaf.key_pem())?;
        std::fs::write(dir.join("nginx.conf"), nginx_configuration(&of_nginx, application))?;
        std::fs::write(dir.join("routes.yaml"), traefik_routes(application))?;

        let nginx = format!("-p {} -c nginx.conf", dir.display());
        let traefik = format!(
            "--entrypoints.secure.address={of_traefik} --providers.file.filename=routes.yaml \
             --global.checknewversion=false --global.sendanonymoususage=false"
        );
        let mut proxies = Vec::new();
        for (name, arguments, workers, address) in
            [("nginx", nginx, WORKERS, of_nginx), ("traefik", traefik, 0, of_traefik)]
        {
            let Some(program) = find(name) else {
                eprintln!("    {name} is not installed, so nothing is compared with it");
                continue;
            };
            let mut command = Command::new(program);
            command.args(arguments.split(' ')).current_dir(&dir).stdin(Stdio::null()).stdout(Stdio::null());
            proxies.push(Self { name, process: command.spawn().context(name)?, workers, address });
        }
        Ok(proxies)
    }

    /// Waits until all have started.
    pub async fn processes(&self) -> anyhow::Result<Processes> {
        let own = self.process.id();
        if self.workers == 0 {
            return Ok(own.into());
        }
        let children = || {
            let listed = std::fs::read_to_string(format!("/proc/{own}/task/{own}/children")).unwrap_or_default();
            listed.split_whitespace().filter_map(|pid| pid.parse().ok()).collect::<Vec<u32>>()
        };
        crate::load::until(START_LIMIT, async || Ok(children().len() == self.workers)).await?;
        Ok(children().into_iter().collect())
    }
}

impl Drop for OtherProxy {
    fn drop(&mut self) {
        let _ = host::shell(&format!("kill -TERM {}", self.process.id()));
        let _ = self.process.wait();
    }
}

fn find(program: &str) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).chain(["/usr/sbin".into()]).map(|dir| dir.join(program)).find(|file| file.exists())
}

/// One route with Traefik's defaults, as k3s has them.
fn traefik_routes(application: &str) -> String {
    let router = json!({"rule": "PathPrefix(`/`)", "service": "application", "tls": {}});
    let service = json!({"loadBalancer": {"servers": [{"url": format!("http://{application}")}]}});
    let store = json!({"defaultCertificate": {"certFile": "tls.crt", "keyFile": "tls.key"}});
    let http = json!({"routers": {"all": router}, "services": {"application": service}});
    json!({"http": http, "tls": {"stores": {"default": store}}}).to_string()
}

/// Keeps connections open on both sides and streams responses, as the gateway does. With its default buffers of 4 kB, nginx
/// would be much slower for large responses.
fn nginx_configuration(address: &str, application: &str) -> String {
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
