//! Finds what would keep the service or its pods from starting.

use std::path::{Path, PathBuf};

use anyhow::{bail, ensure};
use component_base::programs;
use config::effective::EffectiveSettings;
use config::invocation::ServiceInvocation;
use config::{files, unit};
use rustix::fs::{StatVfsMountFlags, statvfs};

use super::archive::{Archive, Version};
use super::definition::ServiceDefinition;
use super::{Installation, bundle, say, warn};
use crate::killall::processes::Process;
use crate::service::{Role, Service, ServiceManager};
use crate::{is_from_debian_package, killall, require_root};

/// The words of clap for a flag that it does not know.
const UNKNOWN_FLAG: &str = "unexpected argument";

pub fn machine(service: Service, has_manager: bool) -> anyhow::Result<()> {
    let (role, other) = (service.role.as_str(), Service { role: service.role.other(), ..service });
    require_root("./install.sh")?;
    ensure!(
        has_manager,
        "systemd does not run here, nor OpenRC: start `coracle {role}` with your own service manager, or give DESTDIR to unpack only"
    );
    ensure!(
        !is_from_debian_package("/usr/bin/coracle".as_ref()),
        "Coracle is installed as a Debian package: upgrade it with apt-get install ./coracle_*.deb"
    );
    ensure!(
        !other.is_installed(),
        "this machine is installed as {0} ({1}): to upgrade it, run install.sh {0}; to change its role, first run \
         coracle-uninstall, and let it delete the data",
        other.role.as_str(),
        other.file().display()
    );
    ensure!(
        service.manager == ServiceManager::Systemd || service.is_installed() || !service.file().exists(),
        "{} is your own script: stop it and move it away first",
        service.file().display()
    );

    let main = service.main_process();
    if let Some(stray) = Process::matching(Process::is_node)?.into_iter().find(|id| Some(*id) != main) {
        bail!("process {stray} runs coracle, but not as the service {}: stop it first", service.name());
    }
    Ok(())
}

/// Unlike a missing file, an unknown argument is an error even if the service is not started.
pub fn arguments(archive: &Archive, role: Role, flags: &[String]) -> anyhow::Result<()> {
    if flags.is_empty() {
        return Ok(());
    }

    let arguments = [role.as_str().to_owned()].into_iter().chain(flags.iter().cloned()).collect();
    match ServiceInvocation::here(arguments)?.check_with(&archive.program(), &["check-start"]) {
        Err(problem) if problem.to_string().contains(UNKNOWN_FLAG) => bail!("nothing is changed: {problem}"),
        _ => Ok(()),
    }
}

/// The directory may be missing.
pub fn is_read_only(directory: &Path) -> bool {
    let file_system = directory.ancestors().find_map(|path| statvfs(path).ok());
    file_system.is_some_and(|found| found.f_flag.contains(StatVfsMountFlags::RDONLY))
}

pub fn writable(installation: &Installation) -> anyhow::Result<()> {
    let bin_dir = &installation.bin_dir;
    ensure!(
        !is_read_only(bin_dir),
        "{} is read-only: name another directory for the binaries, such as INSTALL_CORACLE_BIN_DIR=/var/lib/coracle-programs/bin",
        bin_dir.display()
    );

    if let Some(directory) = installation.written_directories().iter().find(|directory| is_read_only(directory)) {
        bail!(
            "{} is read-only, so add the service to the system's own configuration. \
             `DESTDIR=/tmp/coracle ./install.sh` writes all files there, for you to copy",
            directory.display()
        );
    }
    Ok(())
}

/// A machine that runs is a part of a cluster that runs, so the others may be as old. A stopped one opens the data of any release.
pub fn replaced_release(installation: &Installation) -> anyhow::Result<()> {
    let Some(release) = installation.installed.as_ref().and_then(Version::release) else { return Ok(()) };
    match release.check("this machine") {
        Err(refusal) if !Process::matching(Process::is_node)?.is_empty() => bail!("nothing is changed: {refusal}"),
        _ => Ok(()),
    }
}

/// The service as it will be.
pub struct FutureService {
    /// systemd understands more forms than Coracle does.
    pub invocation: anyhow::Result<ServiceInvocation>,
    settings: Option<EffectiveSettings>,
    /// The machine has never run a node.
    pub is_new: bool,
}

pub fn has_data(data_dir: &Path) -> bool {
    data_dir.join("server/db").exists() || data_dir.join("agent/cluster").exists()
}

impl FutureService {
    pub fn of(installation: &Installation, definition: &ServiceDefinition) -> anyhow::Result<Self> {
        let service = installation.service;
        let new = [
            (service.file(), installation.service_text(definition)?.into_bytes()),
            (service.environment_file(), definition.environment_text(service.manager).into_bytes()),
        ];
        let read = |paths: &[PathBuf]| {
            let mut found = Vec::new();
            for path in paths {
                match new.iter().find(|(file, _)| file == path) {
                    Some(replaced) => found.push(replaced.clone()),
                    None => found.extend(files::local(std::slice::from_ref(path))?),
                }
            }
            Ok(found)
        };

        let mut future = Self::read(&read);
        future.is_new = !service.is_installed() && !future.data_dir().is_some_and(|it| has_data(&it));
        Ok(future)
    }

    fn read(read: files::ReadFiles<'_>) -> Self {
        let invocation = unit::invocations(read, Vec::new).map(|mut all| all.swap_remove(0));
        let settings = invocation.as_ref().ok().and_then(|invocation| EffectiveSettings::of(invocation, read).ok());
        Self { invocation, settings, is_new: false }
    }

    pub fn setting(&self, key: &str) -> Option<&str> {
        self.settings.as_ref()?.values.get(key)?.texts.first().map(String::as_str)
    }

    fn data_dir(&self) -> Option<PathBuf> {
        self.setting("data-dir").map(PathBuf::from)
    }

    pub fn has_node(&self) -> bool {
        self.setting("disable-agent") != Some("true")
    }

    /// Of the programs for a node.
    pub fn needs(&self, program: &str) -> bool {
        let has_runtime = self.has_node() && self.setting("container-runtime-endpoint").is_none();
        match program {
            "nft" => self.has_node(),
            "crun" => has_runtime && self.setting("default-runtime") == Some("crun"),
            _ => has_runtime,
        }
    }

    pub fn check(&self, installation: &Installation, definition: &ServiceDefinition) -> anyhow::Result<()> {
        // A service that loses its data directory would start without its data. A directory that this run names is meant.
        let before = installation.service.is_installed().then(|| Self::read(&files::local).data_dir()).flatten();
        if let Some((before, after)) = before.zip(self.data_dir()).filter(|_| !definition.names_data_dir)
            && has_data(&before)
            && !has_data(&after)
        {
            bail!(
                "the data is in {}, but the service would use {}: give --data-dir",
                before.display(),
                after.display()
            );
        }

        match &self.invocation {
            Err(error) => say(&format!("The settings are not checked: {error:#}")),
            Ok(invocation) => {
                // The archive's program does not find the programs beside the installed one by itself.
                let bundles = [
                    programs::bundle_beside(&installation.bin_dir),
                    installation.archive.directory.join(bundle::DIRECTORY),
                ];
                let [installed, unpacked] = bundles.map(|bundle| bundle.join("bin").display().to_string());
                let path = format!("{installed}:{}:{unpacked}", programs::search_path().display());
                let mut invocation = invocation.clone().before_installation();
                invocation.environment.entry("PATH".to_owned()).or_insert(path);

                match invocation.check_with(&installation.archive.program(), &["check-start"]) {
                    Ok(warnings) => warnings.iter().for_each(|warning| warn(warning)),
                    Err(problem) if definition.has_earlier_flags && problem.to_string().contains(UNKNOWN_FLAG) => {
                        let way_out = "INSTALL_CORACLE_KEEP_FLAGS=0 forgets the earlier flags";
                        refuse(installation, &format!("{problem:#} ({way_out})"))?;
                    }
                    Err(problem) => refuse(installation, &format!("{problem:#}"))?,
                }
            }
        }
        Ok(())
    }

    /// A machine that works is not refused its upgrade.
    pub fn check_age_of_machine(&self, installation: &Installation, bundled: &[&str]) -> anyhow::Result<()> {
        if !self.is_new || !self.has_node() {
            return Ok(());
        }

        let nft = host::versions::old_nft().filter(|_| !bundled.contains(&"nft"));
        host::versions::old_kernel().or(nft).map_or(Ok(()), |problem| refuse(installation, &problem))
    }

    /// containerd cannot adopt a pod whose shim has lost its file. The pod would run on unseen, beside a second copy.
    pub fn check_running_pods(&self, installation: &Installation, bundled: &[&str]) -> anyhow::Result<()> {
        let had_bundle = super::bundle::has_containerd(&programs::bundle_beside(&installation.bin_dir));
        if let Some(run_dir) = self.setting("run-dir").filter(|_| bundled.contains(&"containerd") && !had_bundle) {
            ensure!(
                killall::pods::shims(run_dir.as_ref())?.is_empty(),
                "pods of another containerd still run, so nothing is changed: stop them with coracle-killall first"
            );
        }
        Ok(())
    }

    /// With `/var/bin` for the programs, they would lie in the data directory.
    pub fn check_place_of_bundle(&self, installation: &Installation, bundled: &[&str]) -> anyhow::Result<()> {
        let bundle = programs::bundle_beside(&installation.bin_dir);
        let overlaps = |directory: &&str| bundle.starts_with(directory) || Path::new(directory).starts_with(&bundle);
        match ["data-dir", "run-dir"].into_iter().filter_map(|key| self.setting(key)).find(overlaps) {
            Some(directory) if !bundled.is_empty() => bail!(
                "the binaries of the full archive would go to {}, but the node uses {directory}: give another INSTALL_CORACLE_BIN_DIR",
                bundle.display()
            ),
            _ => Ok(()),
        }
    }

    /// Runs a hardened pod with the installed program. It passes if the settings allow no trial.
    pub fn try_pod(&self, installation: &Installation) -> anyhow::Result<()> {
        let Ok(invocation) = &self.invocation else { return Ok(()) };
        invocation.check_with(&installation.program(), &["installer", "try-sandbox"]).map(drop)
    }
}

fn refuse(installation: &Installation, problem: &str) -> anyhow::Result<()> {
    let name = installation.service.name();
    ensure!(installation.has_option("SKIP_START"), "{name} would not start, so nothing is changed: {problem}");
    say(&format!("correct this before the start: {problem}"));
    Ok(())
}
