//! What requests get.

use super::*;

const NOTHING: Result<&str, &str> = Err("cannot allocate all claims");

/// Two GPUs on different buses and one network interface on the bus of the second GPU.
fn given() -> World {
    let mut world = World::new();
    let devices = json!([
        device("gpu-0", &[("type", "gpu"), ("bus", "a")], json!({ "capacity": { "memory": { "value": "10Gi" } } })),
        device("gpu-1", &[("type", "gpu"), ("d/bus", "b")], json!({ "capacity": { "d/memory": { "value": "40Gi" } } })),
        device("nic-0", &[("type", "nic"), ("bus", "b")], json!({})),
    ]);
    world.slice("p", json!({}), &devices);
    world
}

fn selector(expression: &str) -> Value {
    json!({ "selectors": [{ "cel": { "expression": expression } }] })
}

#[test]
fn requests_get_devices() {
    let world = given();
    let gpu = |more: Value| requests(&[request("r", "gpu", more)]);
    let all = json!({ "allocationMode": "All", "count": 0 });
    let with = |constraint: Value, list: &[Value]| json!({ "requests": list, "constraints": [constraint] });
    let pair = [request("g", "gpu", json!({})), request("n", "any", selector("device.attributes['d'].type == 'nic'"))];
    let two = [request("g", "gpu", json!({})), request("n", "any", json!({}))];
    let memory = "device.capacity['d'].memory.compareTo(quantity('20Gi')) > 0";
    let first = |alternatives: &[Value]| json!({ "name": "r", "firstAvailable": alternatives });
    let three = alternative("three", "gpu", json!({ "count": 3 }));
    let one = alternative("one", "any", json!({}));
    for (case, claims, expected) in [
        ("one", vec![gpu(json!({}))], Ok("r=p/gpu-0")),
        ("two", vec![gpu(json!({ "count": 2 }))], Ok("r=p/gpu-0 r=p/gpu-1")),
        ("too many", vec![gpu(json!({ "count": 3 }))], NOTHING),
        ("two claims", vec![gpu(json!({})), gpu(json!({}))], Ok("r=p/gpu-0 | r=p/gpu-1")),
        ("three claims", vec![gpu(json!({})), gpu(json!({})), gpu(json!({}))], NOTHING),
        ("by capacity", vec![gpu(selector(memory))], Ok("r=p/gpu-1")),
        (
            "the second choice for the first",
            vec![gpu(json!({})), gpu(selector("device.attributes['d'].bus == 'a'"))],
            Ok("r=p/gpu-1 | r=p/gpu-0"),
        ),
        ("by driver", vec![gpu(selector("device.driver == 'other'"))], NOTHING),
        ("all", vec![gpu(all.clone())], Ok("r=p/gpu-0 r=p/gpu-1")),
        ("all, but one is taken", vec![gpu(json!({})), gpu(all.clone())], NOTHING),
        ("the same bus", vec![with(json!({ "matchAttribute": "d/bus" }), &pair)], Ok("g=p/gpu-1 n=p/nic-0")),
        ("different buses", vec![with(json!({ "distinctAttribute": "d/bus" }), &pair)], Ok("g=p/gpu-0 n=p/nic-0")),
        ("different types", vec![with(json!({ "distinctAttribute": "d/type" }), &two)], Ok("g=p/gpu-0 n=p/nic-0")),
        ("an attribute that none has", vec![with(json!({ "matchAttribute": "d/x" }), &pair)], NOTHING),
        (
            "a constraint for one request",
            vec![with(json!({ "matchAttribute": "d/bus", "requests": ["g"] }), &pair)],
            Ok("g=p/gpu-0 n=p/nic-0"),
        ),
        ("the first alternative", vec![requests(&[first(&[one.clone(), three.clone()])])], Ok("r/one=p/gpu-0")),
        ("the second alternative", vec![requests(&[first(&[three, one])])], Ok("r/one=p/gpu-0")),
        ("capacity", vec![gpu(json!({ "capacity": { "requests": { "memory": "20Gi" } } }))], Ok("r=p/gpu-1")),
        (
            "capacity with a domain",
            vec![gpu(json!({ "capacity": { "requests": { "d/memory": "5Gi" } } }))],
            Ok("r=p/gpu-0"),
        ),
        ("capacity that none has", vec![gpu(json!({ "capacity": { "requests": { "cores": "1" } } }))], NOTHING),
        ("no requests", vec![json!({})], Ok("")),
        (
            "too many for a claim",
            vec![gpu(json!({ "count": 33 }))],
            Err("claim ns/c: number of requested devices 33 exceeds the claim limit of 32"),
        ),
        ("no class", vec![requests(&[request("r", "x", json!({}))])], Err("request r: device class x does not exist")),
        (
            "an attribute that some lack",
            vec![gpu(selector("device.attributes['d'].x == 'a'"))],
            Err("claim ns/c: selector #0 on device d/p/gpu-0: CEL runtime error: no such key: x"),
        ),
        (
            "no bool",
            vec![gpu(selector("device.attributes['d'].bus"))],
            Err("claim ns/c: selector #0 on device d/p/gpu-0: CEL runtime error: the result is not a bool"),
        ),
    ] {
        assert_eq!(world.choose(&claims).as_deref().map_err(String::as_str), expected, "{case}");
    }
}

#[test]
fn devices_in_use_are_left_alone() {
    let mut world = given();
    world.take(&[("p", "gpu-0")]);
    let gpu = |more: Value| requests(&[request("r", "gpu", more)]);
    let admin = json!({ "adminAccess": true });
    assert_eq!(world.choose(&[gpu(json!({}))]).as_deref(), Ok("r=p/gpu-1"));
    assert_eq!(world.choose(&[gpu(json!({ "allocationMode": "All" }))]).as_deref().map_err(String::as_str), NOTHING);
    assert_eq!(world.choose(&[gpu(admin.clone())]).as_deref(), Ok("r=p/gpu-0"));
    let all = json!({ "allocationMode": "All", "adminAccess": true });
    assert_eq!(world.choose(&[gpu(all)]).as_deref(), Ok("r=p/gpu-0 r=p/gpu-1"));
    let twice = requests(&[request("a", "gpu", admin.clone()), request("b", "gpu", admin)]);
    assert_eq!(world.choose(&[twice]).as_deref(), Ok("a=p/gpu-0 b=p/gpu-1"), "once in each claim");
}

#[test]
fn taints_must_be_tolerated() {
    let mut world = World::new();
    let taint = |effect: &str| json!({ "taints": [{ "key": "k", "value": "v", "effect": effect }] });
    let devices = json!([device("bad", &[], taint("NoExecute")), device("odd", &[], taint("None"))]);
    world.slice("p", json!({}), &devices);
    let any = |tolerations: Value| requests(&[request("r", "any", json!({ "tolerations": tolerations }))]);
    for (tolerations, expected) in [
        (json!([]), "odd"),
        (json!([{ "key": "k", "operator": "Equal", "value": "v" }]), "bad"),
        (json!([{ "key": "k", "operator": "Equal", "value": "w" }]), "odd"),
        (json!([{ "key": "k", "operator": "Exists", "effect": "NoSchedule" }]), "odd"),
        (json!([{ "operator": "Exists" }]), "bad"),
    ] {
        assert_eq!(world.choose(&[any(tolerations.clone())]), Ok(format!("r=p/{expected}")), "{tolerations}");
    }
    let taint = json!({ "key": "rule", "effect": "NoSchedule" });
    for (selector, expected) in [
        (Value::Null, Ok("r=p/odd")),
        (json!({ "driver": "other" }), Ok("r=p/odd")),
        (json!({ "pool": "p", "device": "bad" }), Ok("r=p/odd")),
        (json!({ "device": "odd" }), NOTHING),
        (json!({}), NOTHING),
    ] {
        let rule = json!({ "metadata": { "name": "r" }, "spec": { "deviceSelector": selector, "taint": taint } });
        world.inventory.set_rule("r", Some(read(rule)));
        assert_eq!(world.choose(&[any(json!([]))]).as_deref().map_err(String::as_str), expected, "{selector}");
    }
    world.inventory.set_rule("r", None);
    assert!(world.choose(&[any(json!([]))]).is_ok());
}

#[test]
fn partitions_share_counters() {
    let mut world = World::new();
    let part = |name: &str, amount: &str| {
        let counters = json!({ "memory": { "value": amount } });
        device(name, &[], json!({ "consumesCounters": [{ "counterSet": "gpu", "counters": counters }] }))
    };
    let pool = json!({ "name": "p", "generation": 1, "resourceSliceCount": 2 });
    let sets = json!([{ "name": "gpu", "counters": { "memory": { "value": "40Gi" } } }]);
    world.slice("counters", json!({ "pool": pool, "sharedCounters": sets }), &Value::Null);
    let devices = json!([part("whole", "40Gi"), part("half-0", "20Gi"), part("half-1", "20Gi"), part("bit", "10Gi")]);
    world.slice("devices", json!({ "pool": pool }), &devices);
    let any = |count: usize| requests(&[request("r", "any", json!({ "count": count }))]);
    assert_eq!(world.choose(&[any(1)]).as_deref(), Ok("r=p/whole"));
    assert_eq!(world.choose(&[any(2)]).as_deref(), Ok("r=p/half-0 r=p/half-1"));
    assert_eq!(world.choose(&[any(3)]).as_deref().map_err(String::as_str), NOTHING);
    world.take(&[("p", "half-0")]);
    assert_eq!(world.choose(&[any(1)]).as_deref(), Ok("r=p/half-1"));
    assert_eq!(world.choose(&[any(1), any(1)]).as_deref().map_err(String::as_str), NOTHING);
}

#[test]
fn shared_devices_have_a_capacity() {
    let mut world = World::new();
    let range = json!({ "default": "2", "validRange": { "min": "2", "step": "2" } });
    let capacity = json!({ "lanes": { "value": "10", "requestPolicy": range } });
    let shared = json!({ "allowMultipleAllocations": true, "capacity": capacity });
    world.slice("p", json!({}), &json!([device("nic", &[], shared)]));
    let any = |lanes: &str| requests(&[request("r", "any", json!({ "capacity": { "requests": { "lanes": lanes } } }))]);
    let allocations = world.allocate_on("n", &[any("3"), any("5")]).expect("an allocation");
    let results =
        allocations.iter().map(|a| &a.devices.as_ref().expect("devices").results.as_ref().expect("results")[0]);
    let consumed: Vec<_> =
        results.clone().map(|r| r.consumed_capacity.as_ref().expect("an amount")["lanes"].0.as_str()).collect();
    assert_eq!(consumed, ["4", "6"]);
    let shares: Vec<_> = results.map(|result| result.share_id.clone()).collect();
    assert!(shares[0].is_some() && shares[0] != shares[1]);
    world.usage.add(&allocations[1]);
    assert!(world.choose(&[any("4")]).is_ok());
    assert_eq!(world.choose(&[any("5")]).as_deref().map_err(String::as_str), NOTHING);
    assert!(world.choose(&[requests(&[request("r", "any", json!({}))])]).is_ok(), "the default is small");
    world.usage.remove(&allocations[1]);
    assert!(world.usage.is_empty());
}

#[test]
fn the_allocation_has_all_that_drivers_need() {
    let mut world = World::new();
    let opaque = |text: &str| json!({ "opaque": { "driver": "d", "parameters": { "is": text } } });
    world.class("set", json!({ "config": [opaque("class")] }));
    let place = |values: Value| json!({ "nodeSelectorTerms": [{ "matchExpressions": [{ "key": "zone", "operator": "In", "values": values }] }] });
    let conditions = json!({ "bindingConditions": ["ready"], "bindingFailureConditions": ["broken"] });
    let skipped = json!(["*"]);
    let more = json!({ "nodeSelector": place(json!(["zone-of-n"])), "skipNodeOperations": skipped });
    world.slice("p", more, &json!([device("a", &[], conditions), device("b", &[], json!({}))]));
    let config = |text: &str, requests: &[&str]| {
        let mut config = opaque(text);
        config["requests"] = json!(requests);
        config
    };
    let choice = json!({ "name": "s", "firstAvailable": [alternative("no", "any", selector("false")), alternative("yes", "any", json!({}))] });
    let claim = json!({
        "requests": [request("r", "set", json!({ "tolerations": [{ "operator": "Exists" }] })), choice],
        "config": [config("all", &[]), config("r", &["r"]), config("s", &["s"]), config("no", &["s/no"]), config("yes", &["s/yes"])],
    });
    let allocation = &world.allocate_on("n", &[claim]).expect("an allocation")[0];
    let from = |source: &str, requests: Value, text: &str| {
        let mut config = opaque(text);
        config["source"] = source.into();
        if !requests.is_null() {
            config["requests"] = requests;
        }
        config
    };
    let expected = json!({
        "devices": {
            "config": [
                from("FromClass", json!(["r"]), "class"),
                from("FromClaim", Value::Null, "all"),
                from("FromClaim", json!(["r"]), "r"),
                from("FromClaim", json!(["s"]), "s"),
                from("FromClaim", json!(["s/yes"]), "yes"),
            ],
            "results": [
                {
                    "request": "r", "driver": "d", "pool": "p", "device": "a", "skipNodeOperations": skipped,
                    "bindingConditions": ["ready"], "bindingFailureConditions": ["broken"],
                    "tolerations": [{ "operator": "Exists" }],
                },
                { "request": "s/yes", "driver": "d", "pool": "p", "device": "b", "skipNodeOperations": skipped },
            ],
        },
        "nodeSelector": place(json!(["zone-of-n"])),
    });
    assert_eq!(json!(allocation), expected);
}

/// 60 devices in 3 groups, of which a claim wants 21 in one group. Only if all devices differ, this needs the limit.
#[test]
fn the_search_ends() {
    let mut world = World::new();
    let group =
        |i: usize| device(&format!("d{i}"), &[("group", ["a", "b", "c"][i % 3]), ("own", &i.to_string())], json!({}));
    world.slice("p", json!({}), &json!((0..60).map(group).collect::<Vec<_>>()));
    let many = requests(&[request("r", "any", json!({ "count": 21 }))]);
    let with = |attribute: &str| {
        let mut claim = many.clone();
        claim["constraints"] = json!([{ "matchAttribute": attribute }]);
        claim
    };
    assert_eq!(world.choose(&[with("d/group")]).as_deref().map_err(String::as_str), NOTHING);
    let mut hard = with("d/group");
    hard["constraints"] = json!([{ "matchAttribute": "d/group" }, { "distinctAttribute": "d/own" }]);
    assert_eq!(world.choose(&[hard]), Err("timed out trying to allocate devices".into()));
}
