//! ConfigMaps and Secrets as files, in separate and in projected volumes.

use serde_json::{Value, json};

use crate::Cluster;
use crate::case::{Case, Change, PRIVATE, READABLE};
use crate::kinds::{CONFIG_MAP, Kind, SECRET};

/// The source of the files.
#[derive(Clone, Copy)]
struct Source {
    kind: Kind,
    is_projected: bool,
}

const MAP: Source = Source { kind: CONFIG_MAP, is_projected: false };
const PROJECTED_MAP: Source = Source { kind: CONFIG_MAP, is_projected: true };
const SECRETS: Source = Source { kind: SECRET, is_projected: false };
const PROJECTED_SECRET: Source = Source { kind: SECRET, is_projected: true };

cases! { object_volumes(cluster):
    config_map: plain(MAP);
    config_map_for_a_user: plain(MAP).user(1000);
    config_map_with_a_mode: with_a_mode(MAP);
    config_map_mapped: mapped(MAP);
    config_map_mapped_for_a_user: mapped(MAP).user(1000);
    config_map_mapped_with_a_mode: mapped_with_a_mode(MAP);
    config_map_mounted_twice: mounted_twice(MAP);
    config_map_updated: updated(MAP);
    config_map_optional: optional(MAP);
    config_map_with_bytes: with_bytes();

    projected_config_map: plain(PROJECTED_MAP);
    projected_config_map_for_a_user: plain(PROJECTED_MAP).user(1000);
    projected_config_map_with_a_mode: with_a_mode(PROJECTED_MAP);
    projected_config_map_mapped: mapped(PROJECTED_MAP);
    projected_config_map_mapped_for_a_user: mapped(PROJECTED_MAP).user(1000);
    projected_config_map_mapped_with_a_mode: mapped_with_a_mode(PROJECTED_MAP);
    projected_config_map_mounted_twice: mounted_twice(PROJECTED_MAP);
    projected_config_map_updated: updated(PROJECTED_MAP);
    projected_config_map_optional: optional(PROJECTED_MAP);

    secret: plain(SECRETS);
    secret_for_a_group: for_a_group(SECRETS);
    secret_with_a_mode: with_a_mode(SECRETS);
    secret_mapped: mapped(SECRETS);
    secret_mapped_with_a_mode: mapped_with_a_mode(SECRETS);
    secret_mounted_twice: mounted_twice(SECRETS);
    secret_optional: optional(SECRETS);
    secret_with_a_namesake: with_a_namesake(cluster).await?;

    projected_secret: plain(PROJECTED_SECRET);
    projected_secret_for_a_group: for_a_group(PROJECTED_SECRET);
    projected_secret_with_a_mode: with_a_mode(PROJECTED_SECRET);
    projected_secret_mapped: mapped(PROJECTED_SECRET);
    projected_secret_mapped_with_a_mode: mapped_with_a_mode(PROJECTED_SECRET);
    projected_secret_mounted_twice: mounted_twice(PROJECTED_SECRET);
    projected_secret_optional: optional(PROJECTED_SECRET);
}

impl Source {
    fn object(self, name: &str, data: Value) -> Value {
        let field = if self.kind == SECRET { "stringData" } else { "data" };
        json!({"metadata": {"name": name}, field: data})
    }

    /// Returns a volume of one object; `more` contains further fields of the source.
    fn volume(self, name: &str, mut more: Value) -> Value {
        let field = if self.kind == SECRET { "secret" } else { "configMap" };
        let reference = if self.kind == SECRET && !self.is_projected { "secretName" } else { "name" };
        more[reference] = json!(name);
        if self.is_projected { json!({"projected": {"sources": [{field: more}]}}) } else { json!({field: more}) }
    }

    /// Does the same with a mode for all files.
    fn volume_with_mode(self, name: &str, mode: u32) -> Value {
        let mut volume = self.volume(name, json!({}));
        for source in volume.as_object_mut().into_iter().flat_map(|fields| fields.values_mut()) {
            source["defaultMode"] = json!(mode);
        }
        volume
    }

    /// A planned pod and an object for it.
    fn case(self) -> Case {
        Case::new("one").with(self.kind, self.object("object", json!({"data-1": "value-1", "data-2": "value-2"})))
    }
}

fn plain(of: Source) -> Case {
    of.case().mounts("/volume", of.volume("object", json!({}))).reads("/volume/data-1", READABLE, "value-1")
}

fn with_a_mode(of: Source) -> Case {
    of.case().mounts("/volume", of.volume_with_mode("object", 0o400)).reads("/volume/data-1", PRIVATE, "value-1")
}

/// A non-root user has access through the pod's group.
fn for_a_group(of: Source) -> Case {
    let security = json!({"runAsUser": 1000, "fsGroup": 1001});
    let case = of.case().set("spec", "securityContext", security);
    case.mounts("/volume", of.volume_with_mode("object", 0o440)).reads("/volume/data-1", "-r--r----- 0:1001", "value-1")
}

fn mapped(of: Source) -> Case {
    let items = json!([{"key": "data-2", "path": "path/to/data-2"}]);
    let case = of.case().mounts("/volume", of.volume("object", json!({"items": items})));
    case.reads("/volume/path/to/data-2", READABLE, "value-2").misses("/volume/data-1")
}

fn mapped_with_a_mode(of: Source) -> Case {
    let items = json!([{"key": "data-2", "path": "path/to/data-2", "mode": 0o400}]);
    let case = of.case().mounts("/volume", of.volume("object", json!({"items": items})));
    case.reads("/volume/path/to/data-2", PRIVATE, "value-2")
}

fn mounted_twice(of: Source) -> Case {
    let volume = || of.volume("object", json!({}));
    let case = of.case().mounts("/volume-1", volume()).mounts("/volume-2", volume());
    case.reads("/volume-1/data-1", READABLE, "value-1").reads("/volume-2/data-1", READABLE, "value-1")
}

fn updated(of: Source) -> Case {
    let change = Change::Merge(of.kind, "object", json!({"data": {"data-1": "value-3"}}));
    plain(of).then_reads(READABLE, "value-3").changes(change)
}

/// Three containers, whose objects are deleted, updated and created while they run.
fn optional(of: Source) -> Case {
    let volume = |name| of.volume(name, json!({"optional": true}));
    let data = json!({"data-1": "value-1"});
    let update = of.object("updated", json!({"data-3": "value-3"}));
    Case::new("one")
        .with(of.kind, of.object("deleted", data.clone()))
        .with(of.kind, of.object("updated", data.clone()))
        .mounts("/volume", volume("deleted"))
        .reads("/volume/data-1", READABLE, "value-1")
        .then_misses()
        .beside()
        .mounts("/volume", volume("updated"))
        .misses("/volume/data-3")
        .then_reads(READABLE, "value-3")
        .beside()
        .mounts("/volume", volume("created"))
        .misses("/volume/data-1")
        .then_reads(READABLE, "value-1")
        .changes(Change::Delete(of.kind, "deleted"))
        .changes(Change::Merge(of.kind, "updated", update))
        .changes(Change::Create(of.kind, of.object("created", data)))
}

fn with_bytes() -> Case {
    // de ca fe ba d0 fe ff: not text in any encoding.
    let map = json!({
        "metadata": {"name": "object"}, "data": {"data-1": "value-1"}, "binaryData": {"dump.bin": "3sr+utD+/w=="},
    });
    let case = Case::new("one").with(CONFIG_MAP, map).mounts("/volume", MAP.volume("object", json!({})));
    let dump = r#"hexdump -v -e '7/1 "%02x "' /volume/dump.bin"#;
    case.reads("/volume/data-1", READABLE, "value-1").asks(dump, "de ca fe ba d0 fe ff")
}

/// Another namespace has a Secret of the same name.
async fn with_a_namesake(cluster: &Cluster) -> anyhow::Result<Case> {
    let other = format!("{}-other", cluster.unique);
    cluster.namespace(&other).await?;
    let namesake = SECRETS.object("object", json!({"data-1": "value-of-another"}));
    cluster.within(SECRET, &other).create(&namesake).await?;
    Ok(plain(SECRETS))
}
