//! The flags for webhooks, admission, the audit log and the issuer of tokens.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::{TcpListener, TcpStream};

use http::Request;
use serde_json::{Value, json};

use crate::running::{CONFIG, Server, coracle, get};

const SETTINGS: &str = "
authentication-token-webhook-config-file: hook.yaml
authorization-mode: Node,RBAC,Webhook
authorization-webhook-config-file: hook.yaml
admission-control-config-file: admission.yaml
enable-admission-plugins: AlwaysPullImages
disable-admission-plugins: ServiceAccount
service-account-issuer: https://issuer.example
audit-policy-file: audit.yaml
audit-log-path: audit.log
";
const ADMISSION: &str = "
apiVersion: apiserver.config.k8s.io/v1
kind: AdmissionConfiguration
plugins:
- name: PodSecurity
  configuration:
    apiVersion: pod-security.admission.config.k8s.io/v1
    kind: PodSecurityConfiguration
    defaults: {enforce: baseline}
    exemptions: {namespaces: [kube-system]}
";
const AUDIT: &str = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata, users: [ann]}]}";

/// Knows the token of `ann`, and lets her read ConfigMaps.
fn review(stream: TcpStream) -> std::io::Result<()> {
    let mut stream = BufReader::new(stream);
    let head: Vec<_> = stream.by_ref().lines().map_while(Result::ok).take_while(|line| !line.is_empty()).collect();
    let length = head.iter().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok()).unwrap();
    let mut review: Value = serde_json::from_reader(stream.by_ref().take(length))?;
    let spec = &review["spec"];
    review["status"] = match spec["token"].as_str() {
        Some(token) => json!({ "authenticated": token == "of-ann", "user": { "username": "ann" } }),
        None => json!({ "allowed": spec["user"] == "ann" && spec["resourceAttributes"]["resource"] == "configmaps" }),
    };
    write!(stream.get_mut(), "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n{review}")
}

fn kubeconfig(cluster: Value, user: Value) -> String {
    let context = json!({ "name": "a", "context": { "cluster": "a", "user": "a" } });
    let clusters = [json!({ "name": "a", "cluster": cluster })];
    let users = [json!({ "name": "a", "user": user })];
    json!({ "clusters": clusters, "users": users, "contexts": [context], "current-context": "a" }).to_string()
}

fn code(outcome: kube::Result<String>) -> u16 {
    match outcome {
        Ok(_) => 200,
        Err(kube::Error::Api(status)) => status.code,
        Err(error) => panic!("{error}"),
    }
}

#[tokio::test]
async fn the_settings_of_kube_apiserver_take_effect() {
    let directory = tempfile::tempdir().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let directory = directory.path();
    let hook = kubeconfig(json!({ "server": format!("http://{}/review", listener.local_addr().unwrap()) }), json!({}));
    std::thread::spawn(move || listener.incoming().try_for_each(|stream| review(stream?)));
    for (name, text) in [(CONFIG, SETTINGS), ("hook.yaml", &hook), ("admission.yaml", ADMISSION), ("audit.yaml", AUDIT)]
    {
        std::fs::write(directory.join(name), text).unwrap();
    }
    let mut server = Server::start(directory, &directory.join("data"));
    let admin = server.client(directory).await;

    for (token, resource, expected) in
        [("of-ann", "configmaps", 200), ("of-ann", "secrets", 403), ("other", "configmaps", 401)]
    {
        let cluster = json!({ "server": format!("https://127.0.0.1:{}", server.port), "certificate-authority": "data/server/tls/server-ca.crt" });
        std::fs::write(directory.join("user.yaml"), kubeconfig(cluster, json!({ "token": token }))).unwrap();
        let user = client::from_kubeconfig(&directory.join("user.yaml")).await.unwrap();
        assert_eq!(code(get(&user, &format!("/api/v1/{resource}")).await), expected, "{token} {resource}");
    }
    let create = |namespace: &str| {
        let pod = json!({ "metadata": { "name": "a" }, "spec": { "hostPID": true, "containers": [{ "name": "a", "image": "a:1" }] } });
        let request =
            Request::post(format!("/api/v1/namespaces/{namespace}/pods")).header("content-type", "application/json");
        admin.request_text(request.body(pod.to_string().into_bytes()).unwrap())
    };
    assert!(create("default").await.unwrap_err().to_string().contains("violates PodSecurity"));
    assert!(create("kube-system").await.unwrap().contains(r#""imagePullPolicy":"Always""#));
    assert!(get(&admin, "/.well-known/openid-configuration").await.unwrap().contains("https://issuer.example"));

    let events = std::fs::read_to_string(directory.join("audit.log")).unwrap();
    let events = events.lines().map(|line| serde_json::from_str::<Value>(line).unwrap());
    let seen: Vec<_> =
        events.map(|event| format!("{} {}", event["objectRef"]["resource"], event["responseStatus"]["code"])).collect();
    assert_eq!(seen, ["\"configmaps\" null", "\"configmaps\" 200", "\"secrets\" null", "\"secrets\" 403"]);
}

#[test]
fn an_error_in_the_configuration_file_shows_no_token() {
    let directory = tempfile::tempdir().unwrap();
    for text in [
        "token: sesame\n  node-name: [",
        "token: \"sesame\nnode-name: a",
        "token sesame",
        "token: *sesame",
        "token: {sesame: 1}",
    ] {
        std::fs::write(directory.path().join(CONFIG), text).unwrap();
        let output = coracle(directory.path(), &["agent", "--data-dir=data"]).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success() && message.contains(CONFIG) && !message.contains("sesame"), "{message}");
    }
}
