//! Whether a pod may run on a node, stated as in Kubernetes' documentation. Nothing is prepared or counted in advance.

use serde_json::Value;

use super::{World, list, text};

/// The name of the broken rule.
pub type Broken = &'static str;

pub fn check(world: &World, pod: &Value, node: &Value) -> Result<(), Broken> {
    let rules: [(Broken, bool); 8] = [
        ("cordon", !is_cordoned(pod, node)),
        ("taints", untolerated(pod, node, &["NoSchedule", "NoExecute"]) == 0),
        ("node affinity", wants_node(pod, node)),
        ("ports", ports_are_free(world, pod, node)),
        ("resources", resources_suffice(world, pod, node)),
        ("topology spread", list(pod, "/spec/topologySpreadConstraints").iter().all(|c| spreads(world, pod, node, c))),
        ("pod affinity", attracted(world, pod, node)),
        ("pod anti-affinity", !repelled(world, pod, node)),
    ];
    rules.iter().find(|(_, holds)| !holds).map_or(Ok(()), |(rule, _)| Err(*rule))
}

/// Room must be left for nominated pods that are at least as important.
pub fn check_nominated(world: &World, pod: &Value, node: &Value) -> Result<(), Broken> {
    let priority = |pod: &Value| pod["spec"]["priority"].as_i64();
    let here = world.nominated.iter().filter(|other| other["spec"]["nodeName"] == node["metadata"]["name"]);
    let mut crowded = world.clone();
    crowded.pods.extend(here.filter(|other| priority(other) >= priority(pod)).cloned());
    check(&crowded, pod, node)
}

pub fn pods_on<'a>(world: &'a World, node: &'a Value) -> impl Iterator<Item = &'a Value> {
    world.pods.iter().filter(|pod| pod["spec"]["nodeName"] == node["metadata"]["name"])
}

fn tolerates(pod: &Value, key: &str, value: &str, effect: &str) -> bool {
    list(pod, "/spec/tolerations").iter().any(|toleration| {
        let its_key = text(toleration, "/key");
        let its_effect = text(toleration, "/effect");
        (its_key.is_empty() || its_key == key)
            && (its_effect.is_empty() || its_effect == effect)
            && (text(toleration, "/operator") == "Exists" || text(toleration, "/value") == value)
    })
}

/// Cordoned nodes accept only pods that tolerate the taint for it.
fn is_cordoned(pod: &Value, node: &Value) -> bool {
    node["spec"]["unschedulable"] == true && !tolerates(pod, "node.kubernetes.io/unschedulable", "", "NoSchedule")
}

/// The number of taints with one of these effects that the pod does not tolerate.
pub fn untolerated(pod: &Value, node: &Value, effects: &[&str]) -> usize {
    let taints = list(node, "/spec/taints").iter().filter(|taint| effects.contains(&text(taint, "/effect")));
    taints.filter(|t| !tolerates(pod, text(t, "/key"), text(t, "/value"), text(t, "/effect"))).count()
}

fn holds(expression: &Value, value: Option<&str>) -> bool {
    let listed = |value: &str| list(expression, "/values").iter().any(|one| one == value);
    let number = |text: &str| text.parse::<i64>().ok();
    let compared = || value.and_then(number).zip(number(text(expression, "/values/0")));
    match text(expression, "/operator") {
        "In" => value.is_some_and(listed),
        "NotIn" => !value.is_some_and(listed),
        "Exists" => value.is_some(),
        "DoesNotExist" => value.is_none(),
        "Gt" => compared().is_some_and(|(own, limit)| own > limit),
        "Lt" => compared().is_some_and(|(own, limit)| own < limit),
        other => panic!("unknown operator {other}"),
    }
}

pub fn label<'a>(object: &'a Value, key: &str) -> Option<&'a str> {
    object["metadata"]["labels"][key].as_str()
}

/// Without conditions, a term matches no node.
pub fn node_term_matches(term: &Value, node: &Value) -> bool {
    let labels = list(term, "/matchExpressions");
    let fields = list(term, "/matchFields");
    let name = node["metadata"]["name"].as_str();
    !(labels.is_empty() && fields.is_empty())
        && labels.iter().all(|expression| holds(expression, label(node, text(expression, "/key"))))
        && fields.iter().all(|expression| holds(expression, name))
}

fn wants_node(pod: &Value, node: &Value) -> bool {
    let mut selector = pod["spec"]["nodeSelector"].as_object().into_iter().flatten();
    let required = &pod["spec"]["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"];
    selector.all(|(key, value)| label(node, key) == value.as_str())
        && (required.is_null() || list(required, "/nodeSelectorTerms").iter().any(|t| node_term_matches(t, node)))
}

/// Containers that run as long as the pod does.
fn running(pod: &Value) -> impl Iterator<Item = &Value> {
    let sidecars = list(pod, "/spec/initContainers").iter().filter(|c| c["restartPolicy"] == "Always");
    list(pod, "/spec/containers").iter().chain(sidecars)
}

fn ports_are_free(world: &World, pod: &Value, node: &Value) -> bool {
    let ports = |pod| running(pod).flat_map(|c| list(c, "/ports")).filter(|p| p["hostPort"] != 0);
    let is_any = |port: &Value| ["", "0.0.0.0"].contains(&text(port, "/hostIP"));
    let collide = |a: &Value, b: &Value| {
        a["hostPort"] == b["hostPort"]
            && a["protocol"] == b["protocol"]
            && (is_any(a) || is_any(b) || a["hostIP"] == b["hostIP"])
    };
    pods_on(world, node).flat_map(ports).all(|taken| ports(pod).all(|wanted| !collide(taken, wanted)))
}

/// An amount in thousandths of a core, MiB, or pieces. `if_missing` stands for a request that a container does not make.
fn amount(list: &Value, name: &str, if_missing: i64) -> i64 {
    let Some(text) = list[name].as_str() else { return if_missing };
    text.trim_end_matches("Mi").trim_end_matches('m').parse().expect("a number")
}

/// What a pod requests: the more of what its containers need together and what any step of the initialization needs.
/// Sidecars that have started by then count for both.
pub fn requested(pod: &Value, name: &str, if_missing: i64) -> i64 {
    let of = |container: &Value| amount(&container["resources"]["requests"], name, if_missing);
    let mut sidecars = 0;
    let mut most = 0;
    for container in list(pod, "/spec/initContainers") {
        most = most.max(sidecars + of(container));
        if container["restartPolicy"] == "Always" {
            sidecars += of(container);
        }
    }
    let together = sidecars + list(pod, "/spec/containers").iter().map(of).sum::<i64>();
    together.max(most) + amount(&pod["spec"]["overhead"], name, 0)
}

pub fn allocatable(node: &Value, name: &str) -> i64 {
    amount(&node["status"]["allocatable"], name, 0)
}

fn resources_suffice(world: &World, pod: &Value, node: &Value) -> bool {
    let fits = |name: &&str| {
        let own = requested(pod, name, 0);
        let others = pods_on(world, node).map(|other| requested(other, name, 0));
        own == 0 || own + others.sum::<i64>() <= allocatable(node, name)
    };
    ["cpu", "memory", "example.com/gpu"].iter().all(fits)
        && (pods_on(world, node).count() as i64) < allocatable(node, "pods")
}

/// A missing selector selects nothing, an empty one everything.
fn selects(selector: &Value, object: &Value) -> bool {
    let mut labels = selector["matchLabels"].as_object().into_iter().flatten();
    let mut expressions = list(selector, "/matchExpressions").iter();
    !selector.is_null()
        && labels.all(|(key, value)| label(object, key) == value.as_str())
        && expressions.all(|expression| holds(expression, label(object, text(expression, "/key"))))
}

/// Whether a topology spread constraint of `pod` counts another pod, or the pod itself.
pub fn is_counted(constraint: &Value, pod: &Value, other: &Value) -> bool {
    let mut keys = list(constraint, "/matchLabelKeys").iter().filter_map(Value::as_str);
    other["metadata"]["namespace"] == pod["metadata"]["namespace"]
        && other["metadata"]["deletionTimestamp"].is_null()
        && selects(&constraint["labelSelector"], other)
        && keys.all(|key| label(pod, key).is_none_or(|value| label(other, key) == Some(value)))
}

/// Whether a node belongs to the domains of a constraint. It needs the labels of all constraints of this kind.
pub fn takes_part(constraint: &Value, pod: &Value, node: &Value) -> bool {
    let all = list(pod, "/spec/topologySpreadConstraints").iter();
    let mut alike = all.filter(|other| other["whenUnsatisfiable"] == constraint["whenUnsatisfiable"]);
    alike.all(|other| label(node, text(other, "/topologyKey")).is_some())
        && (constraint["nodeAffinityPolicy"] == "Ignore" || wants_node(pod, node))
        && (constraint["nodeTaintsPolicy"] != "Honor" || untolerated(pod, node, &["NoSchedule", "NoExecute"]) == 0)
}

/// The number of counted pods in the domain with this value.
pub fn in_domain(world: &World, pod: &Value, constraint: &Value, value: &str) -> i64 {
    let key = text(constraint, "/topologyKey");
    let nodes = world.nodes.iter().filter(|node| label(node, key) == Some(value) && takes_part(constraint, pod, node));
    nodes.flat_map(|node| pods_on(world, node)).filter(|other| is_counted(constraint, pod, other)).count() as i64
}

fn spreads(world: &World, pod: &Value, node: &Value, constraint: &Value) -> bool {
    if constraint["whenUnsatisfiable"] != "DoNotSchedule" {
        return true;
    }
    let key = text(constraint, "/topologyKey");
    let Some(here) = label(node, key) else { return false };
    let nodes = world.nodes.iter().filter(|node| takes_part(constraint, pod, node));
    let mut domains: Vec<&str> = nodes.filter_map(|node| label(node, key)).collect();
    domains.sort_unstable();
    domains.dedup();
    let least = match (domains.len() as i64) < constraint["minDomains"].as_i64().unwrap_or(1) {
        true => 0,
        false => domains.iter().map(|value| in_domain(world, pod, constraint, value)).min().unwrap_or(0),
    };
    let own = i64::from(is_counted(constraint, pod, pod));
    in_domain(world, pod, constraint, here) + own - least <= constraint["maxSkew"].as_i64().expect("a number")
}

pub fn required<'a>(pod: &'a Value, kind: &str) -> &'a [Value] {
    list(&pod["spec"]["affinity"][kind], "/requiredDuringSchedulingIgnoredDuringExecution")
}

/// Whether a term of `owner` is about `other`.
pub fn term_matches(world: &World, owner: &Value, term: &Value, other: &Value) -> bool {
    let names = list(term, "/namespaces");
    let selector = &term["namespaceSelector"];
    let namespace = &other["metadata"]["namespace"];
    let selected = || world.namespaces.iter().any(|n| n["metadata"]["name"] == *namespace && selects(selector, n));
    let is_own = names.is_empty() && selector.is_null() && *namespace == owner["metadata"]["namespace"];
    (is_own || names.contains(namespace) || selected()) && selects(&term["labelSelector"], other)
}

/// Whether two nodes are in the same domain of a term.
pub fn are_together(world: &World, term: &Value, node: &Value, other: &Value) -> bool {
    let key = text(term, "/topologyKey");
    let name = &other["spec"]["nodeName"];
    let other = world.nodes.iter().find(|node| node["metadata"]["name"] == *name);
    label(node, key).is_some_and(|value| other.and_then(|other| label(other, key)) == Some(value))
}

/// Every term needs a pod in the node's domain that all terms match. The first pod of a group needs none.
fn attracted(world: &World, pod: &Value, node: &Value) -> bool {
    let terms = required(pod, "podAffinity");
    let suits = |other: &&Value| terms.iter().all(|term| term_matches(world, pod, term, other));
    let has_keys = terms.iter().all(|term| label(node, text(term, "/topologyKey")).is_some());
    let is_near = |term: &Value| world.pods.iter().filter(suits).any(|other| are_together(world, term, node, other));
    let is_anywhere = |term: &Value| {
        let mut all = world.nodes.iter();
        all.any(|node| world.pods.iter().filter(suits).any(|other| are_together(world, term, node, other)))
    };
    has_keys && (terms.iter().all(is_near) || suits(&pod) && !terms.iter().any(is_anywhere))
}

/// Whether the pod must not be near another one, or another one must not be near it.
fn repelled(world: &World, pod: &Value, node: &Value) -> bool {
    world.pods.iter().any(|other| {
        let keeps_away = |owner: &Value, other_one: &Value| {
            required(owner, "podAntiAffinity")
                .iter()
                .any(|term| term_matches(world, owner, term, other_one) && are_together(world, term, node, other))
        };
        keeps_away(pod, other) || keeps_away(other, pod)
    })
}
