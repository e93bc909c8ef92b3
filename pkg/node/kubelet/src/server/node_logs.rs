//! `/logs/`: the node's files below `/var/log`, for `kubectl get --raw /api/v1/nodes/NAME/proxy/logs/`.

use std::fmt::Write as _;
use std::io;
use std::path::Path;

use axum::response::Response;
use bytes::Bytes;
use component_base::task;
use http::{HeaderValue, StatusCode, header};
use tokio::io::AsyncReadExt as _;

use super::query::QueryParameters;
use super::responses::{streamed, text};

pub const DIRECTORY: &str = "/var/log";
const CHUNK: usize = 32 << 10;

/// Lists a directory below `root`, or sends a file. Links must stay below `root`.
pub fn serve(root: &Path, parts: &[&str], query: &QueryParameters) -> Response {
    if query.get("query").is_some() {
        return text(StatusCode::NOT_IMPLEMENTED, "Coracle does not query the journal: use journalctl on the node");
    }
    let path = parts.join("/");
    let is_inside = |found: &Path| root.canonicalize().is_ok_and(|root| found.starts_with(root));
    let directory = root.join(&path).canonicalize().ok().filter(|found| found.is_dir() && is_inside(found));
    let answer = match directory {
        Some(directory) => list(&directory),
        None => kubelet_volumes::volumes::open_file_inside(root, &path).map(send),
    };
    answer.unwrap_or_else(|_| text(StatusCode::NOT_FOUND, "404 page not found"))
}

fn list(directory: &Path) -> io::Result<Response> {
    let name = |entry: std::fs::DirEntry| {
        let slash = if entry.file_type().is_ok_and(|kind| kind.is_dir()) { "/" } else { "" };
        let name =
            entry.file_name().to_string_lossy().replace('&', "&amp;").replace('<', "&lt;").replace('"', "&quot;");
        name + slash
    };
    let mut names: Vec<String> = std::fs::read_dir(directory)?.flatten().map(name).collect();
    names.sort();
    let mut page = "<pre>\n".to_owned();
    for name in names {
        // Writing to a String cannot fail.
        let _ = writeln!(page, "<a href=\"./{name}\">{name}</a>");
    }
    let mut answer = text(StatusCode::OK, &(page + "</pre>\n"));
    answer.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static("text/html; charset=utf-8"));
    Ok(answer)
}

fn send(file: std::fs::File) -> Response {
    let (sender, pieces) = tokio::sync::mpsc::channel(2);
    task::spawn(async move {
        let mut file = tokio::fs::File::from_std(file);
        loop {
            let mut piece = Vec::with_capacity(CHUNK);
            let read = file.read_buf(&mut piece).await;
            let is_last = !matches!(read, Ok(1..));
            if sender.send(read.map(|_| Bytes::from(piece))).await.is_err() || is_last {
                return;
            }
        }
    });
    text(StatusCode::OK, "").map(|_| streamed(pieces))
}

#[cfg(test)]
mod tests {
    use http_body_util::BodyExt as _;

    use super::*;

    #[tokio::test]
    async fn only_files_below_the_directory_are_served() {
        let root = tempfile::tempdir().expect("a directory");
        std::fs::write(root.path().join("a<b"), "line\n").expect("written");
        std::os::unix::fs::symlink("/etc", root.path().join("out")).expect("a link");
        let get = |parts: &[&str]| serve(root.path(), parts, &QueryParameters::parse(""));
        let body = async |parts: &[&str]| get(parts).into_body().collect().await.expect("a body").to_bytes();
        assert_eq!(body(&["a<b"]).await, "line\n");
        assert!(String::from_utf8_lossy(&body(&[]).await).contains(">a&lt;b</a>"));
        for outside in [&["out"][..], &["out", "passwd"], &[".."], &["", "etc", "passwd"]] {
            assert_eq!(get(outside).status(), StatusCode::NOT_FOUND, "{outside:?}");
        }
    }
}
