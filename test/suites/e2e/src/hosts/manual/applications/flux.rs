//! Follows the guide to Flux, with a Git server on a host of its own.
//!
//! No package has the controllers of Flux. `CORACLE_FLUX` names a directory with the command as `bin/flux`, and
//! with archives of the images of its source and kustomize controllers in `images/`.

use std::fs;
use std::path::{Path, PathBuf};

use super::{HOME, Page, log_in};
use crate::host::shell;
use crate::hosts::s3::Outside;
use crate::hosts::sshd::new_key;
use crate::hosts::{Host, explained, start};
use crate::kubectl::eventually;

const REPOSITORY: &str = "/run/home.git";
const DEPLOY_KEYS: &str = "/run/keys";
const GIT_CONFIG: &str = "[user]\nname = Reader\nemail = reader@example.com\n[core]\nsshCommand = \
    ssh -F /dev/null -i /run/reader/flux.key -oIdentityAgent=none -oUserKnownHostsFile=/run/known_hosts\n";

pub fn followed() -> anyhow::Result<()> {
    let Some(flux) = std::env::var_os("CORACLE_FLUX").map(PathBuf::from) else {
        testkit::skip("the guide to Flux: CORACLE_FLUX does not name a directory with bin/flux and images/*.tar");
        return Ok(());
    };
    let (laptop, git) = (Host::start("laptop", 20)?, Host::start("git", 21)?);
    let _sshd = serve_repository(&git, &laptop)?;
    log_in(&laptop, &format!("KUBECONFIG={HOME}/admin.yaml PATH={}/bin:$PATH", flux.display()))?;
    fs::write(laptop.path(HOME).join(".gitconfig"), GIT_CONFIG)?;
    let guide = Page::read("docs/flux.md", &[("GIT_URL", &format!("ssh://git@{}{REPOSITORY}", git.address))])?;

    explained(vec![Host::start("server-1", 1)?], |hosts| {
        hosts[0].run(&format!("cp -r {}/images /var/lib/coracle/agent", flux.display()))?;
        start(hosts, 1, "")?;
        connect(&guide, &hosts[0], &laptop)?;
        fs::write(git.path(DEPLOY_KEYS), guide.run(&laptop, "2. Give Flux a key for the repository", 0)?)?;
        guide.run_all(&laptop, "3. Install Flux", 0..1)?;

        guide.run_all(&laptop, "4. Deploy an application", 0..2)?;
        guide.until(&laptop, "4. Deploy an application", 2, "Hello")?;
        guide.run_all(&laptop, "5. See Flux undo a mistake", 0..1)?;
        guide.run_all(&laptop, "6. Remove the application", 0..2)?;
        hosts[0].kubectl()?.lacks("deployment hello")?;

        guide.run_all(&laptop, "3. Install Flux", 0..1)?;
        guide.until(&laptop, "If a commit does not arrive", 0, "Applied revision")?;
        guide.finish()
    })
}

/// Serves an empty repository by SSH, with a host key that the laptop knows.
fn serve_repository(git: &Host, laptop: &Host) -> anyhow::Result<Outside> {
    let (key, public) = new_key("git-host-key")?;
    fs::write(laptop.path("/run/known_hosts"), format!("{} {public}", git.address))?;
    git.write("etc/passwd", "git:*:0:0::/run:/bin/sh\nsshd:*:4243:65534::/run:/bin/false\n")?;
    git.run("mount --bind /etc/coracle/passwd /etc/passwd")?;
    git.run("mkdir /run/sshd")?;
    git.run(&format!("git init --bare --initial-branch=main {REPOSITORY}"))?;

    let mut command = git.command(Path::new(shell("which sshd")?.trim()));
    command.args(["-D", "-e", "-f/dev/null", "-oPidFile=none", "-oStrictModes=no", "-h"]).arg(key);
    let sshd = Outside::start("sshd-git", command.arg(format!("-oAuthorizedKeysFile={DEPLOY_KEYS}")))?;
    eventually(|| laptop.run(&format!("ssh-keyscan {}", git.address)))?;
    Ok(sshd)
}

fn connect(guide: &Page, server: &Host, laptop: &Host) -> anyhow::Result<()> {
    const STEP: &str = "1. Connect your computer to the cluster";
    log_in(server, "")?;
    guide.run_all(server, STEP, 0..1)?;
    fs::copy(server.path(HOME).join("admin.yaml"), laptop.path(HOME).join("admin.yaml"))?;
    guide.run_all(laptop, STEP, 1..2)
}
