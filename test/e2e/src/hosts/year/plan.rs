//! The order of a year's events.

use rand::rngs::StdRng;
use rand::seq::{IndexedRandom as _, SliceRandom as _};

#[derive(Clone, Copy, Debug)]
pub enum Event {
    /// A snapshot by hand.
    Save,
    RotateSecretKeys,
    RotateCertificates,
    RotateToken,
    /// All servers are lost.
    RestoreLatest,
    /// A mistake is undone.
    RestoreMoment,
    /// The cluster goes back to a snapshot of an earlier event.
    RestoreSnapshot,
    ReplaceServer,
    ReplaceAgent,
    BucketOutage,
    /// An object of the bucket is cut short, deleted or unreadable.
    Damage,
    /// Somebody starts a restored copy with production's settings, while production runs.
    SecondLine,
    MoveVolume,
    Drain,
    /// The volume's directory vanishes from a running machine.
    LoseDisk,
    /// The namespace is deleted, and its manifests are applied again.
    RecreateClaim,
    DamageVolumeBackup,
}

const ALL: [Event; 17] = [
    Event::Save,
    Event::RotateSecretKeys,
    Event::RotateCertificates,
    Event::RotateToken,
    Event::RestoreLatest,
    Event::RestoreMoment,
    Event::RestoreSnapshot,
    Event::ReplaceServer,
    Event::ReplaceAgent,
    Event::BucketOutage,
    Event::Damage,
    Event::SecondLine,
    Event::MoveVolume,
    Event::Drain,
    Event::LoseDisk,
    Event::RecreateClaim,
    Event::DamageVolumeBackup,
];

/// The number of events that happen a second time.
const REPEATED: usize = 5;

/// Every event once, and some of them again.
pub fn shuffled(random: &mut StdRng) -> Vec<Event> {
    let mut events = ALL.to_vec();
    events.extend(ALL.choose_multiple(random, REPEATED));
    events.shuffle(random);
    events
}
