//! Pods come, go, fall sick and change their labels, while their Service changes too. Its endpoints must follow.

use anyhow::{Result, ensure};
use apimachinery::meta::ObjectExt as _;
use async_trait::async_trait;
use serde_json::json;

use super::{State, Story, User, View, pod};
use crate::races::kubelets::SICK;
use crate::races::state::is_ready;

const COLOURS: [&str; 3] = ["red", "red", "blue"];

#[derive(Default)]
pub struct Endpoints {
    /// What the Service selects, if it exists.
    selected: Option<&'static str>,
}

impl Endpoints {
    async fn select(&mut self, user: &mut User, colour: &'static str) {
        let spec = json!({ "selector": { "colour": colour }, "ports": [{ "port": 80 }] });
        let service = json!({ "metadata": { "name": "web" }, "spec": spec });
        match self.selected.replace(colour) {
            Some(_) => user.merge("services/web", &service).await,
            None => _ = user.create("services", &service).await,
        }
    }
}

#[async_trait(?Send)]
impl Story for Endpoints {
    async fn begin(&mut self, user: &mut User) {
        self.select(user, COLOURS[0]).await;
    }

    async fn step(&mut self, user: &mut User, _: &State) {
        let colour = user.one_of(&COLOURS);
        match (user.below(8), user.some_pod().await) {
            _ if self.selected.is_none() => self.select(user, colour).await,
            (0 | 1, _) | (_, None) => {
                let mut pod = pod(&user.new_name(), "steady");
                pod["metadata"]["labels"]["colour"] = colour.into();
                user.create("pods", &pod).await;
            }
            (2, Some(pod)) => user.delete(&pod, "Background").await,
            (3, Some(pod)) => user.merge(&pod, &json!({ "metadata": { "labels": { "colour": colour } } })).await,
            (4, Some(pod)) => {
                let annotations = json!({ SICK: user.one_of(&[Some("yes"), None]) });
                user.merge(&pod, &json!({ "metadata": { "annotations": annotations } })).await;
            }
            (5, _) => self.select(user, colour).await,
            _ => {
                user.delete("services/web", "Background").await;
                self.selected = None;
            }
        }
    }

    fn check(&self, view: &View<'_>) -> Result<()> {
        let Some(colour) = self.selected else { return view.ensure_none(&["endpoints", "endpointslices"]) };
        let selected = view.all("pods").into_iter().filter(|pod| pod["metadata"]["labels"]["colour"] == colour);
        let wanted = sorted(selected.map(|pod| (pod.str_at("status/podIP"), is_ready(pod))));

        let sliced = view.all("endpointslices").into_iter().flat_map(|slice| slice.array_at("endpoints"));
        let sliced =
            sorted(sliced.map(|one| (one["addresses"][0].as_str().unwrap(), one["conditions"]["ready"] == true)));
        ensure!(sliced == wanted, "the slices have {sliced:?}, not {wanted:?}");

        let mut plain = Vec::new();
        for subset in view.get("endpoints", "web")?.array_at("subsets") {
            for (list, is_ready) in [("addresses", true), ("notReadyAddresses", false)] {
                plain.extend(subset.array_at(list).iter().map(|address| (address.str_at("ip"), is_ready)));
            }
        }
        let plain = sorted(plain);
        ensure!(plain == wanted, "the Endpoints have {plain:?}, not {wanted:?}");
        Ok(())
    }
}

fn sorted<T: Ord>(items: impl IntoIterator<Item = T>) -> Vec<T> {
    let mut items = Vec::from_iter(items);
    items.sort();
    items
}
