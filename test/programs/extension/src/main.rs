//! Extensions of an API server in one program: admission webhooks that execute the steps in their path, a conversion
//! webhook, and an API server for one group. It shares no code with the product, so the two test each other
//! independently.
//!
//! It serves HTTPS on port 8443 with `tls.crt` and `tls.key` from `$CERTS` (default: `/certs`), and plain HTTP on port
//! 8080 for probes and for `/seen`. `$PORT` and `$PLAIN_PORT` change the ports. If `$FRONT_PROXY` names a directory with
//! the contents of the ConfigMap `extension-apiserver-authentication`, it trusts only that proxy.
//!
//! | Path | Response |
//! |---|---|
//! | `/admit/…` | An AdmissionReview: see [`admission`] |
//! | `/convert/…` | A ConversionReview: see [`conversion`] |
//! | `/apis/wardle.example.com/…`, `/openapi/…` | Flunders: see [`flunders`] |
//! | `/seen` | The reviews that the webhooks received, newest last |
//! | `/healthz`, `/readyz`, `/livez` | `ok` |
//!
//! With the argument `get` it is a client: see [`get`].

mod admission;
mod conversion;
mod documents;
mod flunders;
mod front_proxy;
mod get;
mod serve;

use std::collections::VecDeque;
use std::process::ExitCode;
use std::sync::Arc;

use http::{Method, Request, StatusCode};
use parking_lot::Mutex;
use serde_json::{Value, json};

use self::flunders::Flunders;
use self::front_proxy::{FrontProxy, Peer};
use self::serve::{Answer, json as answer_json, text};

/// Number of requests that `/seen` remembers.
const SEEN_MAX: usize = 1000;

/// State shared by all connections.
pub struct App {
    seen: Mutex<VecDeque<Value>>,
    flunders: Flunders,
    front_proxy: Option<FrontProxy>,
}

#[tokio::main]
async fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let outcome = match arguments.split_first() {
        None => run().await,
        Some((verb, arguments)) if verb == "get" => get::run(arguments).await,
        Some((verb, _)) => Err(format!("no such verb: {verb}")),
    };
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            eprintln!("extension: {error}");
            ExitCode::FAILURE
        }
    }
}

fn variable(name: &str, default: &str) -> String {
    std::env::var(name).unwrap_or_else(|_| default.to_owned())
}

async fn run() -> Result<(), String> {
    let front_proxy = match std::env::var("FRONT_PROXY") {
        Ok(directory) => Some(FrontProxy::read(&directory)?),
        Err(_) => None,
    };
    let tls = serve::tls(&variable("CERTS", "/certs"), front_proxy.as_ref())?;
    let app = Arc::new(App { seen: Mutex::default(), flunders: Flunders::default(), front_proxy });
    let secure = serve::listen(&variable("PORT", "8443")).await?;
    let plain = serve::listen(&variable("PLAIN_PORT", "8080")).await?;
    println!("extension serves on {} and in plain on {}", secure.1, plain.1);
    let mut terminated =
        tokio::signal::unix::signal(tokio::signal::unix::SignalKind::terminate()).map_err(|e| e.to_string())?;
    tokio::select! {
        () = serve::run(secure.0, Some(tls), app.clone()) => {}
        () = serve::run(plain.0, None, app) => {}
        _ = terminated.recv() => println!("extension stops"),
        _ = tokio::signal::ctrl_c() => {}
    }
    Ok(())
}

impl App {
    /// Handles a request.
    async fn answer(&self, request: Request<Vec<u8>>, peer: Peer) -> Answer {
        println!("{} {}", request.method(), request.uri());
        let path = request.uri().path().trim_matches('/').to_owned();
        let steps: Vec<&str> = path.split('/').collect();
        match steps.as_slice() {
            ["healthz" | "readyz" | "livez", ..] => text(StatusCode::OK, "ok"),
            ["seen"] => answer_json(StatusCode::OK, &self.seen.lock().iter().cloned().collect::<Vec<_>>().into()),
            ["admit" | "convert", rest @ ..] if request.method() == Method::POST => {
                let Ok(review) = serde_json::from_slice::<Value>(request.body()) else {
                    return text(StatusCode::BAD_REQUEST, "the body is not JSON");
                };
                self.remember(&path, &review);
                if steps[0] == "admit" {
                    admission::answer(rest, &review).await
                } else {
                    conversion::answer(rest, &review).await
                }
            }
            _ => match self.front_proxy.as_ref().map(|proxy| proxy.identify(&peer, request.headers())) {
                Some(Err(why)) => answer_json(StatusCode::UNAUTHORIZED, &refusal(401, "Unauthorized", &why)),
                Some(Ok(user)) => self.serve_api(&steps, &request, &user),
                None => self.serve_api(&steps, &request, "system:anonymous"),
            },
        }
    }

    fn serve_api(&self, steps: &[&str], request: &Request<Vec<u8>>, user: &str) -> Answer {
        match documents::answer(steps) {
            Some(document) => answer_json(StatusCode::OK, &document),
            None => self.flunders.answer(steps, request, user),
        }
    }

    fn remember(&self, path: &str, review: &Value) {
        let mut seen = self.seen.lock();
        if seen.len() == SEEN_MAX {
            seen.pop_front();
        }
        seen.push_back(json!({ "path": path, "request": review["request"] }));
    }
}

/// Returns a `Status` for an error.
fn refusal(code: u16, reason: &str, message: &str) -> Value {
    json!({
        "kind": "Status", "apiVersion": "v1", "metadata": {}, "status": "Failure",
        "message": message, "reason": reason, "code": code,
    })
}
