//! Reads the flags and variables of k3s as keys of its configuration file.

use std::collections::BTreeMap;

use clap::Command;

use crate::cluster_wide::server_command;
use crate::k3s::table::{self, K3S};

/// Values by key.
pub(super) type Keys = BTreeMap<String, Vec<String>>;

const SHORT_FLAGS: [(&str, &str); 7] = [
    ("c", "config"),
    ("d", "data-dir"),
    ("i", "node-ip"),
    ("l", "log"),
    ("o", "write-kubeconfig"),
    ("s", "server"),
    ("t", "token"),
];
/// Besides the arguments of components.
const LISTS: &str = "airgap-extra-registry cluster-cidr cluster-dns disable node-external-dns node-external-ip \
    node-internal-dns node-ip node-label node-taint service-cidr tls-san";
/// The keys whose variable is their name after `K3S_`.
const WITH_VARIABLE: &str = "agent-token agent-token-file cluster-init cluster-reset data-dir datastore-cafile \
    datastore-certfile datastore-endpoint datastore-keyfile debug lb-server-port node-name resolv-conf selinux \
    system-default-registry token token-file vpn-auth vpn-auth-file";
const OTHER_VARIABLES: [(&str, &str); 9] = [
    ("AWS_ACCESS_KEY_ID", "etcd-s3-access-key"),
    ("AWS_SECRET_ACCESS_KEY", "etcd-s3-secret-key"),
    ("AWS_SESSION_TOKEN", "etcd-s3-session-token"),
    ("K3S_CLUSTER_SECRET", "token"),
    ("K3S_CONFIG_FILE", "config"),
    ("K3S_KUBECONFIG_GROUP", "write-kubeconfig-group"),
    ("K3S_KUBECONFIG_MODE", "write-kubeconfig-mode"),
    ("K3S_KUBECONFIG_OUTPUT", "write-kubeconfig"),
    ("K3S_URL", "server"),
];

/// The values of such a key add up, from the files and the command line. Of any other key, the last one counts.
pub(super) fn is_list(key: &str) -> bool {
    key.ends_with("-arg") || LISTS.split(' ').any(|list| list == key)
}

pub(super) fn key_of_variable(name: &str) -> Option<&'static str> {
    let other = OTHER_VARIABLES.iter().find(|(variable, _)| *variable == name).map(|(_, key)| *key);
    other.or_else(|| {
        WITH_VARIABLE.split(' ').find(|key| name == format!("K3S_{}", key.to_uppercase().replace('-', "_")))
    })
}

/// Also returns the number of words that belong to no flag. They may be secret.
pub(super) fn keys_of_flags(words: &[String]) -> (Keys, usize) {
    let own = server_command();
    let (mut keys, mut strays) = (Keys::new(), 0);
    let mut words = words.iter().peekable();

    while let Some(word) = words.next() {
        let (flag, value) = word.split_once('=').map_or((&word[..], None), |(flag, value)| (flag, Some(value)));
        let name = flag.trim_start_matches('-');
        if name == flag || name.is_empty() || !name.chars().all(|sign| sign.is_ascii_alphanumeric() || sign == '-') {
            strays += 1;
            continue;
        }

        let key = SHORT_FLAGS.iter().find(|(short, _)| *short == name).map_or(name, |(_, long)| long);
        // The annotation of a Node has `--switch=false` as two words.
        let is_value = |next: &&String| match is_switch(&own, key) {
            Some(true) => crate::k3s::boolean(next).is_some(),
            Some(false) => true,
            None => !next.starts_with('-'),
        };
        let value = value.or_else(|| words.next_if(is_value).map(String::as_str));
        let Some(value) = value.or((is_switch(&own, key) != Some(false)).then_some("true")) else {
            strays += 1;
            continue;
        };
        let values = keys.entry(key.to_owned()).or_default();
        if !is_list(key) {
            values.clear();
        }
        values.push(value.to_owned());
    }
    (keys, strays)
}

/// `None` for an unknown flag.
fn is_switch(own: &Command, key: &str) -> Option<bool> {
    let flag = own.get_arguments().find(|flag| flag.get_long() == Some(key));
    flag.map(|flag| !flag.get_action().takes_values()).or_else(|| Some(table::find(K3S, key)?.is_switch))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_have_all_forms_of_go() {
        let line = "--disable traefik -disable=servicelb --selinux --debug false -t a --token=b --kubelet-arg --v=2 \
                    --unknown value --unknown-switch --disable-kube-proxy stray --node-name";
        let (keys, strays) = keys_of_flags(&Vec::from_iter(line.split(' ').map(str::to_owned)));

        let found = Vec::from_iter(keys.iter().map(|(key, values)| format!("{key}:{}", values.join("+")))).join(" ");
        let expected = "debug:false disable:traefik+servicelb disable-kube-proxy:true kubelet-arg:--v=2 selinux:true \
                        token:b unknown:value unknown-switch:true";
        assert_eq!((found.as_str(), strays), (expected, 2));
    }

    #[test]
    fn every_key_of_a_list_or_a_variable_exists() {
        let cli = <crate::Cli as clap::CommandFactory>::command();
        let others = OTHER_VARIABLES.iter().map(|(_, key)| *key).filter(|key| *key != "config");
        for key in LISTS.split(' ').chain(WITH_VARIABLE.split(' ')).chain(others) {
            assert_eq!(crate::config_keys::unknown(&cli, key), None);
        }
    }
}
