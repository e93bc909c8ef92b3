//! What happens to the application with one seed.

use rand::rngs::StdRng;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};

/// An episode begins with a backup of the working application, and ends with a working one.
#[derive(Clone, Copy, Debug)]
pub struct Episode {
    /// It comes between the backup and the event, so the backup has older objects.
    pub good_upgrade: Option<GoodUpgrade>,
    pub event: Event,
    /// Whether `coracle recover` gets the recovery key where it does not need one.
    pub has_key: bool,
    /// Whether the user chooses a row with `--version`.
    pub chooses_row: bool,
}

#[derive(Clone, Copy, Debug)]
pub struct GoodUpgrade {
    pub changes_password: bool,
}

#[derive(Clone, Copy, Debug)]
pub enum Event {
    BadUpgrade(BadUpgrade),
    Uninstallation {
        deletes_claim: bool,
    },
    /// An uninstallation, and then an installation with a new password.
    Reinstallation {
        deletes_claim: bool,
    },
    /// The user goes back to a row of the table, whatever its state.
    AnyRow {
        number: usize,
    },
    Copy,
    LostDirectory,
    LostMachines,
}

#[derive(Clone, Copy, Debug)]
pub struct BadUpgrade {
    pub fault: Fault,
    /// Whether a scheduled backup has the damage.
    pub is_backed_up: bool,
    /// Whether the user tries `helm rollback` before the undo.
    pub is_rolled_back: bool,
    pub is_undo_taken_back: bool,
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
const OTHER_EVENTS: u64 = 6;
const EPISODES: usize = 5;

/// Returns the episodes in any order. Six seeds in a row have each fault and each other event.
pub fn episodes(seed: u64) -> Vec<Episode> {
    let random = &mut StdRng::seed_from_u64(seed);
    let mut events = vec![bad_upgrade(seed, random), other_event(seed, random)];
    while events.len() < EPISODES {
        let event = if random.random_ratio(2, 5) { bad_upgrade } else { other_event };
        events.push(event(random.random(), random));
    }
    events.shuffle(random);
    events.into_iter().map(|event| episode(event, random)).collect()
}

fn episode(event: Event, random: &mut StdRng) -> Episode {
    // A loss is hardest soon after an upgrade.
    let is_loss = matches!(event, Event::LostDirectory | Event::LostMachines);
    let is_upgraded = random.random_ratio(if is_loss { 3 } else { 1 }, 4);
    Episode {
        good_upgrade: is_upgraded.then(|| GoodUpgrade { changes_password: random.random() }),
        event,
        has_key: random.random(),
        chooses_row: random.random_ratio(1, 3),
    }
}

fn bad_upgrade(number: u64, random: &mut StdRng) -> Event {
    let fault = FAULTS[(number % FAULTS.len() as u64) as usize];
    // `coracle recover` waits a minute for an application that does not become Ready, so that case is rarer.
    let stays_ready = matches!(fault, Fault::DeletesOrders | Fault::ReplacesStatefulSet);
    Event::BadUpgrade(BadUpgrade {
        fault,
        is_backed_up: random.random(),
        // Helm cannot change the immutable field back.
        is_rolled_back: fault != Fault::ReplacesStatefulSet && random.random_ratio(2, 5),
        is_undo_taken_back: random.random_ratio(if stays_ready { 3 } else { 1 }, 6),
    })
}

fn other_event(number: u64, random: &mut StdRng) -> Event {
    match number % OTHER_EVENTS {
        0 => Event::LostDirectory,
        1 => Event::Uninstallation { deletes_claim: random.random() },
        2 => Event::Copy,
        3 => Event::Reinstallation { deletes_claim: random.random() },
        4 => Event::LostMachines,
        _ => Event::AnyRow { number: random.random_range(0..1000) },
    }
}
