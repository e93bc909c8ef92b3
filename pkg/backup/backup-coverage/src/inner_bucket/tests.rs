use serde_json::json;

use super::*;

fn named(name: &str, mut object: Value) -> Value {
    object["metadata"] = json!({"namespace": "shop", "name": name, "labels": {"app": name}});
    object
}

fn rule(host: &str, path: &str, service: &str) -> Value {
    json!({"host": host, "http": {"paths": [{"path": path, "backend": {"service": {"name": service}}}]}})
}

fn objects(resource: &str) -> Vec<Value> {
    match resource {
        "nodes" => vec![json!({"metadata": {"name": "a"}, "spec": {"podCIDRs": ["10.42.0.0/24"]},
            "status": {"addresses": [{"address": "192.0.2.1"}, {"address": "2001:db8::1"}, {"address": "a.test"}]}})],
        "services" => vec![
            named("wiki", json!({"spec": {"selector": {"app": "wiki"}, "clusterIPs": ["10.43.0.8"]}})),
            named("nas", json!({"spec": {"clusterIPs": ["10.43.0.7"]}})),
            named(
                "minio",
                json!({"spec": {"selector": {"app": "minio"}, "clusterIPs": ["10.43.0.9"],
                "ports": [{"port": 9000, "nodePort": 30900}]}, "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.100"}]}}}),
            ),
        ],
        "ingresses" => vec![
            named(
                "wiki",
                json!({"spec": {"rules": [rule("wiki.test", "/", "wiki"), rule("both.test", "/", "wiki"),
                rule("*.home.test", "/", "wiki")]}}),
            ),
            named(
                "minio",
                json!({"spec": {"rules": [rule("s3.test", "/", "minio"), rule("both.test", "/backups", "minio")]}}),
            ),
        ],
        "httproutes" => vec![named(
            "minio",
            json!({"spec": {"hostnames": ["route.test", "*.buckets.test"],
            "rules": [{"backendRefs": [{"name": "minio"}]}]}}),
        )],
        _ => Vec::new(),
    }
}

fn pod(name: &str, address: &str, host_port: u16) -> Value {
    let spec = json!({"nodeName": "a", "volumes": [{"persistentVolumeClaim": {"claimName": name}}],
        "containers": [{"ports": [{"hostPort": host_port}]}]});
    named(name, json!({"spec": spec, "status": {"podIPs": [{"ip": address}]}}))
}

fn find(url: &str) -> Option<InnerBucket> {
    InnerBucket::of(BucketEndpoint::parse(url).unwrap(), "192.0.2.10".parse().ok(), |_, resource| objects(resource))
}

#[test]
fn each_way_into_the_cluster_is_noticed_with_its_claims() {
    let pods = [pod("minio", "10.42.0.5", 9001), pod("wiki", "10.42.0.6", 8080)];
    for (url, owner, claims) in [
        ("http://192.0.2.1:30900/backups", "the Service shop/minio", "minio"),
        ("http://[2001:db8::1]:30900/backups", "the Service shop/minio", "minio"),
        ("http://192.0.2.10:30900/backups", "the Service shop/minio", "minio"),
        ("http://127.0.0.1:30900/backups", "the Service shop/minio", "minio"),
        ("http://10.43.0.9:9000/backups", "the Service shop/minio", "minio"),
        ("http://192.0.2.100:9000/backups", "the Service shop/minio", "minio"),
        ("http://minio.shop:9000/backups", "the Service shop/minio", "minio"),
        ("http://minio-0.minio.shop.svc.cluster.local.:9000/backups", "the Service shop/minio", "minio"),
        ("https://S3.test/backups", "the Ingress shop/minio", "minio"),
        ("https://both.test/backups", "the Ingress shop/minio", "minio"),
        ("https://route.test/backups", "the HTTPRoute shop/minio", "minio"),
        ("https://backups.buckets.test/", "the HTTPRoute shop/minio", "minio"),
        ("http://10.42.0.5:9000/backups", "a pod", "minio"),
        ("http://a.test:9001/backups", "the Node a", "minio"),
        // No pod serves these, so all PVCs keep their backups.
        ("http://192.0.2.1:9002/backups", "the Node a", ""),
        ("http://192.0.2.10:9002/backups", "the servers, as their virtual IP", ""),
        ("http://[::1]:9002/backups", "the server itself", ""),
        ("http://10.43.0.7:9000/backups", "the Service shop/nas", ""),
        ("http://wiki.test:9002/backups", "the Ingress shop/wiki", ""),
    ] {
        let found = find(url).expect(url);
        let mut held = vec!["minio", "wiki"];
        held.retain(|claim| found.is_served_with(claim, &pods).unwrap());
        assert_eq!((&*found.owner, &*held.concat()), (owner, claims), "{url}");
        assert_eq!(found.is_served_with("unused", &pods), None);
    }
}

#[test]
fn other_addresses_are_outside() {
    for url in [
        "https://s3.eu-west-1.amazonaws.com/backups",
        "http://192.0.2.2:30900/backups",
        "https://nas.home.test/backups",
        "https://minio.shop.example.com/backups",
    ] {
        assert!(find(url).is_none(), "{url}");
    }
}
