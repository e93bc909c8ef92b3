//! Host-local address management: one file per address, named after it, with the container id and the interface. The
//! work depends on the number of reservations, not on the size of the ranges.
//!
//! A lock on the directory guards all changes, so any number of plugin processes may run at once. Reservations from before
//! a reboot are void, because no network namespace survives one. But each pod gets its former address again: without
//! an API server, the Services, names and policies of all nodes know only that one.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Write as _};
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use component_base::files;
use families::{HasFamily as _, PerFamily};
use rustix::fs::{FlockOperation, flock};

use crate::Error;
use crate::pool::AddressPool;

const LOCK: &str = "lock";
const BOOT: &str = "boot_id";
const LAST: &str = "last_reserved_ip";
const NOTE: &str = "pod_of_";
/// Stands in for a container id in the reservations of [`crate::probe`].
pub(crate) const PROBE_ID: &str = "coracle-probe";

/// The reservations of one network. Holds the lock until dropped.
pub struct Ipam {
    dir: PathBuf,
    pool: AddressPool,
    _lock: File,
}

impl Ipam {
    /// Opens and locks the reservations in `dir`, creating it if needed.
    pub fn open(dir: &Path, pool: AddressPool) -> Result<Self, Error> {
        let boot = procfs::sys::kernel::random::boot_id().map_err(io::Error::other);
        Self::open_at_boot(dir, pool, &boot.map_err(Error::io("reading the ID of this boot"))?)
    }

    fn open_at_boot(dir: &Path, pool: AddressPool, boot: &str) -> Result<Self, Error> {
        let failed = |what: &str| Error::io(format!("{what} {}", dir.display()));
        fs::create_dir_all(dir).map_err(failed("creating"))?;
        let lock = File::create(dir.join(LOCK)).map_err(failed("locking"))?;
        flock(&lock, FlockOperation::LockExclusive).map_err(|e| failed("locking")(e.into()))?;
        let ipam = Self { dir: dir.to_owned(), pool, _lock: lock };
        if files::read_text(dir.join(BOOT)).map_err(failed("opening"))?.unwrap_or_default() != boot {
            ipam.void_reservations()?;
            fs::write(dir.join(BOOT), boot).map_err(failed("writing to"))?;
        }
        Ok(ipam)
    }

    /// Voids all reservations, and keeps the notes of their pods. Notes of pods that did not return in a whole boot go.
    fn void_reservations(&self) -> Result<(), Error> {
        let mut reserved = Vec::new();
        self.each(|address, id, _| {
            if id != PROBE_ID {
                reserved.push(address);
            }
            fs::remove_file(self.dir.join(address.to_string())).map_err(self.failed("writing to"))
        })?;
        for (address, _) in self.notes().filter(|(address, _)| !reserved.is_empty() && !reserved.contains(address)) {
            let _ = fs::remove_file(self.note(address));
        }
        Ok(())
    }

    /// A symbolic link whose target is the UID of the address's pod. A power cut cannot leave it empty like a file.
    fn note(&self, address: IpAddr) -> PathBuf {
        self.dir.join(format!("{NOTE}{address}"))
    }

    fn notes(&self) -> impl Iterator<Item = (IpAddr, PathBuf)> {
        fs::read_dir(&self.dir).into_iter().flatten().flatten().filter_map(|file| {
            Some((file.file_name().to_str()?.strip_prefix(NOTE)?.parse().ok()?, fs::read_link(file.path()).ok()?))
        })
    }

    /// Reserves the pod's address from before the reboot, or else the next free one
    /// after the last reserved one, so that a freed address is reused as late as
    /// possible; with two families, one address of each. Returns the existing reservation if the interface has one.
    pub fn reserve(&self, container_id: &str, interface: &str, pod_uid: &str) -> Result<PerFamily<IpAddr>, Error> {
        let existing = self.find(container_id, interface)?;
        if let Some(addresses) = self.complete(&existing) {
            return Ok(addresses);
        }
        if !existing.is_empty() {
            // From before the node got its second range.
            self.release(container_id, interface)?;
        }
        let (first, last) = self.pool.numbers().into_inner();
        let previous = fs::read_to_string(self.dir.join(LAST)).ok().and_then(|text| text.trim().parse().ok());
        let previous = previous.and_then(|address| self.pool.number_of(address));
        let start = previous.filter(|number| *number < last).map_or(first, |number| number + 1);
        let noted: BTreeMap<u32, PathBuf> =
            self.notes().filter_map(|(address, pod)| Some((self.pool.number_of(address)?, pod))).collect();
        let own = noted.iter().filter(|(_, pod)| pod.as_os_str() == pod_uid).map(|(number, _)| *number);
        let unused = (start..=last).chain(first..start).filter(|number| !noted.contains_key(number));
        for number in own.chain(unused).chain(noted.keys().copied()) {
            let addresses = self.pool.addresses(number);
            if self.try_reserve(&addresses, container_id, interface)? {
                // Both only guide later choices, so a full disk fails no pod here.
                let note = self.note(*addresses.primary());
                let _ = match noted.contains_key(&number) {
                    true => fs::remove_file(&note),
                    false => fs::write(self.dir.join(LAST), addresses.primary().to_string()),
                };
                let _ = std::os::unix::fs::symlink(pod_uid, note);
                return Ok(addresses);
            }
        }
        Err(Error::Exhausted(self.pool.ranges().to_string()))
    }

    /// Reserves the last free address to which no pod may return. Pods get theirs in the same order as without it.
    pub(crate) fn reserve_for_probe(&self, interface: &str) -> Result<PerFamily<IpAddr>, Error> {
        self.release(PROBE_ID, interface)?;

        let noted: Vec<IpAddr> = self.notes().map(|(address, _)| address).collect();
        for addresses in self.pool.numbers().rev().map(|number| self.pool.addresses(number)) {
            if !noted.contains(addresses.primary()) && self.try_reserve(&addresses, PROBE_ID, interface)? {
                return Ok(addresses);
            }
        }
        Err(Error::Exhausted(self.pool.ranges().to_string()))
    }

    /// The addresses in the order of the ranges, if there is one for each.
    fn complete(&self, addresses: &[IpAddr]) -> Option<PerFamily<IpAddr>> {
        let find = |range: &ipnet::IpNet| addresses.iter().copied().find(|address| address.family() == range.family());
        let ranges = self.pool.ranges();
        match ranges.secondary() {
            None => find(ranges.primary()).map(PerFamily::from),
            Some(secondary) => PerFamily::new(find(ranges.primary())?, Some(find(secondary)?)),
        }
    }

    /// Reserves all of `addresses`, or none if one of them is taken.
    fn try_reserve(&self, addresses: &PerFamily<IpAddr>, container_id: &str, interface: &str) -> Result<bool, Error> {
        for (created, address) in addresses.iter().enumerate() {
            match File::create_new(self.dir.join(address.to_string())) {
                Ok(mut file) => {
                    if let Err(error) = file.write_all(format!("{container_id}\n{interface}").as_bytes()) {
                        addresses.iter().take(created + 1).try_for_each(|address| self.free(*address))?;
                        return Err(self.failed("writing to")(error));
                    }
                }
                Err(error) if error.kind() == ErrorKind::AlreadyExists => {
                    return addresses.iter().take(created).try_for_each(|address| self.free(*address)).map(|()| false);
                }
                Err(error) => return Err(self.failed("writing to")(error)),
            }
        }
        Ok(true)
    }

    fn free(&self, address: IpAddr) -> Result<(), Error> {
        // Only primary addresses have one.
        let _ = fs::remove_file(self.note(address));
        fs::remove_file(self.dir.join(address.to_string())).map_err(self.failed("writing to"))
    }

    /// The addresses reserved for this interface.
    pub fn find(&self, container_id: &str, interface: &str) -> Result<Vec<IpAddr>, Error> {
        let mut found = Vec::new();
        self.each(|address, id, name| {
            if id == container_id && name == interface {
                found.push(address);
            }
            Ok(())
        })?;
        Ok(found)
    }

    /// Frees the addresses of this interface, if it has any.
    pub fn release(&self, container_id: &str, interface: &str) -> Result<Vec<IpAddr>, Error> {
        self.release_where(|id, name| id == container_id && name == interface)
    }

    /// Frees all reservations for whose container id and interface `stale` returns true; returns the freed addresses.
    pub fn release_where(&self, stale: impl Fn(&str, &str) -> bool) -> Result<Vec<IpAddr>, Error> {
        self.release_addresses(|_, id, name| stale(id, name))
    }

    /// The time since an address was reserved. A reservation from the future is as old as it is far ahead.
    pub fn age(&self, address: IpAddr) -> Option<Duration> {
        let metadata = fs::metadata(self.dir.join(address.to_string())).ok()?;
        Some(metadata.modified().ok()?.elapsed().unwrap_or_else(|ahead| ahead.duration()))
    }

    /// Like [`Self::release_where`], but `stale` also gets the address.
    pub fn release_addresses(&self, stale: impl Fn(IpAddr, &str, &str) -> bool) -> Result<Vec<IpAddr>, Error> {
        let mut freed = Vec::new();
        self.each(|address, id, name| {
            // A plugin that was killed before it wrote the owner has left an empty file, which no DEL would match.
            if id.is_empty() || stale(address, id, name) {
                self.free(address)?;
                freed.push(address);
            }
            Ok(())
        })?;
        Ok(freed)
    }

    /// Visits the address, the container id and the interface of each reservation.
    pub(crate) fn each(&self, mut visit: impl FnMut(IpAddr, &str, &str) -> Result<(), Error>) -> Result<(), Error> {
        for entry in fs::read_dir(&self.dir).map_err(self.failed("reading"))? {
            let entry = entry.map_err(self.failed("reading"))?;
            let Some(address) = entry.file_name().to_str().and_then(|name| name.parse().ok()) else { continue };
            let text = fs::read_to_string(entry.path()).map_err(self.failed("reading"))?;
            let (id, name) = text.split_once('\n').unwrap_or((&text, ""));
            visit(address, id.trim(), name.trim())?;
        }
        Ok(())
    }

    fn failed(&self, what: &str) -> impl FnOnce(std::io::Error) -> Error + use<> {
        Error::io(format!("{what} {}", self.dir.display()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pool(ranges: &str) -> AddressPool {
        AddressPool::new(&ranges.parse().unwrap()).unwrap()
    }

    #[test]
    fn addresses_are_handed_out_in_turn_and_run_out() {
        let dir = tempfile::tempdir().unwrap();
        let ipam = Ipam::open(dir.path(), pool("10.1.0.0/29")).unwrap();
        let reserve = |id: &str| ipam.reserve(id, "eth0", "").map(|ip| ip.to_string());
        assert_eq!(reserve("a").unwrap(), "10.1.0.2", "the first is the gateway");
        assert_eq!(reserve("a").unwrap(), "10.1.0.2", "the same interface keeps its own");
        assert_eq!(reserve("b").unwrap(), "10.1.0.3");
        ipam.release("a", "eth0").unwrap();
        assert_eq!(reserve("c").unwrap(), "10.1.0.4", "a freed address rests");
        assert_eq!(reserve("d").unwrap(), "10.1.0.5");
        assert_eq!(reserve("e").unwrap(), "10.1.0.6");
        assert_eq!(reserve("f").unwrap(), "10.1.0.2", "then it wraps around");
        assert!(matches!(reserve("g"), Err(Error::Exhausted(_))));
        ipam.release_where(|id, _| id != "b").unwrap();
        assert_eq!(ipam.find("b", "eth0").unwrap(), ["10.1.0.3".parse::<IpAddr>().unwrap()]);
        assert!(ipam.release("never", "eth0").unwrap().is_empty());
    }

    #[test]
    fn a_pod_gets_an_address_of_each_family_with_the_same_number() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = |ranges: &str, id: &str| {
            let ipam = Ipam::open(dir.path(), pool(ranges)).unwrap();
            ipam.reserve(id, "eth0", "").map(|addresses| addresses.to_string()).unwrap()
        };
        assert_eq!(reserve("10.1.0.0/24", "old"), "10.1.0.2", "from before the second range");
        let both = "10.1.0.0/24,fd00:1::/64";
        assert_eq!(reserve(both, "a"), "10.1.0.3,fd00:1::3");
        assert_eq!(reserve(both, "a"), "10.1.0.3,fd00:1::3", "the same interface keeps its own");
        std::fs::write(dir.path().join("fd00:1::4"), "other\neth0").unwrap();
        assert_eq!(reserve(both, "b"), "10.1.0.5,fd00:1::5", "both must be free");
        assert!(!dir.path().join("10.1.0.4").exists(), "nothing is left of an attempt");
        assert_eq!(reserve(both, "old"), "10.1.0.6,fd00:1::6");
        let ipam = Ipam::open(dir.path(), pool(both)).unwrap();
        assert!(!dir.path().join("10.1.0.2").exists());
        assert_eq!(ipam.release("b", "eth0").unwrap().len(), 2);
        assert!(ipam.find("b", "eth0").unwrap().is_empty());
    }

    #[test]
    fn a_large_range_costs_nothing_and_wraps_around() {
        let dir = tempfile::tempdir().unwrap();
        let ipam = Ipam::open(dir.path(), pool("fd00:1::/64")).unwrap();
        std::fs::write(dir.path().join(LAST), "fd00:1::ffff:fffe").unwrap();
        let reserve = |id: &str| ipam.reserve(id, "eth0", "").map(|ip| ip.to_string()).unwrap();
        assert_eq!(["a", "b", "c"].map(reserve), ["fd00:1::ffff:ffff", "fd00:1::2", "fd00:1::3"]);
    }

    #[test]
    fn a_reservation_that_was_cut_short_goes_with_the_next_release() {
        let dir = tempfile::tempdir().unwrap();
        let ipam = Ipam::open(dir.path(), pool("10.1.0.0/24")).unwrap();
        ipam.reserve("running", "eth0", "").unwrap();
        std::fs::write(dir.path().join("10.1.0.3"), "").unwrap();
        assert_eq!(ipam.release("killed", "eth0").unwrap(), ["10.1.0.3".parse::<IpAddr>().unwrap()]);
    }

    #[test]
    fn reservations_end_with_the_boot() {
        let dir = tempfile::tempdir().unwrap();
        let open = |boot: &str| Ipam::open_at_boot(dir.path(), pool("10.1.0.0/24"), boot).unwrap();
        open("one").reserve("a", "eth0", "").unwrap();
        assert!(!open("one").find("a", "eth0").unwrap().is_empty());
        assert!(open("two").find("a", "eth0").unwrap().is_empty());
    }

    #[test]
    fn pods_get_their_former_addresses_after_a_reboot() {
        let dir = tempfile::tempdir().unwrap();
        let reserve = |boot: &str, pod: &str| {
            let ipam = Ipam::open_at_boot(dir.path(), pool("10.1.0.0/29"), boot).unwrap();
            ipam.reserve(&format!("{boot}-{pod}"), "eth0", pod).unwrap().to_string().replace("10.1.0.", "")
        };
        assert_eq!(["a", "b", "c", "d"].map(|pod| reserve("one", pod)), ["2", "3", "4", "5"]);
        assert_eq!(["c", "new", "a", "newer"].map(|pod| reserve("two", pod)), ["4", "6", "2", "3"]);
        assert_eq!(["b", "newer", "a"].map(|pod| reserve("three", pod)), ["5", "3", "2"]);
    }

    #[test]
    fn processes_do_not_share_an_address() {
        let dir = tempfile::tempdir().unwrap();
        let addresses: std::collections::HashSet<_> = std::thread::scope(|scope| {
            let threads: Vec<_> = (0..32)
                .map(|n| {
                    let dir = dir.path();
                    scope.spawn(move || {
                        Ipam::open(dir, pool("10.1.0.0/24")).unwrap().reserve(&format!("c{n}"), "eth0", "").unwrap()
                    })
                })
                .collect();
            threads.into_iter().map(|t| t.join().unwrap()).collect()
        });
        assert_eq!(addresses.len(), 32);
    }
}
