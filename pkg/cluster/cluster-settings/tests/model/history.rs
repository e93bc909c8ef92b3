//! What users and faults do to a cluster.

use cluster_settings::{SettingValues, SettingsRecord};
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom as _;
use rand::{RngExt as _, SeedableRng as _};

use crate::world::{BAD, BOOK, DEFAULT, KEYS, PlantedBug, RANGE, World, value};

const GOOD: [&str; 3] = [DEFAULT, "1", "2"];
const ANY: [&str; 6] = [DEFAULT, "1", "1", "2", "2", BAD];

struct History {
    world: World,
    random: SmallRng,
    snapshot: Option<SettingsRecord>,
    has_commands: bool,
    has_losses: bool,
}

pub fn play(seed: u64, bug: Option<PlantedBug>) -> World {
    let mut random = SmallRng::seed_from_u64(seed);
    let mut history = History {
        world: World { bug, ..World::default() },
        has_commands: random.random_bool(0.5),
        has_losses: random.random_bool(0.6),
        snapshot: None,
        random,
    };
    let files = history.files(&GOOD);
    history.world.arrive("a", files);
    history.world.settle();

    let is_traced = std::env::var_os("MODEL_TRACE").is_some();
    for _ in 0..history.random.random_range(5..60) {
        let name = history.world.names().choose(&mut history.random).unwrap().clone();
        let step = history.step(&name);
        if history.random.random_bool(0.5) {
            history.world.settle();
        }
        history.world.check_refused_values();
        if is_traced {
            println!("{name}: {step}: {}", serde_json::to_string(&history.world.record).unwrap());
        }
    }
    history.end()
}

impl History {
    fn pick(&mut self, texts: &[&'static str]) -> &'static str {
        texts[self.random.random_range(0..texts.len())]
    }

    fn files(&mut self, texts: &[&'static str]) -> SettingValues {
        let entry = |key: &str| self.random.random_bool(0.5).then(|| (key.to_owned(), value(self.pick(texts))));
        KEYS.into_iter().filter_map(entry).collect()
    }

    fn change(&mut self) -> (&'static str, Option<&'static str>) {
        let (key, text) = match self.random.random_bool(0.1) {
            true => (RANGE, self.pick(&[DEFAULT, "0,6", "1"])),
            false => (self.pick(&KEYS), self.pick(&ANY)),
        };
        (key, self.random.random_bool(0.7).then_some(text))
    }

    fn step(&mut self, name: &str) -> String {
        let (key, text) = self.change();
        let other = self.pick(&["a", "b", "c", "d"]);
        let files =
            if self.random.random_bool(0.5) { self.files(&ANY) } else { self.world.machine(name).files.clone() };
        let world = &mut self.world;
        match self.random.random_range(0..18) {
            0..5 => {
                let files = &mut world.machine(name).files;
                files.remove(key);
                files.extend(text.map(|text| (key.to_owned(), value(text))));
                world.start(name);
                format!("edit {key} to {text:?}")
            }
            5..8 if self.has_commands && world.has_quorum() => {
                world.command(key, text);
                format!("set {key} to {text:?}")
            }
            8 if self.has_commands => {
                let machine = world.machine(name);
                machine.process = None;
                format!("unset {key} while stopped: {:?}", machine.unset.add(key, &machine.saved.record, &BOOK))
            }
            9..12 if world.has_quorum() && !world.machines.contains_key(other) => {
                world.arrive(other, files);
                format!("{other} joins")
            }
            12 if self.has_losses && world.machines.len() > 1 => {
                world.machines.remove(name);
                world.seen.insert("loss");
                "is lost and removed".to_owned()
            }
            13 if self.has_losses => {
                let Some(snapshot) = self.snapshot.replace(world.record.clone()) else { return "snapshot".to_owned() };
                world.record = snapshot;
                world.machines.clear();
                world.arrive(other, files);
                world.seen.insert("restore");
                format!("restore on {other}")
            }
            14 => {
                world.machine(name).process = None;
                "stops".to_owned()
            }
            _ => {
                world.start(name);
                world.follow(name);
                "restarts".to_owned()
            }
        }
    }

    fn end(mut self) -> World {
        for name in self.world.names() {
            self.world.check_local_unset(&name);
        }

        let files = self.files(&GOOD);
        self.world.roll_out(&files);
        if !self.has_commands {
            self.world.check_equal_files(&files);
        }
        self.world.check_unset(&files);
        self.world
    }
}
