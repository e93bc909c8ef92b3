//! Random objects, with few values, so that rules meet often.

use rand::rngs::StdRng;
use rand::{RngExt as _, SeedableRng as _};
use serde_json::{Map, Value, json};

const KEYS: [&str; 3] = ["kubernetes.io/hostname", "topology.kubernetes.io/zone", "rack"];
const NAMESPACES: [&str; 3] = ["red", "blue", "plain"];
const APPS: [&str; 2] = ["web", "db"];

pub struct Random {
    numbers: StdRng,
    pods: Vec<Value>,
}

impl Random {
    pub fn new(seed: u64) -> Self {
        Self { numbers: StdRng::seed_from_u64(seed), pods: Vec::new() }
    }

    pub fn below(&mut self, limit: usize) -> usize {
        self.numbers.random_range(0..limit)
    }

    pub fn chance(&mut self, probability: f64) -> bool {
        self.numbers.random_bool(probability)
    }

    pub fn one_of<'a, T>(&mut self, all: &'a [T]) -> &'a T {
        &all[self.below(all.len())]
    }

    fn maybe(&mut self, probability: f64, make: impl FnOnce(&mut Self) -> Value) -> Value {
        if self.chance(probability) { make(self) } else { Value::Null }
    }

    /// Up to `limit` values.
    fn some(&mut self, limit: usize, mut make: impl FnMut(&mut Self) -> Value) -> Value {
        (0..self.below(limit + 1)).map(|_| make(self)).collect()
    }

    pub fn namespaces(&mut self) -> Vec<Value> {
        let labels = [json!({"team": "a"}), json!({"team": "b"}), json!({})];
        let one = |name: &&str| json!({"metadata": {"name": name, "labels": self.one_of(&labels)}});
        NAMESPACES.iter().map(one).collect()
    }

    pub fn node(&mut self, number: usize) -> Value {
        let mut labels = Map::new();
        labels.insert(KEYS[0].into(), format!("n{number}").into());
        for (key, values) in [(KEYS[1], ["1", "2", "3"]), (KEYS[2], ["a", "b", "c"]), ("size", ["1", "2", "3"])] {
            if self.chance(0.85) {
                labels.insert(key.into(), (*self.one_of(&values)).into());
            }
        }
        let taint = |random: &mut Self| {
            let effect = random.one_of(&["NoSchedule", "NoExecute", "PreferNoSchedule", "PreferNoSchedule"]);
            json!({"key": random.one_of(&["a", "b"]), "value": random.one_of(&["1", "2"]), "effect": effect})
        };
        let taints = self.maybe(0.3, |random| random.some(2, taint));
        let image = |random: &mut Self| {
            let name = format!("{}:latest", random.one_of(&APPS));
            json!({"names": [name], "sizeBytes": (random.below(9) + 1) * 100_000_000})
        };
        let images = self.some(1, image);
        let mut allocatable = json!({
            "cpu": format!("{}m", 500 * (self.below(8) + 2)), "memory": format!("{}Mi", 512 * (self.below(8) + 2)),
            "pods": (self.below(6) + 2).to_string(),
        });
        if self.chance(0.2) {
            allocatable["example.com/gpu"] = self.below(3).to_string().into();
        }
        json!({
            "metadata": {"name": format!("n{number}"), "labels": labels},
            "spec": {"unschedulable": self.chance(0.05), "taints": taints.as_array().cloned().unwrap_or_default()},
            "status": {"allocatable": allocatable, "images": images},
        })
    }

    /// A new pod, often like an earlier one.
    pub fn pod(&mut self) -> Value {
        let name = format!("p{}", self.pods.len());
        let earlier = self.below(self.pods.len().max(1));
        let mut pod = match self.pods.get(earlier).filter(|_| self.numbers.random_bool(0.4)) {
            Some(pod) => pod.clone(),
            None => self.another(),
        };
        (pod["metadata"]["name"], pod["metadata"]["uid"]) = (name.as_str().into(), name.as_str().into());
        self.pods.push(pod.clone());
        pod
    }

    fn another(&mut self) -> Value {
        let mut labels = json!({"app": self.one_of(&APPS)});
        if self.chance(0.5) {
            labels["tier"] = (*self.one_of(&["1", "2"])).into();
        }
        let sidecar_or_step = |random: &mut Self| {
            let mut container = random.container();
            if random.chance(0.5) {
                container["restartPolicy"] = "Always".into();
            }
            container
        };
        let initializing = self.maybe(0.2, |random| random.some(2, sidecar_or_step));
        let mut spec = json!({
            "schedulerName": "default-scheduler",
            "containers": (0..=self.below(2)).map(|_| self.container()).collect::<Vec<_>>(),
            "initContainers": initializing.as_array().cloned().unwrap_or_default(),
            "affinity": {
                "nodeAffinity": self.maybe(0.3, Self::node_affinity),
                "podAffinity": self.maybe(0.25, Self::pod_affinity),
                "podAntiAffinity": self.maybe(0.25, Self::pod_affinity),
            },
        });
        if self.chance(0.1) {
            spec["nodeSelector"] = json!({"size": self.one_of(&["1", "2", "3"])});
        }
        if self.chance(0.4) {
            spec["tolerations"] = self.some(2, Self::toleration);
        }
        if self.chance(0.4) {
            spec["topologySpreadConstraints"] = self.some(2, Self::spread);
        }
        if self.chance(0.1) {
            spec["overhead"] = json!({"cpu": "100m"});
        }
        spec["priority"] = (10 * self.below(2)).into();
        json!({"metadata": {"namespace": self.one_of(&NAMESPACES), "labels": labels}, "spec": spec})
    }

    fn container(&mut self) -> Value {
        let mut requests = Map::new();
        if self.chance(0.7) {
            requests.insert("cpu".into(), format!("{}m", 250 * self.below(5)).into());
        }
        if self.chance(0.7) {
            requests.insert("memory".into(), format!("{}Mi", 256 * self.below(5)).into());
        }
        if self.chance(0.05) {
            requests.insert("example.com/gpu".into(), "1".into());
        }
        let port = |random: &mut Self| {
            let mut port = json!({"hostPort": random.below(3)});
            if random.chance(0.5) {
                port["hostIP"] = (*random.one_of(&["0.0.0.0", "10.0.0.1", "10.0.0.2"])).into();
            }
            if random.chance(0.3) {
                port["protocol"] = "UDP".into();
            }
            port
        };
        let ports = self.maybe(0.2, |random| random.some(2, port));
        json!({
            "image": self.one_of(&APPS), "resources": {"requests": requests},
            "ports": ports.as_array().cloned().unwrap_or_default(),
        })
    }

    fn toleration(&mut self) -> Value {
        let mut toleration = match self.below(4) {
            0 => json!({"operator": "Exists"}),
            1 => json!({"operator": "Exists", "key": self.one_of(&["a", "b"])}),
            _ => json!({"key": self.one_of(&["a", "b"]), "value": self.one_of(&["1", "2"])}),
        };
        if self.chance(0.5) {
            toleration["effect"] = (*self.one_of(&["NoSchedule", "NoExecute", "PreferNoSchedule"])).into();
        }
        toleration
    }

    fn node_term(&mut self) -> Value {
        let expression = |random: &mut Self| {
            let (key, values) =
                *random.one_of(&[("size", ["1", "2", "3"]), (KEYS[1], ["1", "2", "3"]), (KEYS[2], ["a", "b", "c"])]);
            match random.below(6) {
                0 => json!({"key": key, "operator": "Exists"}),
                1 => json!({"key": key, "operator": "DoesNotExist"}),
                2 => json!({"key": key, "operator": "NotIn", "values": [random.one_of(&values)]}),
                3 => json!({"key": "size", "operator": random.one_of(&["Gt", "Lt"]), "values": ["2"]}),
                _ => json!({"key": key, "operator": "In", "values": [random.one_of(&values), random.one_of(&values)]}),
            }
        };
        let mut term = json!({"matchExpressions": self.some(2, expression)});
        if self.chance(0.1) {
            let operator = *self.one_of(&["In", "NotIn"]);
            let name = format!("n{}", self.below(7));
            term["matchFields"] = json!([{"key": "metadata.name", "operator": operator, "values": [name]}]);
        }
        term
    }

    fn node_affinity(&mut self) -> Value {
        let required = self.maybe(0.5, |random| {
            let terms: Vec<Value> = (0..=random.below(2)).map(|_| random.node_term()).collect();
            json!({"nodeSelectorTerms": terms})
        });
        let preferred = |random: &mut Self| json!({"weight": random.below(100) + 1, "preference": random.node_term()});
        json!({
            "requiredDuringSchedulingIgnoredDuringExecution": required,
            "preferredDuringSchedulingIgnoredDuringExecution": self.some(2, preferred),
        })
    }

    /// For pods or namespaces.
    fn selector(&mut self) -> Value {
        match self.below(9) {
            0 => json!({}),
            1 => json!({"matchExpressions": [{"key": "tier", "operator": "Exists"}]}),
            2 => json!({"matchExpressions": [{"key": "tier", "operator": "DoesNotExist"}]}),
            3 => json!({"matchExpressions": [{"key": "app", "operator": "NotIn", "values": ["web"]}]}),
            4 => json!({"matchLabels": {"tier": self.one_of(&["1", "2"])}}),
            _ => json!({"matchLabels": {"app": self.one_of(&APPS)}}),
        }
    }

    fn pod_term(&mut self) -> Value {
        let mut term = json!({"topologyKey": self.one_of(&KEYS)});
        if self.chance(0.95) {
            term["labelSelector"] = self.selector();
        }
        if self.chance(0.2) {
            term["namespaces"] = json!([self.one_of(&NAMESPACES)]);
        }
        if self.chance(0.2) {
            let team = json!({"matchLabels": {"team": self.one_of(&["a", "b"])}});
            term["namespaceSelector"] = if self.chance(0.5) { json!({}) } else { team };
        }
        term
    }

    fn pod_affinity(&mut self) -> Value {
        let weighted =
            |random: &mut Self| json!({"weight": random.below(100) + 1, "podAffinityTerm": random.pod_term()});
        json!({
            "requiredDuringSchedulingIgnoredDuringExecution": self.some(2, Self::pod_term),
            "preferredDuringSchedulingIgnoredDuringExecution": self.some(2, weighted),
        })
    }

    fn spread(&mut self) -> Value {
        let mut constraint = json!({
            "topologyKey": self.one_of(&KEYS), "maxSkew": self.below(3) + 1,
            "whenUnsatisfiable": self.one_of(&["DoNotSchedule", "ScheduleAnyway"]),
        });
        if self.chance(0.95) {
            constraint["labelSelector"] = self.selector();
        }
        if self.chance(0.2) {
            constraint["matchLabelKeys"] = json!(["tier"]);
        }
        if constraint["whenUnsatisfiable"] == "DoNotSchedule" && self.chance(0.2) {
            constraint["minDomains"] = (self.below(4) + 1).into();
        }
        for policy in ["nodeAffinityPolicy", "nodeTaintsPolicy"] {
            if self.chance(0.3) {
                constraint[policy] = (*self.one_of(&["Honor", "Ignore"])).into();
            }
        }
        constraint
    }
}
