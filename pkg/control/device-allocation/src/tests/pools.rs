//! The nodes that can use a device, and pools that are being changed.

use super::*;

fn any() -> Value {
    requests(&[request("r", "any", json!({}))])
}

fn all() -> Value {
    requests(&[request("r", "any", json!({ "allocationMode": "All" }))])
}

/// The chosen devices on a node, and the node selector.
fn on(world: &World, node: &str) -> Option<(String, Value)> {
    let allocation = world.allocate_on(node, &[any()]).ok()?.remove(0);
    let name = allocation.devices?.results?[0].device.clone();
    Some((name, json!(allocation.node_selector)))
}

#[test]
fn devices_have_a_place() {
    let names = |node: &str| {
        let field = json!({ "key": "metadata.name", "operator": "In", "values": [node] });
        json!({ "nodeSelectorTerms": [{ "matchFields": [field] }] })
    };
    let zone = |node: &str| {
        let label = json!({ "key": "zone", "operator": "In", "values": [format!("zone-of-{node}")] });
        json!({ "nodeSelectorTerms": [{ "matchExpressions": [label] }] })
    };
    let dev = |more: Value| json!([device("x", &[], more)]);
    let found = |selector: Value| Some(("x".to_owned(), selector));
    let own = json!({ "perDeviceNodeSelection": true });
    for (slice, devices, on_n, on_m) in [
        (json!({}), dev(json!({})), found(Value::Null), found(Value::Null)),
        (json!({}), dev(json!({ "bindsToNode": true })), found(names("n")), found(names("m"))),
        (json!({ "nodeName": "n" }), dev(json!({})), found(names("n")), None),
        (json!({ "nodeSelector": zone("m") }), dev(json!({})), None, found(zone("m"))),
        (own.clone(), dev(json!({ "nodeName": "m" })), None, found(names("m"))),
        (own.clone(), dev(json!({ "nodeSelector": zone("n") })), found(zone("n")), None),
        (own.clone(), dev(json!({ "allNodes": true })), found(Value::Null), found(Value::Null)),
        (own, dev(json!({})), None, None),
    ] {
        let mut world = World::new();
        world.slice("p", slice.clone(), &devices);
        assert_eq!((on(&world, "n"), on(&world, "m")), (on_n, on_m), "{slice} {devices}");
    }
}

#[test]
fn pools_are_replaced_slice_by_slice() {
    let pool = |generation: i64| json!({ "pool": { "name": "p", "generation": generation, "resourceSliceCount": 2 } });
    let dev = |name: &str| json!([device(name, &[], json!({}))]);
    let mut world = World::new();
    for (slice, generation, name, one, every) in [
        (
            "a",
            1,
            "x",
            Err("cannot allocate all claims"),
            Err("request r: asks for all devices, but resource pool d/p is currently being updated"),
        ),
        ("b", 1, "y", Ok("r=p/x"), Ok("r=p/x r=p/y")),
        (
            "b",
            2,
            "y",
            Err("cannot allocate all claims"),
            Err("request r: asks for all devices, but resource pool d/p is currently being updated"),
        ),
        ("a", 2, "z", Ok("r=p/z"), Ok("r=p/z r=p/y")),
        (
            "a",
            2,
            "y",
            Err("invalid resource pools were encountered"),
            Err("request r: asks for all devices, but resource pool d/p is currently invalid"),
        ),
    ] {
        world.slice(slice, pool(generation), &dev(name));
        assert_eq!(world.choose(&[any()]).as_deref().map_err(String::as_str), one, "{slice} {generation}");
        assert_eq!(world.choose(&[all()]).as_deref().map_err(String::as_str), every, "{slice} {generation}");
    }
    for slice in ["a", "b"] {
        world.inventory.set_slice(slice, None);
    }
    assert!(world.choose(&[any()]).is_err());
}

#[test]
fn counters_must_exist() {
    let mut world = World::new();
    let consumption = json!([{ "counterSet": "s", "counters": { "c": { "value": "1" } } }]);
    world.slice("p", json!({}), &json!([device("x", &[], json!({ "consumesCounters": consumption }))]));
    assert_eq!(world.choose(&[any()]), Err("invalid resource pools were encountered".into()));
}

#[test]
fn devices_that_are_ready_go_first() {
    let mut world = World::new();
    let conditions = json!({ "bindingConditions": ["ready"], "bindingFailureConditions": ["broken"] });
    world.slice("a", json!({}), &json!([device("slow", &[], conditions)]));
    world.slice("b", json!({}), &json!([device("ready", &[], json!({}))]));
    assert_eq!(world.choose(&[any()]).as_deref(), Ok("r=b/ready"));
}
