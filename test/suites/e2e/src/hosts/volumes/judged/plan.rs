//! What happens to the application with one seed.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand::{RngExt as _, SeedableRng as _};

/// An episode begins with a backup of the working application, and ends with a working one.
#[derive(Clone, Copy, Debug)]
pub struct Episode {
    /// It comes between the backup and the mishap, so the backup has older objects.
    pub good_upgrade: Option<GoodUpgrade>,
    pub mishap: Mishap,
    /// Whether `coracle recover` gets the recovery key where it does not need one.
    pub has_key: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct GoodUpgrade {
    pub changes_password: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mishap {
    /// `is_backed_up`: a later backup has the damage.
    BadUpgrade {
        fault: Fault,
        is_backed_up: bool,
    },
    /// It changes only a ConfigMap.
    HarmlessUpgrade,
    /// The disk with the database, after a harmless upgrade.
    LostDisk {
        has_standby: bool,
    },
    /// Somebody deletes the orders, and then asks for an old version of only one PVC of the database.
    DeletedOrders,
    /// The StatefulSet creates it again, empty.
    DeletedClaim,
    /// A pipeline installs the release again into its deleted namespace, with a new password.
    Reinstallation,
    Uninstallation,
    Copy,
    LostMachines,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The migration deletes all orders, and the application is Ready.
    DeletesOrders,
    BreaksSchema,
    /// The hook fails after half of its work.
    HookFails,
    /// The user deletes the StatefulSet, because an immutable field changes. Then the migration deletes all orders.
    ReplacesStatefulSet,
    /// The Secret gets a new password, and the database does not.
    ForgetsPassword,
}

const FAULTS: [Fault; 5] =
    [Fault::DeletesOrders, Fault::BreaksSchema, Fault::HookFails, Fault::ReplacesStatefulSet, Fault::ForgetsPassword];
const EPISODES: usize = 3;

/// Four seeds in a row have each mishap.
pub fn episodes(seed: u64) -> Vec<Episode> {
    let random = &mut StdRng::seed_from_u64(seed);
    let all = [
        Mishap::LostMachines,
        Mishap::Uninstallation,
        bad_upgrade(random),
        bad_upgrade(random),
        Mishap::HarmlessUpgrade,
        Mishap::DeletedClaim,
        Mishap::LostDisk { has_standby: true },
        Mishap::DeletedOrders,
        Mishap::Reinstallation,
        Mishap::LostDisk { has_standby: false },
        Mishap::Copy,
    ];
    let first = (seed % all.len() as u64) as usize * EPISODES;
    let mut mishaps = Vec::from_iter(all.into_iter().cycle().skip(first).take(EPISODES));
    mishaps.shuffle(random);
    // Only one machine is left afterwards.
    mishaps.sort_by_key(|mishap| *mishap == Mishap::LostMachines);
    mishaps.into_iter().map(|mishap| episode(mishap, random)).collect()
}

fn episode(mishap: Mishap, random: &mut StdRng) -> Episode {
    let is_upgraded = match mishap {
        // The old data alone would not fit the new version.
        Mishap::DeletedOrders => false,
        // A loss is hardest soon after an upgrade.
        Mishap::LostMachines => random.random_ratio(3, 4),
        _ => random.random_ratio(1, 4),
    };
    // Without the key, only a backup has the objects of an upgrade.
    let has_key = is_upgraded || random.random();
    Episode { good_upgrade: is_upgraded.then(|| GoodUpgrade { changes_password: random.random() }), mishap, has_key }
}

fn bad_upgrade(random: &mut StdRng) -> Mishap {
    Mishap::BadUpgrade { fault: *FAULTS.choose(random).expect("there are faults"), is_backed_up: random.random() }
}
