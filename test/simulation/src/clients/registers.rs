//! Reads ConfigMaps with one number each, and replaces the numbers unless they have changed.

use std::time::Duration;

use apimachinery::meta::ObjectExt as _;
use histories::order::Dated;
use histories::register::{Action, Operation};
use histories::watch::Acknowledged;
use rand::Rng as _;
use rand::rngs::StdRng;
use serde_json::{Value, json};

use super::{Clients, revision_of};
use crate::api::{Answer, Api};

pub const LABEL: &str = "register";
const REGISTERS: [&str; 2] = ["a", "b"];
const PAUSE: Duration = Duration::from_millis(800);

pub fn value_of(map: &Value) -> u64 {
    map.str_at("data/value").parse().expect("a number")
}

impl Clients<'_> {
    pub(super) async fn create_registers(&self, api: &Api) -> Answer<()> {
        for name in REGISTERS {
            let begun = self.tick();
            let map = json!({ "metadata": { "name": name, "labels": { LABEL: "" } }, "data": { "value": begun.to_string() } });
            self.note_write(&api.send("POST", &self.maps(), &map).await?, begun);
            self.note(name, Operation { action: Action::Write(begun), begun, ended: Some(self.tick()) });
        }
        Ok(())
    }

    pub(super) async fn use_registers(&self, mut random: StdRng) {
        loop {
            let name = REGISTERS[random.random_range(0..REGISTERS.len())];
            let Ok(map) = self.read(self.next_server(PAUSE, &mut random).await, name).await else { continue };
            self.swap(self.next_server(PAUSE, &mut random).await, map).await;
        }
    }

    /// A write that was lost shows only in a later read.
    pub async fn read_all_registers(&self) -> Answer<()> {
        for server in self.cluster.servers() {
            for name in REGISTERS {
                self.read(self.cluster.api_of(server), name).await?;
            }
        }
        Ok(())
    }

    async fn read(&self, api: &Api, name: &str) -> Answer {
        let begun = self.tick();
        let map = api.get(&format!("{}/{name}", self.maps())).await?;
        self.note(name, Operation { action: Action::Read(Some(value_of(&map))), begun, ended: Some(self.tick()) });
        Ok(map)
    }

    /// The outcome counts as unknown until the answer comes, because the future may be dropped.
    async fn swap(&self, api: &Api, mut map: Value) {
        let (old, begun) = (Some(value_of(&map)), self.tick());
        let swap = Action::Swap(old, begun);
        let position = self.note(map.name(), Operation { action: swap, begun, ended: None });

        map["data"]["value"] = begun.to_string().into();
        let action = match api.send("PUT", &format!("{}/{}", self.maps(), map.name()), &map).await {
            Ok(written) => {
                self.note_write(&written, begun);
                swap
            }
            Err(failure) if failure.is(409) => Action::Differs(old),
            Err(_) => return,
        };

        let ended = Some(self.tick());
        self.seen.borrow_mut().registers.entry(map.name().to_owned()).or_default()[position] =
            Operation { action, begun, ended };
    }

    /// Returns its position.
    fn note(&self, name: &str, operation: Operation) -> usize {
        let mut seen = self.seen.borrow_mut();
        let operations = seen.registers.entry(name.to_owned()).or_default();
        operations.push(operation);
        operations.len() - 1
    }

    fn note_write(&self, map: &Value, begun: u64) {
        let revision = revision_of(map);
        let mut seen = self.seen.borrow_mut();
        seen.revisions.push(Dated { begun, ended: self.tick(), revision, write: true });
        seen.writes.push(Acknowledged {
            object: map.name().to_owned(),
            value: value_of(map),
            revision: Some(revision),
        });
    }
}
