//! Amounts of resources: requested by pods and offered by nodes.

use std::collections::BTreeMap;

use apimachinery::quantity::Quantity;
use k8s_openapi::apimachinery::pkg::api::resource::Quantity as ApiQuantity;

/// Resource name → amount, as in API objects.
pub type ResourceList = BTreeMap<String, ApiQuantity>;

/// CPU in thousandths, everything else in its own unit (bytes or pieces).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Resources {
    pub cpu_milli: i64,
    pub memory: i64,
    pub ephemeral_storage: i64,
    /// The maximum number of pods; only set for nodes.
    pub pods: i64,
    /// Extended resources and huge pages, by name.
    pub other: BTreeMap<String, i64>,
    /// CPU and memory for scoring, with defaults for containers without requests.
    pub scored_cpu_milli: i64,
    pub scored_memory: i64,
}

impl Resources {
    /// The API server rejects amounts that do not parse; here they count as zero.
    pub fn of_list(list: &ResourceList) -> Self {
        Self::collect(&mut list.iter().filter_map(|(name, text)| Some((name, Quantity::parse(&text.0).ok()?))))
    }

    pub(crate) fn of_amounts(amounts: &pod_rules::Amounts) -> Self {
        Self::collect(&mut amounts.iter().map(|(name, amount)| (name, *amount)))
    }

    fn collect(amounts: &mut dyn Iterator<Item = (&String, Quantity)>) -> Self {
        let mut resources = Self::default();
        for (name, quantity) in amounts {
            match name.as_str() {
                "cpu" => resources.cpu_milli = quantity.milli_value(),
                "memory" => resources.memory = quantity.value(),
                "ephemeral-storage" => resources.ephemeral_storage = quantity.value(),
                "pods" => resources.pods = quantity.value(),
                other => {
                    resources.other.insert(other.to_owned(), quantity.value());
                }
            }
        }
        resources.scored_cpu_milli = resources.cpu_milli;
        resources.scored_memory = resources.memory;
        resources
    }

    pub fn add(&mut self, more: &Self) {
        self.combine(more, |a, b| a + b);
    }

    pub fn subtract(&mut self, less: &Self) {
        self.combine(less, |a, b| a - b);
    }

    fn combine(&mut self, with: &Self, f: impl Fn(i64, i64) -> i64) {
        self.cpu_milli = f(self.cpu_milli, with.cpu_milli);
        self.memory = f(self.memory, with.memory);
        self.ephemeral_storage = f(self.ephemeral_storage, with.ephemeral_storage);
        self.pods = f(self.pods, with.pods);
        self.scored_cpu_milli = f(self.scored_cpu_milli, with.scored_cpu_milli);
        self.scored_memory = f(self.scored_memory, with.scored_memory);
        for (name, amount) in &with.other {
            let own = self.other.entry(name.clone()).or_insert(0);
            *own = f(*own, *amount);
        }
    }
}
