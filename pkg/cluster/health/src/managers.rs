//! Fits each remedy to the service manager of its machine.
//!
//! Only the server that responds tells its manager, and a machine that needs a restart cannot be asked. So the others are
//! taken to be like that server, unless their Nodes name another operating system.

use std::collections::HashMap;

use admin_api::problem::Problem;
use admin_api::servers::ServerList;
use admin_api::service::ServiceManager;

const WITH_OPENRC: [&str; 4] = ["Alpine", "postmarketOS", "Gentoo", "Artix"];

/// The `osImage` of each node.
pub type OperatingSystems = HashMap<String, String>;

pub fn fit_remedies(problems: &mut [Problem], servers: &ServerList, systems: &OperatingSystems) {
    let own = servers.service_manager;
    let own_system = systems.get(&servers.node_name);
    for problem in problems {
        let other_system = systems.get(&problem.subject).filter(|system| Some(*system) != own_system);
        problem.remedy = other_system.map_or(own, |system| manager_of(system, own)).fit(&problem.remedy);
    }
}

fn manager_of(system: &str, of_server: ServiceManager) -> ServiceManager {
    match of_server {
        _ if WITH_OPENRC.iter().any(|name| system.starts_with(name)) => ServiceManager::OpenRc,
        ServiceManager::OpenRc => ServiceManager::Systemd,
        same => same,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn machines_with_the_same_system_have_the_same_manager() {
        let systems = [("debian", "Debian 13"), ("twin", "Debian 13"), ("alpine", "Alpine Linux v3.22")];
        let systems = systems.map(|(name, system)| (name.to_owned(), system.to_owned())).into();
        for (server, manager, subject, expected) in [
            ("debian", ServiceManager::Systemd, "twin", "Run `systemctl"),
            ("debian", ServiceManager::Systemd, "alpine", "Run `rc-service"),
            ("debian", ServiceManager::Other, "twin", "Restart `coracle server`"),
            ("alpine", ServiceManager::OpenRc, "debian", "Run `systemctl"),
            ("alpine", ServiceManager::OpenRc, "", "Run `rc-service"),
        ] {
            let servers =
                ServerList { node_name: server.to_owned(), service_manager: manager, ..ServerList::default() };
            let mut problems = [Problem::new("", "", subject, String::new(), "Run `systemctl restart coracle`.")];
            fit_remedies(&mut problems, &servers, &systems);
            assert!(problems[0].remedy.starts_with(expected), "{subject}, seen by {server}: {problems:?}");
        }
    }
}
