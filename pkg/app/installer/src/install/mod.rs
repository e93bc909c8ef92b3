//! `install.sh`: installs or upgrades the service from an unpacked archive. All checks come before the first change.

mod advice;
mod archive;
pub(crate) mod bundle;
mod checks;
mod closing;
mod definition;
pub(crate) mod manual;
mod packages;
mod start;
mod words;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail, ensure};
use component_base::logging::printable;
use component_base::{durable, programs};
use config::invocation::ServiceInvocation;
use config::{files, unit};

use self::archive::{Archive, Version};
use self::bundle::{Demand, Found};
use self::checks::FutureService;
use self::definition::{GivenSettings, ServiceDefinition};
use crate::service::{Role, Service, ServiceManager};
use crate::{ETC_DIR, PROGRAMS, remove_file, tell};

/// The second one is for a read-only `/usr`.
const BIN_DIRS: [&str; 2] = ["/usr/local/bin", "/opt/bin"];

/// `bundle` is the directory with the programs of an earlier full archive.
fn find_program(bundle: &Path, name: &str) -> Found {
    if bundle.join("bin").join(name).exists() {
        return Found::Bundled;
    }
    match name {
        _ if !programs::is_installed(name) => Found::Missing,
        "nft" if host::versions::old_nft().is_some() => Found::Old,
        "containerd" | "runc" | "crun" if host::versions::old_containerd().is_some() => Found::Old,
        _ => Found::Usable,
    }
}

/// One line, whatever the names and values in it are.
fn say(text: &str) {
    tell(&format!("==> {}", printable(text)));
}

/// `coracle cluster` shows these lines too, and finds them by their beginning.
fn warn(text: &str) {
    say(&format!("warning: {text}"));
}

/// One run of `install.sh`.
struct Installation {
    variables: BTreeMap<String, String>,
    /// `DESTDIR`.
    root: Option<PathBuf>,
    service: Service,
    archive: Archive,
    bin_dir: PathBuf,
    installed: Option<Version>,
}

/// `arguments` are those of the script: maybe a role, and then flags. `goes_on` decides about an upgrade that closes something.
pub fn run(archive_dir: &Path, arguments: &[String], goes_on: &dyn Fn() -> bool) -> anyhow::Result<()> {
    let variables = variables()?;
    let option = |name: &str| variables.get(name).filter(|value| !value.is_empty());
    let root = option("DESTDIR").map(PathBuf::from);
    let read = |file: PathBuf| component_base::files::read_text(below(root.as_deref(), &file));

    let manager = if root.is_some() { Some(ServiceManager::Systemd) } else { ServiceManager::running() };
    let as_role = |role| Service { manager: manager.unwrap_or(ServiceManager::Systemd), role };
    let earlier_text =
        |role| read(as_role(role).file())?.map_or_else(|| read(as_role(role).kept_file()), |text| Ok(Some(text)));
    let stored = |role| read(as_role(role).environment_file()).map(Option::unwrap_or_default);
    let of_server = as_role(Role::Server).manager.environment_format().variables(&stored(Role::Server)?).collect();
    let usual = usual_role(option("CORACLE_URL"), &of_server, earlier_text(Role::Agent)?.is_some());
    let (role, flags) = split_role(arguments, usual)?;
    let service = as_role(role);
    if root.is_none() {
        checks::machine(service, manager.is_some())?;
    }

    let earlier = ServiceDefinition::parse(service, &earlier_text(role)?.unwrap_or_default(), &stored(role)?);
    let bin_dir = match option("INSTALL_CORACLE_BIN_DIR").map(PathBuf::from).or(earlier.bin_dir.clone()) {
        Some(chosen) => std::path::absolute(chosen)?,
        None => BIN_DIRS[usize::from(root.is_none() && checks::is_read_only(BIN_DIRS[0].as_ref()))].into(),
    };
    words::check_program(service.manager, &bin_dir)?;
    let keeps_flags = option("INSTALL_CORACLE_KEEP_FLAGS").is_none_or(|value| value != "0");
    // The download passes on K3S_KUBECONFIG_MODE under this name. k3s' agents ignore it too.
    let mode = option("INSTALL_CORACLE_KUBECONFIG_MODE").filter(|_| role == Role::Server);
    let flags = Vec::from_iter(flags.iter().cloned().chain(mode.map(|mode| format!("--write-kubeconfig-mode={mode}"))));
    let definition = earlier.changed(service.manager, &GivenSettings::new(&flags, &variables)?, keeps_flags);
    if option("K3S_URL").is_some() && option("CORACLE_URL").is_none() {
        say("K3S_URL counts only for a download; to join a cluster, set CORACLE_URL and CORACLE_TOKEN");
    }

    let installed = Version::of(&below(root.as_deref(), &bin_dir.join("coracle"))).ok();
    let archive = Archive::open(archive_dir)?;
    checks::arguments(&archive, role, &flags)?;
    Installation { variables, root, service, archive, bin_dir, installed }.carry_out(definition, goes_on)
}

/// Names what this program closes in place of `replaced`, for an upgrade that `install.sh` does not begin.
pub fn name_closed(replaced: &Path, future_config: Option<&Path>) {
    if !closing::is_done_by(replaced) {
        closing::warn_of_findings(&service_with(future_config));
    }
}

fn service_with(config: Option<&Path>) -> anyhow::Result<ServiceInvocation> {
    let mut invocation = unit::invocations(&files::local, ServiceInvocation::running)?.swap_remove(0);
    invocation.environment.extend(config.map(|file| ("CORACLE_CONFIG_FILE".to_owned(), file.display().to_string())));
    Ok(invocation)
}

/// The variables that an installation reads. To pass over one that is no text would change what the user has asked for.
fn variables() -> anyhow::Result<BTreeMap<String, String>> {
    let mut variables = BTreeMap::new();
    for (name, value) in std::env::vars_os() {
        let name = name.to_string_lossy().into_owned();
        let is_ours = definition::is_for_service(&name) || name.starts_with("INSTALL_CORACLE_") || name == "DESTDIR";
        ensure!(!is_ours || value.to_str().is_some(), "the value of {name} is not UTF-8");
        variables.insert(name, value.to_string_lossy().into_owned());
    }
    Ok(variables)
}

/// An upgrade keeps the role. A server knows its own URL; another one may be an agent's command on the wrong machine.
fn usual_role(url: Option<&String>, variables_of_server: &BTreeMap<String, String>, is_agent: bool) -> Role {
    if is_agent || (url.is_some() && url != variables_of_server.get("CORACLE_URL")) {
        Role::Agent
    } else {
        Role::Server
    }
}

fn split_role(arguments: &[String], usual: Role) -> anyhow::Result<(Role, &[String])> {
    match arguments {
        [first, flags @ ..] if first == "server" => Ok((Role::Server, flags)),
        [first, flags @ ..] if first == "agent" => Ok((Role::Agent, flags)),
        [first, ..] if !first.is_empty() && !first.starts_with('-') => {
            bail!("unknown argument {first}: give server or agent, then flags")
        }
        flags => Ok((usual, flags)),
    }
}

fn below(root: Option<&Path>, path: &Path) -> PathBuf {
    root.map_or_else(|| path.to_owned(), |root| root.join(path.strip_prefix("/").unwrap_or(path)))
}

impl Installation {
    /// `INSTALL_CORACLE_` and this name.
    fn has_option(&self, name: &str) -> bool {
        self.variables.get(&format!("INSTALL_CORACLE_{name}")).is_some_and(|value| !value.is_empty())
    }

    fn program(&self) -> PathBuf {
        self.bin_dir.join("coracle")
    }

    fn carry_out(&self, definition: ServiceDefinition, goes_on: &dyn Fn() -> bool) -> anyhow::Result<()> {
        if self.root.is_none() {
            checks::replaced_release(self)?;
        }
        self.check_version()?;
        if definition.has_earlier_flags {
            say("keeping the earlier flags; INSTALL_CORACLE_KEEP_FLAGS=0 forgets them");
        }
        if let Some(root) = &self.root {
            self.put_programs(&bundle::chosen(&self.archive, &|_| true))?;
            self.put_service(&definition)?;
            say(&format!("{} {} is in {}", self.service.name(), self.archive.version, root.display()));
            return Ok(());
        }

        checks::writable(self)?;
        let future = FutureService::of(self, &definition)?;
        future.check(self, &definition)?;
        let bundled = self.bundled_programs(&future);
        future.check_age_of_machine(self, &bundled)?;
        future.check_place_of_bundle(self, &bundled)?;
        future.check_running_pods(self, &bundled)?;
        if self.begins_to_close() && closing::warn_of_findings(&future.invocation) {
            ensure!(goes_on(), "nothing is changed");
        }
        packages::install_missing(self, &future, &bundled)?;

        self.mention_old_containerd(&future, &bundled);
        self.put_programs(&bundled)?;
        fs::create_dir_all(ETC_DIR).context(ETC_DIR)?;
        // Under AppArmor 4, the processes of a hardened container cannot signal each other with crun.
        let needs_trial = future.is_new || future.setting("default-runtime") == Some("crun");
        let trial = if needs_trial && future.needs("containerd") { future.try_pod(self) } else { Ok(()) };
        self.put_service(&definition)?;
        let started = start::service(self, &future);
        // A server that was refused keeps trying, and must not create a cluster when the others are off one day.
        if !self.has_option("SKIP_START") && (started.is_ok() || self.service.role == Role::Server) {
            self.forget_first_start(definition, &future)?;
        }
        started?;
        if let Err(problem) = trial {
            warn(&format!("pods do not work here, as `coracle check-config` shows too: {problem:#}"));
        }
        Ok(())
    }

    /// Removes what the service has needed only to find its cluster. With `--cluster-init`, a server that has lost its data
    /// would create another cluster, and with the server token, whoever takes an agent could take them all.
    fn forget_first_start(&self, definition: ServiceDefinition, future: &FutureService) -> anyhow::Result<()> {
        let token = future.setting("token").and_then(|token| pki::JoinToken::parse(token).ok());
        let setting = match self.service.role {
            Role::Server => "cluster-init",
            Role::Agent if token.is_some_and(|token| token.may_be_for_servers()) => "token",
            Role::Agent => return Ok(()),
        };
        let rest = definition.clone().without(setting);
        if rest != definition {
            self.put_service(&rest)?;
            start::reload(self.service)?;
        } else if self.service.role == Role::Server && future.setting(setting) == Some("true") {
            warn(
                "remove `cluster-init` from the config file: after a loss of its data, this server would create another cluster",
            );
        }
        Ok(())
    }

    fn begins_to_close(&self) -> bool {
        let installed = self.program();
        installed.exists() && !closing::is_done_by(&installed) && closing::is_done_by(&self.archive.program())
    }

    fn check_version(&self) -> anyhow::Result<()> {
        let new = &self.archive.version;
        let Some(installed) = self.installed.as_ref().filter(|installed| *installed != new) else { return Ok(()) };
        if installed > new && !self.has_option("DOWNGRADE") {
            bail!(
                "version {installed} is installed, which is newer than {new}: set INSTALL_CORACLE_DOWNGRADE=1 to replace it"
            );
        }
        say(&format!("upgrading from {installed} to {new}"));
        Ok(())
    }

    /// The programs that this installation takes from the archive.
    fn bundled_programs(&self, future: &FutureService) -> Vec<&'static str> {
        let installed = programs::bundle_beside(&self.bin_dir);
        if bundle::is_newer(&installed, &self.archive) {
            say(&format!("keeping the programs in {}, whose containerd is newer", installed.display()));
            return Vec::new();
        }

        bundle::chosen(&self.archive, &|name| {
            let demand =
                Demand { is_needed: future.needs(name), is_new_node: future.is_new, uses_runc: future.needs("runc") };
            bundle::is_wanted(name, find_program(&installed, name), demand)
        })
    }

    /// Somebody who installs the full archive may expect its containerd.
    fn mention_old_containerd(&self, future: &FutureService, bundled: &[&str]) {
        let is_full = bundle::is_bundle(&self.archive.directory.join(bundle::DIRECTORY));
        if let Some(version) = host::versions::old_containerd()
            && is_full
            && future.needs("containerd")
            && !bundled.contains(&"containerd")
            && !bundle::has_containerd(&programs::bundle_beside(&self.bin_dir))
        {
            say(&format!(
                "this node keeps the machine's containerd {version}. For user namespaces and image volumes, stop the pods \
                 with coracle-killall, remove the packages containerd and runc, and run install.sh again"
            ));
        }
    }

    /// Replaces a file atomically, even while it runs.
    fn put(&self, target: &Path, mode: u32, contents: &[u8]) -> anyhow::Result<()> {
        let target = below(self.root.as_deref(), target);
        let directory = target.parent().unwrap_or(&target);
        fs::create_dir_all(directory).with_context(|| directory.display().to_string())?;
        Ok(durable::write(&target, mode, contents)?)
    }

    fn put_programs(&self, bundled: &[&str]) -> anyhow::Result<()> {
        bundle::install(self, bundled)?;
        for name in PROGRAMS {
            self.put(&self.bin_dir.join(name), 0o755, &self.archive.read(name)?)?;
        }

        // The service works without it, and a machine may allow writes only to the directory of the programs.
        if let Err(error) = self.put_manual() {
            warn(&format!("the manual is not installed: {error:#}"));
        }
        Ok(())
    }

    /// The program finds its other files from its own path, which has no links.
    fn real_bin_dir(&self) -> anyhow::Result<PathBuf> {
        match self.root {
            Some(_) => Ok(self.bin_dir.clone()),
            None => crate::directories::resolved(&self.bin_dir),
        }
    }

    fn put_manual(&self) -> anyhow::Result<()> {
        let target = manual::beside(&self.real_bin_dir()?);
        manual::install(&self.archive.directory, &self.archive.files, &below(self.root.as_deref(), &target))
    }

    fn service_text(&self, definition: &ServiceDefinition) -> anyhow::Result<String> {
        Ok(match self.service.manager {
            ServiceManager::Systemd => {
                let template = String::from_utf8(self.archive.read(self.service.unit())?)?;
                let place = |bin_dir: &Path| words::of_link(&manual::beside(bin_dir));
                let template = template.replace(&place(BIN_DIRS[0].as_ref()), &place(&self.real_bin_dir()?));
                definition.as_unit(&template, &self.program(), self.service.role)
            }
            ServiceManager::OpenRc => definition.as_openrc_script(&self.program(), self.service.role),
        })
    }

    fn put_service(&self, definition: &ServiceDefinition) -> anyhow::Result<()> {
        let mode = if self.service.manager == ServiceManager::Systemd { 0o644 } else { 0o755 };
        self.put(&self.service.file(), mode, self.service_text(definition)?.as_bytes())?;

        let (file, variables) = (self.service.environment_file(), definition.environment_text(self.service.manager));
        if !variables.is_empty() || below(self.root.as_deref(), &file).exists() {
            self.put(&file, 0o600, variables.as_bytes())?;
        }
        for role in Role::ALL {
            remove_file(&below(self.root.as_deref(), &Service { role, ..self.service }.kept_file()))?;
        }
        Ok(())
    }

    fn written_directories(&self) -> [PathBuf; 2] {
        [self.service.file().with_file_name(""), ETC_DIR.into()]
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_makes_an_agent_unless_the_server_has_joined_with_it() {
        let url = Some("https://a:6443".to_owned());
        let with_url = |url: &str| [("CORACLE_URL".to_owned(), url.to_owned())].into();
        assert_eq!(usual_role(None, &BTreeMap::new(), false), Role::Server);
        assert_eq!(usual_role(None, &BTreeMap::new(), true), Role::Agent);
        assert_eq!(usual_role(url.as_ref(), &with_url("https://a:6443"), false), Role::Server);
        assert_eq!(usual_role(url.as_ref(), &with_url("https://b:6443"), false), Role::Agent);
    }
}
