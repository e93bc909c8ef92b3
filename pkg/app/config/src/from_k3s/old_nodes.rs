//! Compares the settings that k3s has noted on its Nodes with those of the new cluster, for the plan of `coracle import`.

use std::collections::{BTreeMap, BTreeSet};

use apimachinery::meta::ObjectExt as _;
use apimachinery::tree::text;
use clap::{Arg, Command, CommandFactory as _};
use cluster_settings::SettingsReport;
use serde_json::Value;

use super::given::{self, Keys};
use super::{left_behind, moved};
use crate::cluster_wide::RULES;
use crate::effective::EffectiveSettings;
use crate::k3s::{FlagAssignment, K3sTranslation, table};
use crate::{Cli, config_keys};

const ARGUMENTS: &str = "k3s.io/node-args";
const VARIABLES: &str = "k3s.io/node-env";
/// The new cluster finds its own names and files, and always encrypts its Secrets.
const NOT_COMPARED: [&str; 5] = ["agent-token", "agent-token-file", "config", "node-name", "secrets-encryption"];

pub struct NewCluster<'a> {
    pub shared: &'a SettingsReport,
    /// Those of this machine, if it is one of the servers.
    pub local: Option<&'a EffectiveSettings>,
    pub nodes: &'a [Value],
}

/// Something that the new cluster lacks. No text has a secret.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LostSetting {
    pub problem: String,
    pub remedy: String,
}

/// Each loss with the names of the old nodes that it concerns. Without a `new` cluster, only what Coracle does not have.
/// `traefik` is the Service of k3s' own Traefik.
pub fn lost_settings(
    old_nodes: &[Value],
    traefik: Option<&Value>,
    new: Option<&NewCluster<'_>>,
) -> BTreeMap<LostSetting, BTreeSet<String>> {
    let mut cli = Cli::command();
    cli.build();
    let old_nodes = Vec::from_iter(old_nodes.iter().map(OldNode::of));

    let mut lost = BTreeMap::<_, BTreeSet<String>>::new();
    for node in &old_nodes {
        let mut losses = Vec::from_iter(node.keys.iter().flat_map(|(key, values)| node.losses(&cli, key, values, new)));
        let lacks_ingress = new.is_some_and(|new| new.shared.value_of("ingress-on-agents") != Some("true"));
        if lacks_ingress && node.has_answered_as_agent(&old_nodes, traefik) {
            losses.push(LostSetting {
                problem: "k3s' agents answer on ports 80 and 443, but in the new cluster only servers do".to_owned(),
                remedy: "run `coracle settings set ingress-on-agents=true`, or point clients at the servers".to_owned(),
            });
        }
        for loss in losses {
            lost.entry(loss).or_default().insert(node.object.name().to_owned());
        }
    }
    lost
}

struct OldNode<'a> {
    object: &'a Value,
    /// k3s has put the keys of its files among the flags.
    keys: Keys,
    is_server: bool,
}

impl<'a> OldNode<'a> {
    fn of(object: &'a Value) -> Self {
        let annotation = |name: &str| text(&object["metadata"]["annotations"][name]);
        let words: Vec<String> = apimachinery::json::from_str(annotation(ARGUMENTS)).unwrap_or_default();
        let variables: BTreeMap<String, String> =
            apimachinery::json::from_str(annotation(VARIABLES)).unwrap_or_default();

        let as_key = |(name, value): (String, String)| Some((given::key_of_variable(&name)?.to_owned(), vec![value]));
        let mut keys = Keys::from_iter(variables.into_iter().filter(|(_, value)| !value.is_empty()).filter_map(as_key));
        keys.extend(given::keys_of_flags(&words).0);

        let has_label = object["metadata"]["labels"][failover::suspicion::SERVER_LABEL].is_string();
        Self { object, keys, is_server: has_label || words.first().is_some_and(|role| role == "server") }
    }

    fn has_answered_as_agent(&self, all: &[Self], traefik: Option<&Value>) -> bool {
        let is_own = |ip: &Value| self.object.array_at("status/addresses").iter().any(|own| own["address"] == *ip);
        let published = traefik.map_or(&[][..], |service| service.array_at("status/loadBalancer/ingress"));
        let is_annotated =
            |node: &&Self| node.is_server && node.object["metadata"]["annotations"][ARGUMENTS].is_string();
        let mut servers = all.iter().filter(is_annotated).peekable();

        let has_defaults = servers.peek().is_some()
            && moved::answers_on_all_nodes(servers.filter_map(|server| server.keys.get("disable")).flatten());
        !self.is_server && (has_defaults || published.iter().any(|entry| is_own(&entry["ip"])))
    }

    fn losses(&self, cli: &Command, key: &str, values: &[String], new: Option<&NewCluster<'_>>) -> Vec<LostSetting> {
        let loss = |problem: String, remedy: &str| LostSetting { problem, remedy: remedy.to_owned() };
        if key.starts_with("datastore-") {
            return vec![loss("the new cluster does not use k3s' external datastore".to_owned(), "run three servers")];
        }
        if left_behind::of_old_cluster(key).is_some() || NOT_COMPARED.contains(&key) {
            return Vec::new();
        }

        let role = cli.find_subcommand(if self.is_server { "server" } else { "agent" });
        let own_flag = |name: &str| role?.get_arguments().find(|flag| flag.get_long() == Some(name));
        let Some(row) = table::foreign(key) else {
            if config_keys::unknown(cli, key).is_some() {
                return vec![loss(format!("Coracle has no setting {key}"), &format!("see {}", crate::k3s::PAGE))];
            }
            return Vec::from_iter(own_flag(key).zip(new).and_then(|(flag, new)| new.lack(flag, values)));
        };

        let mut translation = K3sTranslation { skips_files: true, ..K3sTranslation::default() };
        translation.add(row, values, !self.is_server);
        let refused = translation.problems.iter().map(|problem| match problem.split_once(". ") {
            Some((problem, remedy)) => loss(problem.to_owned(), remedy),
            None => loss(problem.clone(), "do without it"),
        });
        let meaningless =
            translation.notes.iter().map(|(setting, why)| loss(format!("{setting} is not taken over"), why));
        let lack = |one: &FlagAssignment| new?.lack(own_flag(one.flag)?, &one.values);
        refused.chain(meaningless).chain(translation.assignments.iter().filter_map(lack)).collect()
    }
}

impl NewCluster<'_> {
    fn lack(&self, flag: &Arg, values: &[String]) -> Option<LostSetting> {
        let key = flag.get_long().filter(|key| !left_behind::describes_machine(key))?;
        let items = values.iter().flat_map(|value| value.split(',')).map(|item| normalized(flag, item));
        let missing = Vec::from_iter(items.filter(|item| !item.is_empty() && !self.has(flag, key, item))).join(",");
        if missing.is_empty() {
            return None;
        }

        let is_secret = flag.is_hide_env_values_set() || RULES.has(key, |rules| rules.is_secret && !rules.is_file);
        let setting = if is_secret { key.to_owned() } else { format!("{key}={missing}") };
        let (problem, remedy) = match RULES.rules.get(key) {
            Some(rules) if rules.is_range => {
                ("which the new cluster lacks", "give it to a new cluster before its first start")
            }
            Some(_) => ("which the new cluster lacks", "add it with `coracle settings set`, or do without it"),
            None => ("which this machine lacks", "see that `coracle settings` shows it on the machine that takes over"),
        };
        Some(LostSetting { problem: format!("k3s runs with {setting}, {problem}"), remedy: remedy.to_owned() })
    }

    fn has(&self, flag: &Arg, key: &str, item: &str) -> bool {
        let shared = self.shared.value_of(key);
        let local = self.local.and_then(|local| local.values.get(key)).map_or(&[][..], |value| &value.texts);
        // No report shows these values.
        if flag.is_hide_env_values_set() || RULES.has(key, |rules| rules.is_secret || rules.is_file) {
            return shared.is_some() || !local.is_empty();
        }

        let default = match flag.get_default_values() {
            _ if key == "flannel-backend" => crate::node::BACKENDS[0].into(),
            [] => "".into(),
            [first, ..] => first.to_string_lossy(),
        };
        let is_of_machine = RULES.rules.get(key).is_none_or(|rules| rules.local_items.contains(&item));
        let mut known = local.iter().map(String::as_str).filter(|_| is_of_machine).chain([shared.unwrap_or(&default)]);
        known.any(|value| value.split(',').any(|one| normalized(flag, one) == item))
            || self.nodes.iter().any(|node| shows(node, key, item))
    }
}

fn normalized(flag: &Arg, item: &str) -> String {
    let as_switch = crate::k3s::boolean(item).filter(|_| !flag.get_action().takes_values());
    as_switch.map_or_else(|| item.trim().to_owned(), |is_on| is_on.to_string())
}

/// Whether a Node shows that its machine has the value.
fn shows(node: &Value, key: &str, item: &str) -> bool {
    let is_taint = |taint: &Value| {
        let [key, value, effect] = ["key", "value", "effect"].map(|field| text(&taint[field]));
        item == format!("{key}={value}:{effect}") || value.is_empty() && item == format!("{key}:{effect}")
    };
    match key {
        "node-label" => item.split_once('=').is_some_and(|(name, value)| node["metadata"]["labels"][name] == value),
        "node-taint" => node.array_at("spec/taints").iter().any(is_taint),
        "max-pods" => node.str_at("status/capacity/pods") == item,
        _ => false,
    }
}

#[cfg(test)]
mod tests {
    use cluster_settings::SettingRow;
    use serde_json::json;

    use super::*;

    fn node(name: &str, line: &str, variables: &Value) -> Value {
        let words = json!(Vec::from_iter(line.split(' ')));
        json!({"metadata": {"name": name, "annotations": {ARGUMENTS: words.to_string(), VARIABLES: variables.to_string()}}})
    }

    fn problems(old: &[Value], shared: &str) -> Vec<String> {
        let row =
            |(key, value): (&str, &str)| SettingRow { key: key.into(), value: value.into(), source: String::new() };
        let settings = shared.split(' ').filter_map(|pair| pair.split_once('=')).map(row).collect();
        let nodes = [json!({"metadata": {"labels": {"a": "b"}}})];
        let new = NewCluster { shared: &SettingsReport { settings, servers: Vec::new() }, local: None, nodes: &nodes };

        let shown =
            |(lost, nodes): (LostSetting, BTreeSet<String>)| format!("{}: {}", String::from_iter(nodes), lost.problem);
        lost_settings(old, None, Some(&new)).into_iter().map(shown).collect()
    }

    #[test]
    fn each_setting_that_the_new_cluster_lacks_is_named_without_secrets() {
        let line = "server --flannel-backend wireguard-native --disable traefik --tls-san a --tls-san b --token SECRET \
                    --node-ip 192.0.2.1 --node-label a=b --node-label c=d --vpn-auth joinKey=SECRET --selinux false \
                    --etcd-s3-session-token SECRET --cluster-cidr 10.42.0.0/16 --kubelet-arg config=/etc/k.yaml";
        let old = [node("s", line, &json!({"K3S_DATA_DIR": "/data", "K3S_RESOLV_CONF": "/r"}))];

        let expected = [
            "s: k3s runs with disable=ingress, which the new cluster lacks",
            "s: k3s runs with etcd-s3-session-token, which the new cluster lacks",
            "s: k3s runs with flannel-backend=wireguard-native, which the new cluster lacks",
            "s: k3s runs with node-label=c=d, which this machine lacks",
            "s: k3s runs with resolv-conf=/r, which this machine lacks",
            "s: k3s runs with tls-san=b, which the new cluster lacks",
            "s: kubelet-arg config is not taken over",
            "s: vpn-auth is not supported",
        ];
        assert_eq!(problems(&old, "tls-san=a"), expected);
        let all = "tls-san=b,a disable=ingress flannel-backend=wireguard-native etcd-s3-session-token=hidden";
        assert_eq!(problems(&old, all), [expected[3], expected[4], expected[6], expected[7]]);
    }

    #[test]
    fn agents_that_would_no_longer_answer_are_named() {
        for (server, shared, count) in [
            ("server", "", 1),
            ("server", "ingress-on-agents=true", 0),
            ("server --disable servicelb", "disable=servicelb", 0),
        ] {
            let found = problems(&[node("s", server, &json!({})), node("a", "agent", &json!({}))], shared);
            assert!(found.len() == count && found.iter().all(|line| line.starts_with("a: k3s' agents")), "{found:?}");
        }
    }
}
