//! Cases in text files. A blank line begins a case in a new cluster, and `#` a comment. Lines with objects are applied, and
//! all others are [expected](World::expect), in their order. An indented line continues the previous one.
//!
//! The objects have no creation time, so those of the namespace `apps` count as older than those of `infra`.

use std::process::{Child, Command};

use gateway_proxy::annotation_reader::NGINX;
use serde_json::json;

use super::short_form;
use super::world::{World, collection};

const SNIPPETS: &str = include_str!("stories/snippets.txt");

fn cases(text: &str) -> Vec<Vec<String>> {
    let lines = |case: &str| case.lines().filter(|line| !line.starts_with('#')).map(str::to_owned).collect::<Vec<_>>();
    text.replace("\n  ", " ").split("\n\n").map(lines).filter(|lines| !lines.is_empty()).collect()
}

async fn play(text: &str) {
    for lines in cases(text) {
        let world = World::new(false).await;
        for line in &lines {
            if line.starts_with("ingress ") || line.starts_with('{') {
                world.apply(line);
            } else if let Err(difference) = world.expect(line).await {
                panic!("after {}:\n{difference}", lines[0]);
            }
        }
        world.stop().await;
    }
}

#[tokio::test]
async fn a_namespace_keeps_its_routes_and_protections() {
    play(include_str!("stories/namespaces.txt")).await;
}

#[tokio::test]
async fn the_owner_of_a_host_gets_its_certificate_and_the_status_judges_it() {
    play(include_str!("stories/certificates.txt")).await;
}

#[tokio::test]
async fn a_change_reaches_the_namespaces_that_depend_on_it() {
    play(include_str!("stories/changes.txt")).await;
}

#[tokio::test]
async fn a_reference_passes_no_indirect_protection() {
    play(include_str!("stories/destinations.txt")).await;
}

#[tokio::test]
async fn published_ingresses_route_as_their_authors_meant() {
    play(include_str!("stories/applications.txt")).await;
}

#[tokio::test]
async fn snippets_work_as_in_nginx() {
    play(SNIPPETS).await;
}

#[tokio::test]
async fn snippets_and_classes_keep_their_protections_and_headers() {
    play(include_str!("stories/classes.txt")).await;
}

#[tokio::test]
async fn a_written_protection_holds_or_its_route_is_closed() {
    play(include_str!("stories/protections.txt")).await;
}

#[tokio::test]
async fn the_names_below_a_wildcard_and_its_certificate_need_permission() {
    play(include_str!("stories/wildcards.txt")).await;
}

#[tokio::test]
async fn routes_have_patterns_and_cors() {
    play(include_str!("stories/routes.txt")).await;
}

#[tokio::test]
async fn the_class_traefik_is_closed_until_its_values_are_read() {
    let world = World::new(false).await;
    world.api.hold(&collection("HelmChartConfig"));
    world.apply("ingress a traefik Prefix:a/ one\ningress b nginx Prefix:b/ two");
    world.expect("GET b/ => two\nGET a/ => 503").await.unwrap();

    world.api.hold("");
    world.expect("GET a/ => one").await.unwrap();
}

#[tokio::test]
async fn an_address_of_a_node_is_closed_until_the_pods_are_read() {
    let world = World::new(false).await;
    world.api.hold(&collection("Pod"));
    world.apply("ingress a nginx Prefix:a/ one");
    world.expect("GET a/ => 503").await.unwrap();

    world.api.hold("");
    world.expect("GET a/ => one").await.unwrap();
}

#[tokio::test]
async fn a_start_that_cannot_list_all_routes_answers_no_404() {
    let world = World::new(false).await;
    world.api.hold(&collection("HTTPRoute"));
    world.apply("ingress a nginx Prefix:a/ one");
    let connect = async || Ok(tokio::net::TcpStream::connect(("127.0.0.1", world.port(80))).await?);
    testkit::Wait::polling().until(connect).await.unwrap();
    world.expect("GET a/ => one\nGET b/ => 503").await.unwrap();

    world.api.hold("");
    world.expect("GET b/ => 404").await.unwrap();
}

#[tokio::test]
async fn an_ingress_that_is_too_large_fails_alone() {
    let world = World::new(false).await;
    let aliases: Vec<_> = (0..2000).map(|number| format!("a{number}")).collect();
    for (line, paths) in [
        (format!("aliases nginx Prefix:a/ one n/server-alias={}", aliases.join(",")), 50),
        (format!("copies nginx Prefix:b/ one n/upstream-vhost={}", "b".repeat(100_000)), 50),
        ("patterns nginx Prefix:c/(a{50}){60} two n/use-regex=true n/whitelist-source-range=192.0.2.1".to_owned(), 20),
    ] {
        let mut ingress = short_form::ingress(&line);
        let list = &mut ingress["spec"]["rules"][0]["http"]["paths"];
        *list = vec![list[0].clone(); paths].into();
        world.apply(&ingress.to_string());
    }
    world.apply("ingress open nginx Prefix:c/ two\ningress next nginx Prefix:d/ three");

    let events = "event aliases TooLarge\nevent copies TooLarge\nevent patterns TooLarge";
    world.expect(events).await.unwrap();
    world.expect("GET d/ => three\nGET a/ => one\nGET a7/ => 404\nGET b/ => 404\nGET c/ => 503").await.unwrap();
}

#[tokio::test]
async fn routes_show_the_address_of_the_gateways_service() {
    const SERVICES: &str = "/api/v1/namespaces/kube-system/services";
    let world = World::new(false).await;
    world.apply("{kind: HTTPRoute, metadata: {name: r}, spec: {}}\ningress a nginx Prefix:a/ one");
    let mut service = world.api.written(&format!("POST {SERVICES}")).await;
    assert_eq!(service["spec"]["type"], "LoadBalancer");

    service["status"] = json!({"loadBalancer": {"ingress": [{"ip": "192.0.2.99"}]}});
    world.api.apply(SERVICES, service);
    world.expect("Ingress a ip=192.0.2.99\nGateway gw address=192.0.2.99").await.unwrap();
}

struct Nginx(Child);

impl Drop for Nginx {
    fn drop(&mut self) {
        self.0.kill().and_then(|()| self.0.wait()).unwrap();
    }
}

/// Without an Ingress, the gateway leaves its port to nginx. The snippets stand where ingress-nginx puts them.
#[tokio::test]
#[ignore = "needs nginx: run test/suites/upstream/nginx-twin"]
async fn nginx_gives_the_same_answers() {
    let root = std::env::var("NGINX_ROOT").unwrap();
    for lines in cases(SNIPPETS) {
        let world = World::new(false).await;
        let (ingresses, expected): (Vec<_>, Vec<_>) = lines.into_iter().partition(|line| line.starts_with("ingress "));
        let mut server = String::new();
        for ingress in ingresses.iter().map(|line| short_form::ingress(&line["ingress ".len()..])) {
            let snippet =
                |name| ingress["metadata"]["annotations"][format!("{NGINX}{name}-snippet")].as_str().unwrap_or("");
            let path = &ingress["spec"]["rules"][0]["http"]["paths"][0];
            let backend = world.servers[path["backend"]["service"]["name"].as_str().unwrap()];
            let pass = format!("proxy_set_header Host $http_host; proxy_pass http://{backend};");
            server += &format!(
                "{}\nlocation {} {{ {}\n{pass} }}\n",
                snippet("server"),
                path["path"],
                snippet("configuration")
            );
        }

        let temporary =
            ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"].map(|kind| format!("{kind}_temp_path {kind};"));
        let configuration = format!(
            "load_module usr/lib/nginx/modules/ngx_http_headers_more_filter_module.so;
             daemon off; master_process off; pid pid; events {{}}
             http {{ access_log off; default_type text/html; {} server {{ listen 127.0.0.1:{}; {server} }} }}",
            temporary.concat(),
            world.port(80),
        );
        std::fs::write(format!("{root}/twin.conf"), configuration).unwrap();
        let arguments = ["-p", &root, "-c", "twin.conf", "-e", "stderr"];
        let _nginx = Nginx(Command::new(format!("{root}/usr/sbin/nginx")).args(arguments).spawn().unwrap());
        world.expect(&expected.join("\n")).await.unwrap();
    }
}
