//! Places where members may be, besides those in the membership. The module `discovery` calls them.

use std::collections::BTreeSet;

use parking_lot::Mutex;
use tokio::sync::Notify;

/// No group has this many members.
const CALLERS_MAX: usize = 32;

#[derive(Default)]
pub(crate) struct AddressHints {
    /// Names or addresses of machines, without ports.
    pub(crate) hosts: Mutex<Vec<String>>,
    /// The addresses of members that have called from elsewhere than their links lead.
    pub(crate) callers: Mutex<BTreeSet<String>>,
    pub(crate) news: Notify,
}

impl AddressHints {
    pub(crate) fn set_hosts(&self, hosts: Vec<String>) {
        *self.hosts.lock() = hosts;
        self.news.notify_one();
    }

    pub(crate) fn add_caller(&self, address: String) {
        let mut callers = self.callers.lock();
        if callers.len() < CALLERS_MAX {
            callers.insert(address);
        }
        self.news.notify_one();
    }
}
