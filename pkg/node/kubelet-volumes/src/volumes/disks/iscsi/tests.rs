use serde_json::{Value, json};

use super::super::super::tools::recorded::{Recorded, put};
use super::*;

const TARGET: &str = "iqn.2001-04.com.example:a";

fn disk(more: Value) -> Result<IscsiDisk, String> {
    let mut source = json!({"targetPortal": "192.0.2.1", "iqn": TARGET, "lun": 1});
    source.as_object_mut().expect("a map").extend(more.as_object().expect("a map").clone());
    let source: IscsiSource = serde_json::from_value(source).expect("a source");
    source.disk("data").map_err(|error| error.to_string())
}

/// Creates the kernel's files for a successful login.
fn appear(root: &Path, number: u32, address: &str, disk: &str) {
    let session = format!("sys/class/iscsi_host/host{number}/device/session{number}");
    put(root, &format!("{session}/iscsi_session/session{number}/targetname"), &format!("{TARGET}\n"));
    let connection = format!("{session}/connection{number}:0/iscsi_connection/connection{number}:0");
    put(root, &format!("{connection}/persistent_address"), &format!("{address}\n"));
    put(root, &format!("{connection}/persistent_port"), "3260\n");
    put(root, &format!("sys/class/scsi_host/host{number}/scan"), "");
    put(root, &format!("{session}/target{number}:0:0/{number}:0:0:1/block/{disk}/size"), "");
    put(root, &format!("dev/{disk}"), "");
}

#[test]
fn volumes_name_their_disk() {
    let place = |more| disk(more).map(|disk| disk.place().display().to_string());
    let plain = format!("iface-default/192.0.2.1:3260-{TARGET}-lun-1");
    assert_eq!(place(json!({})), Ok(plain.clone()));
    assert_eq!(place(json!({"targetPortal": "192.0.2.1:3260"})), Ok(plain));
    let own = format!("iface-[2001:db8::1]:3260:data/[2001:db8::1]:3260-{TARGET}-lun-1");
    assert_eq!(place(json!({"targetPortal": "[2001:db8::1]", "initiatorName": "iqn.x"})), Ok(own));
    assert_eq!(place(json!({"iqn": "../x"})), Err("iscsi: invalid name \"../x\"".to_owned()));
    assert_eq!(place(json!({"targetPortal": "-x"})), Err("iscsi: invalid name \"-x:3260\"".to_owned()));
}

#[tokio::test]
async fn a_disk_comes_by_a_login_and_goes_with_its_last_user() {
    let login = "iscsiadm -m node -p 192.0.2.1:3260 -T iqn.2001-04.com.example:a -I default --login";
    let tools = Recorded::new(&[]).with(login, |root| appear(root, 3, "192.0.2.1", "sdb"));
    let disk = disk(json!({})).expect("a disk");
    assert_eq!(disk.attach(&tools).await.expect("attached"), Path::new("/dev/sdb"));
    let discovery = "iscsiadm -m discoverydb -t sendtargets -p 192.0.2.1:3260 -I default";
    let node = format!("iscsiadm -m node -p 192.0.2.1:3260 -T {TARGET} -I default");
    let expected = [
        format!("{discovery} -o new"),
        format!("{discovery} --discover"),
        format!("{node} --login"),
        format!("{node} -o update -n node.startup -v manual"),
    ];
    assert_eq!(tools.calls(), expected);
    assert_eq!(tools.read("sys/class/scsi_host/host3/scan"), "0 0 1");
    assert_eq!(disk.attach(&tools).await.expect("there already"), Path::new("/dev/sdb"));
    assert_eq!(tools.calls(), Vec::<String>::new());

    tools.put("sys/block/sdb/device/delete", "");
    let other = IscsiDisk { lun: 2, ..disk.clone() };
    disk.detach(&tools, &[other]).await.expect("let go");
    assert_eq!(tools.calls(), ["blockdev --flushbufs /dev/sdb"]);
    assert_eq!(tools.read("sys/block/sdb/device/delete"), "1");
    disk.detach(&tools, &[]).await.expect("let go");
    assert_eq!(tools.calls()[1..], [format!("{node} --logout"), format!("{node} -o delete")]);
}

#[tokio::test]
async fn several_ways_lead_to_one_disk() {
    let tools = Recorded::new(&[]);
    appear(&tools.path(""), 3, "192.0.2.1", "sdb");
    appear(&tools.path(""), 4, "2001:db8::1", "sdc");
    tools.put("sys/block/dm-0/slaves/sdc", "");
    let disk = disk(json!({"portals": ["[2001:db8::1]", "192.0.2.1:3260"]})).expect("a disk");
    assert_eq!(disk.attach(&tools).await.expect("attached"), Path::new("/dev/dm-0"));
    assert_eq!(tools.calls(), Vec::<String>::new());
}

#[tokio::test]
async fn passwords_are_given_and_never_told() {
    let mut disk = disk(json!({})).expect("a disk");
    let value = |key: &str| (key.to_owned(), "geheim".to_owned());
    let values = [DISCOVERY[1], SESSION[1]].into_iter().map(value).collect();
    disk.secrets = ChapSecrets { for_discovery: true, for_session: true, values };
    let discovery =
        "iscsiadm -m discoverydb -t sendtargets -p 192.0.2.1:3260 -I default -o update -n discovery.sendtargets.auth";
    let tools = Recorded::new(&[(
        "iscsiadm -m node -p 192.0.2.1:3260 -T iqn.2001-04.com.example:a -I default -o update -n node.session.auth.password",
        7,
        "geheim",
    )]);
    let why = disk.attach(&tools).await.expect_err("refused").to_string();
    let expected = "failed to get any path for iscsi disk, last err seen:\niscsi: failed to update node key \"node.session.auth.password\": exit status 7";
    assert_eq!(why, expected);
    let calls = tools.calls();
    assert!(calls.contains(&format!("{discovery}.authmethod -v CHAP")), "{calls:#?}");
    assert!(calls.contains(&format!("{discovery}.password -v geheim")), "{calls:#?}");
    assert!(!format!("{disk:?}{}", serde_json::to_string(&disk).expect("JSON")).contains("geheim"));
}

#[tokio::test]
async fn a_node_can_have_another_name_for_a_volume() {
    const SHOWN: &str = "# BEGIN RECORD 2.1.8\niface.iscsi_ifacename = default\niface.net_ifacename = <empty>\niface.transport_name = tcp\n# END RECORD\n";
    let tools = Recorded::new(&[
        ("iscsiadm -m iface -I default -o show", 0, SHOWN),
        ("iscsiadm -m iface -I 192.0.2.1:3260:data -o new", EXISTS, ""),
        ("iscsiadm -m discoverydb -t sendtargets -p 192.0.2.1:3260 -I 192.0.2.1:3260:data --discover", 4, "no route"),
    ]);
    let disk = disk(json!({"initiatorName": "iqn.node"})).expect("a disk");
    let why = disk.attach(&tools).await.expect_err("refused").to_string();
    let expected = "failed to get any path for iscsi disk, last err seen:\niscsi: failed to sendtargets to portal 192.0.2.1:3260 output: no route, err exit status 4";
    assert_eq!(why, expected);
    let update = "iscsiadm -m iface -I 192.0.2.1:3260:data -o update -n iface";
    let calls = tools.calls();
    assert_eq!(calls[2..4], [format!("{update}.initiatorname -v iqn.node"), format!("{update}.transport_name -v tcp")]);
    assert_eq!(calls.last().map(String::as_str), Some("iscsiadm -m iface -I 192.0.2.1:3260:data -o delete"));
}

#[tokio::test(start_paused = true)]
async fn without_the_tool_or_the_disk_the_pod_learns_why() {
    let disk = disk(json!({})).expect("a disk");
    let missing = disk.attach(&Recorded::new(&[("iscsiadm", 127, "")])).await.expect_err("there is none");
    assert_eq!(missing.to_string(), "iscsiadm is not installed on this node: install open-iscsi");
    disk.detach(&Recorded::new(&[("iscsiadm", 127, "")]), &[]).await.expect("nothing to let go of");
    let tools = Recorded::new(&[]);
    appear(&tools.path(""), 3, "192.0.2.1", "sdb");
    let other = IscsiDisk { lun: 5, ..disk };
    let why = other.attach(&tools).await.expect_err("there is none").to_string();
    assert_eq!(why, "failed to get any path for iscsi disk, last err seen:\nCould not attach disk: Timeout after 10s");
}
