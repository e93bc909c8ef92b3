//! Modes, owners and sizes of volumes match upstream's kubelet.

use serde_json::{Value, json};

use crate::case::Case;
use crate::kinds::CONFIG_MAP;
use crate::tests::downward_volumes::allocatable;

cases! { made_volumes(cluster):
    without_a_group: case("0", ["1777", "777", "777", "755", "644"]);
    with_a_group: case("123", ["3777", "2777", "2777", "2755", "644"])
        .set("spec", "securityContext", json!({"fsGroup": 123}));
    memory_of_a_size: memory(json!("10Mi"), 10 << 20);
    memory_of_the_node: {
        let (node, size) = allocatable(cluster, "memory").await?;
        memory(json!(null), size.parse()?).set("spec", "nodeName", node)
    };
}

/// An in-memory volume and its size in bytes.
fn memory(limit: Value, size: u64) -> Case {
    let volume = json!({"emptyDir": {"medium": "Memory", "sizeLimit": limit}});
    let size_of = "df -k /volume | awk 'END {print $2}'";
    // The kernel rounds to whole pages.
    let kibibytes = size.div_ceil(4096) * 4;
    Case::new("one").mounts("/volume", volume).asks(size_of, kibibytes.to_string())
}

/// Directories in memory, on disk and of a ConfigMap, then the directory with the ConfigMap's files, and a file.
fn case(group: &str, modes: [&str; 5]) -> Case {
    let expected: Vec<String> = modes.iter().map(|mode| format!("{mode} 0:{group}")).collect();
    Case::new("one")
        .with(CONFIG_MAP, json!({"metadata": {"name": "object"}, "data": {"key": "value"}}))
        .mounts("/memory", json!({"emptyDir": {"medium": "Memory"}}))
        .mounts("/disk", json!({"emptyDir": {}}))
        .mounts("/map", json!({"configMap": {"name": "object"}}))
        .asks("stat -L -c '%a %u:%g' /memory /disk /map /map/..data /map/key", expected.join("\n"))
}
