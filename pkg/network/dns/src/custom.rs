//! The user's stub domains, hosts and rewrites, from the ConfigMap `kube-system/coredns-custom` as k3s and AKS have it:
//! keys that end in `.server` hold server blocks of CoreDNS, and those in `.override` hold lines for all names.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};

use hickory_proto::rr::Name;
use regex::{Regex, RegexBuilder};

use crate::corefile::{self, CorefileDirective};
use crate::forward::Forwarder;

pub const NAMESPACE: &str = "kube-system";
pub const NAME: &str = "coredns-custom";
/// These change no answer.
const HARMLESS: [&str; 9] =
    ["errors", "log", "cache", "loop", "reload", "loadbalance", "prometheus", "health", "ready"];
const FORWARD_TUNING: [&str; 6] = ["max_concurrent", "policy", "health_check", "expire", "max_fails", "prefer_udp"];
const HOSTS_TUNING: [&str; 3] = ["ttl", "reload", "no_reverse"];
/// Every query passes all rewrites.
const REWRITES_MAX: usize = 200;
const PATTERN_BYTES_MAX: usize = 1 << 18;

#[derive(Default)]
pub struct CustomRules {
    /// The resolvers of a zone; `None` if it has no other names than its hosts.
    zones: HashMap<Name, Option<Forwarder>>,
    hosts: HashMap<Name, Vec<IpAddr>>,
    rewrites: Vec<Rewrite>,
}

struct Rewrite {
    zone: Name,
    /// Matches the absolute name in lower case. The whole name becomes `to`, with the pattern's groups.
    pattern: Regex,
    to: String,
}

impl CustomRules {
    /// Reads the keys of the ConfigMap. Also returns the reason for each key that it leaves out.
    pub fn read(data: &BTreeMap<String, String>) -> (Self, Vec<String>) {
        let mut all = Self::default();
        let mut problems = Vec::new();
        for (key, text) in data {
            let room = |one: Self| match all.rewrites.len() + one.rewrites.len() > REWRITES_MAX {
                true => Err(format!("there are more than {REWRITES_MAX} rewrites")),
                false => Ok(one),
            };
            match Self::of_key(key, text).and_then(room) {
                Ok(one) => {
                    all.zones.extend(one.zones);
                    all.hosts.extend(one.hosts);
                    all.rewrites.extend(one.rewrites);
                }
                Err(why) => problems.push(format!("the key {key} is ignored: {why}")),
            }
        }
        (all, problems)
    }

    pub(crate) fn of_key(key: &str, text: &str) -> Result<Self, String> {
        let mut one = Self::default();
        let directives = corefile::parse(text).ok_or("its braces do not match")?;
        match key.rsplit_once('.') {
            Some((_, "override")) => one.add_all(&Name::root(), &directives)?,
            Some((_, "server")) => {
                for server in &directives {
                    for word in server.words.iter().flat_map(|word| word.split(',')).filter(|word| !word.is_empty()) {
                        let zone = word.trim_start_matches("dns://");
                        one.add_all(&name(zone.strip_suffix(":53").unwrap_or(zone))?, &server.block)?;
                    }
                }
            }
            _ => return Err("its name must end in .server or .override".to_owned()),
        }
        Ok(one)
    }

    fn add_all(&mut self, zone: &Name, directives: &[CorefileDirective<'_>]) -> Result<(), String> {
        for CorefileDirective { words, block } in directives {
            match words[..] {
                ["forward", from, ref resolvers @ ..] if !resolvers.is_empty() => {
                    only(block, &FORWARD_TUNING)?;
                    let zone = Some(name(from)?).filter(|from| zone.zone_of(from)).unwrap_or_else(|| zone.clone());
                    if resolvers != ["/etc/resolv.conf"] {
                        let resolvers: Vec<_> =
                            resolvers.iter().map(|text| resolver(text)).collect::<Result<_, _>>()?;
                        self.zones.insert(zone, Some(Forwarder::to(&resolvers)));
                    }
                }
                // k3s has the names of nodes in that file; they are served anyway.
                ["hosts"] | ["hosts", "/etc/coredns/NodeHosts"] => self.add_hosts(zone, block)?,
                ["rewrite", ref rule @ ..] if self.rewrites.len() <= REWRITES_MAX => {
                    self.add_rewrite(zone, rule, block)?
                }
                [first, ..] if HARMLESS.contains(&first) => {}
                _ => return Err(unsupported(words)),
            }
        }
        Ok(())
    }

    fn add_hosts(&mut self, zone: &Name, block: &[CorefileDirective<'_>]) -> Result<(), String> {
        let mut is_closed = !zone.is_root();
        for CorefileDirective { words, .. } in block {
            match words.split_first() {
                Some((&"fallthrough", [])) => is_closed = false,
                Some((first, _)) if HOSTS_TUNING.contains(first) => {}
                other => {
                    let found = other.and_then(|(address, names)| Some((address.parse::<IpAddr>().ok()?, names)));
                    let (address, names) = found.ok_or_else(|| unsupported(words))?;
                    for text in names {
                        let known = self.hosts.entry(name(text)?).or_default();
                        known.extend(Some(address).filter(|address| !known.contains(address)));
                    }
                }
            }
        }
        if is_closed {
            self.zones.entry(zone.clone()).or_insert(None);
        }
        Ok(())
    }

    /// Answers always carry the name that was asked for, so rules for answers are not needed.
    fn add_rewrite(&mut self, zone: &Name, line: &[&str], block: &[CorefileDirective<'_>]) -> Result<(), String> {
        let all: Vec<&str> = line.iter().chain(block.iter().flat_map(|inner| &inner.words)).copied().collect();
        let rule = all.strip_prefix(&["stop"]).unwrap_or(&all);
        let rule = rule.split(|word| *word == "answer").next().unwrap_or_default();
        let absolute = |text: &str| format!("{}.", text.trim_end_matches('.').to_lowercase());
        let escaped = |text: &str| regex::escape(&text.to_lowercase());
        let (pattern, to) = match *rule {
            ["name", from, to] | ["name", "exact", from, to] => {
                (format!("^{}$", escaped(&absolute(from))), to.to_owned())
            }
            ["name", "suffix", from, to] => (format!("^(.*){}$", escaped(&absolute(from))), format!("{{1}}{to}")),
            ["name", "prefix", from, to] => (format!("^{}(.*)$", escaped(from)), format!("{to}{{1}}")),
            ["name", "substring", from, to] => (format!("^(.*?){}(.*)$", escaped(from)), format!("{{1}}{to}{{2}}")),
            ["name", "regex", from, to] => (from.to_owned(), to.to_owned()),
            _ => return Err(unsupported(&[&["rewrite"], &all[..]].concat())),
        };
        let built = RegexBuilder::new(&pattern).size_limit(PATTERN_BYTES_MAX).build();
        let pattern = built.map_err(|_| format!("{pattern:?} is not a regular expression of a usable size"))?;
        self.rewrites.push(Rewrite { zone: zone.clone(), pattern, to: to.replace('$', "$$").replace('{', "${") });
        Ok(())
    }

    /// The name to look up instead of this one.
    pub fn rewritten(&self, asked: &Name) -> Option<Name> {
        let text = (!self.rewrites.is_empty()).then(|| asked.to_lowercase().to_ascii())?;
        let mut rules = self.rewrites.iter().filter(|rule| rule.zone.zone_of(asked));
        let (groups, rule) = rules.find_map(|rule| Some((rule.pattern.captures(&text)?, rule)))?;
        let mut target = String::new();
        groups.expand(&rule.to, &mut target);
        name(&target).ok()
    }

    pub fn host(&self, name: &Name) -> Option<&[IpAddr]> {
        self.hosts.get(name).map(Vec::as_slice)
    }

    /// The resolvers of the closest zone that has the name; `Some(None)` if that zone has none.
    pub fn resolvers(&self, name: &Name) -> Option<Option<&Forwarder>> {
        let mut zone = (!self.zones.is_empty()).then(|| name.clone())?;
        while !self.zones.contains_key(&zone) && !zone.is_root() {
            zone = zone.base_name();
        }
        self.zones.get(&zone).map(Option::as_ref)
    }
}

fn name(text: &str) -> Result<Name, String> {
    let is_plain = text.chars().all(|one| one.is_ascii_alphanumeric() || "-_.".contains(one));
    let mut name =
        Name::from_ascii(text).ok().filter(|_| is_plain).ok_or_else(|| format!("{text:?} is not a DNS name"))?;
    name.set_fqdn(true);
    Ok(name.to_lowercase())
}

fn resolver(text: &str) -> Result<SocketAddr, String> {
    let address = text.trim_start_matches("dns://");
    let parsed = address.parse().or_else(|_| address.parse().map(|ip| SocketAddr::new(ip, 53)));
    parsed.map_err(|_| format!("the resolver {text} is not an IP address with an optional port"))
}

fn only(block: &[CorefileDirective<'_>], known: &[&str]) -> Result<(), String> {
    let other = block.iter().find(|inner| inner.words.first().is_none_or(|first| !known.contains(first)));
    other.map_or(Ok(()), |other| Err(unsupported(&other.words)))
}

fn unsupported(words: &[&str]) -> String {
    let line: String = words.join(" ").chars().take(100).collect();
    format!("{line:?} is not supported; Coracle's DNS knows forward, hosts and rewrite name")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(key: &str, text: &str) -> (CustomRules, Vec<String>) {
        CustomRules::read(&BTreeMap::from([(key.to_owned(), text.to_owned())]))
    }

    #[test]
    fn rewrites_have_the_meanings_of_coredns() {
        for (rule, asked, expected) in [
            ("name git.example gitea.git.svc.cluster.local", "Git.Example", Some("gitea.git.svc.cluster.local.")),
            ("name exact git.example x", "my.git.example", None),
            (
                "name suffix .corp.example .svc.cluster.local answer auto",
                "a.b.corp.example",
                Some("a.b.svc.cluster.local."),
            ),
            ("name substring old new", "my-old.example", Some("my-new.example.")),
            (
                "stop {\r\n name regex (.*)\\.lan {1}.svc\r\n answer name (.*)\\.svc {1}.lan\r\n}",
                "a.lan",
                Some("a.svc."),
            ),
        ] {
            let (custom, problems) = read("a.override", &format!("rewrite {rule} # a comment"));
            let found = custom.rewritten(&name(asked).expect("a name")).map(|name| name.to_ascii());
            assert_eq!((found.as_deref(), problems), (expected, Vec::new()), "{rule}");
        }
    }

    #[test]
    fn a_key_with_something_unknown_is_left_out_as_a_whole() {
        for (key, text, cause) in [
            ("a.server", "a.example {\n hosts {\n 192.0.2.1 a.example\n }\n template IN A {\n }\n}", "template IN A"),
            ("a.server", "a.example {\n forward . tls://192.0.2.1\n}", "not an IP address"),
            ("a.server", "a.example:5353 {\n}", "not a DNS name"),
            ("a.server", "a.example {", "braces"),
            ("a.override", "}", "braces"),
            ("a.override", "rewrite continue name a b", "rewrite continue"),
            ("Corefile", "", ".server or .override"),
        ] {
            let (custom, problems) = read(key, text);
            assert!(problems.len() == 1 && problems[0].contains(cause), "{text}: {problems:?}");
            assert!(custom.hosts.is_empty() && custom.zones.is_empty());
        }
    }
}
