//! Follows the guide to an air gap, on a machine without containerd, runc, nft, kubectl and images.

use std::fs;
use std::process::Command;

use anyhow::ensure;

use super::page::Page;
use super::{HOME, Manual, machine};
use crate::host::{binary, repository, work_dir};
use crate::hosts::installing::hide_programs;
use crate::hosts::registry::{Image, PASSWORD, Registry, USER};
use crate::hosts::together::step;
use crate::hosts::{Host, explained};
use crate::kubectl::eventually;

const PAGE: &str = "docs/air-gap.md";

pub fn followed() -> anyhow::Result<()> {
    step("pack the full archive", pack)?;
    let manual = Manual::read()?;
    let page = Page::new(&manual, PAGE);
    explained(vec![machine("server-1", 1)?], |hosts| {
        let server = &hosts[0];
        server.run("mount -t tmpfs -o mode=755 programs /usr/local/lib")?;
        hide_programs(server, "containerd containerd-shim-runc-v2 runc crun nft kubectl")?;
        server.run("find /var/lib/coracle/agent/images -type f -delete")?;

        step("save an image", || {
            let hub = Registry::start(5000, None)?;
            hub.push(&Image::build("nginx", 16)?, "library/nginx:1.27")?;
            let source = format!("--src-tls-verify=false docker://{}", hub.address);
            page.with("docker://docker.io", &source).run(server, "1. Collect the files", 0)
        })?;
        step("install", || page.run(server, "2. Install", 0))?;
        step("import the image while containerd starts", || {
            let containerd = eventually(|| server.run("cat /run/coracle/containerd/containerd.pid"))?;
            server.run(&format!("kill -KILL {}", containerd.trim()))?;
            page.run_all(server, "3. Import the images", 0..3)
        })?;
        step("pull from a private registry", || pull(&page, server))?;
        manual.finish(&[PAGE])
    })
}

/// `test/suites/e2e/run` has downloaded the programs.
fn pack() -> anyhow::Result<()> {
    let mut dist = Command::new(repository().join("hack/dist"));
    dist.args(["--only", "full", "--binary"]).arg(binary()).arg("--output").arg(work_dir().join("dist"));
    let output = dist.env("GZIP", "-1").output()?;
    ensure!(output.status.success(), "hack/dist: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn pull(page: &Page, server: &Host) -> anyhow::Result<()> {
    let authority = pki::CertificateAuthority::generate("registry")?;
    let registry = Registry::start(5001, Some(&authority))?;
    let home = server.path(HOME);
    fs::create_dir(home.join("certs"))?;
    for file in ["certs/ca.crt", "ca.crt"] {
        fs::write(home.join(file), authority.cert_pem())?;
    }

    let page = page.with("REGISTRY", &registry.address).with("USER", USER).with("PASSWORD", PASSWORD);
    page.run_all(server, "4. Pull from a private registry", 0..4)?;

    let service = server.kubectl()?.run("expose deployment web --port=8080 -o jsonpath={.spec.clusterIP}")?;
    let served = eventually(|| server.run(&format!("curl -fsS --max-time 3 http://{service}:8080")))?;
    ensure!(served.contains("web-"), "the application serves {served:?}");
    Ok(())
}
