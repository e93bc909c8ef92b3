//! Names of container images.

use std::sync::Arc;

use super::{Function, of};
use crate::failure::{EvalError, Outcome};
use crate::run::{CostMeter, one};
use crate::value::Value;

pub const TABLE: &[Function] = &[
    of("image", image, one),
    of("isImage", is_image, one),
    of("containsDigest", |_, args| receiver(args).map(|image| Value::Bool(!image.digest.is_empty())), one),
    of("registry", |_, args| part(args, |image| &image.registry), one),
    of("repository", |_, args| part(args, |image| &image.repository), one),
    of("tag", |_, args| part(args, |image| &image.tag), one),
    of("digest", |_, args| part(args, |image| &image.digest), one),
    of(
        "identifier",
        |_, args| part(args, |image| if image.digest.is_empty() { &image.tag } else { &image.digest }),
        one,
    ),
];

const DEFAULT_REGISTRY: &str = "index.docker.io";

/// The parts of a name, which has either a digest or a tag.
#[derive(Debug, PartialEq, Eq)]
pub struct ImageReference {
    registry: String,
    repository: String,
    tag: String,
    digest: String,
}

impl ImageReference {
    fn parse(text: &str) -> Option<Self> {
        let (name, digest) = text.split_once('@').map_or((text, None), |(name, digest)| (name, Some(digest)));
        if digest.is_some_and(|digest| !is_digest(digest)) {
            return None;
        }
        // A colon before the last slash belongs to the registry.
        let (name, tag) = match name.rsplit_once(':') {
            Some((name, tag)) if !tag.contains('/') => (name, Some(tag)),
            _ => (name, None),
        };
        if tag.is_some_and(|tag| !is_made_of(tag, 1, 127, |c| c.is_ascii_alphanumeric() || b"_-.".contains(&c))) {
            return None;
        }
        let (registry, repository) = match name.split_once('/') {
            Some((first, rest)) if first.contains(['.', ':']) || first == "localhost" => (first, rest),
            _ => (DEFAULT_REGISTRY, name),
        };
        let is_known = |c: u8| c.is_ascii_lowercase() || c.is_ascii_digit() || b"_-./".contains(&c);
        if !is_made_of(repository, 2, 255, is_known) || repository.split('/').any(str::is_empty) {
            return None;
        }
        let registry = if registry == "docker.io" { DEFAULT_REGISTRY } else { registry };
        let is_official = registry == DEFAULT_REGISTRY && !repository.contains('/');
        Some(Self {
            registry: registry.to_owned(),
            repository: format!("{}{repository}", if is_official { "library/" } else { "" }),
            tag: if digest.is_some() { "" } else { tag.unwrap_or("latest") }.to_owned(),
            digest: digest.unwrap_or_default().to_owned(),
        })
    }
}

fn is_made_of(text: &str, least: usize, most: usize, is_known: impl Fn(u8) -> bool) -> bool {
    (least..=most).contains(&text.len()) && text.bytes().all(is_known)
}

fn is_digest(text: &str) -> bool {
    text.strip_prefix("sha256:").is_some_and(|hex| is_made_of(hex, 64, 64, |c| matches!(c, b'0'..=b'9' | b'a'..=b'f')))
}

fn image<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::String(text)] = args else { return Err(EvalError::Misfit) };
    let image = ImageReference::parse(text)
        .ok_or_else(|| EvalError::error(format!("could not parse reference: {}", &**text)))?;
    Ok(Value::Image(Arc::new(image)))
}

fn is_image<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::String(text)] = args else { return Err(EvalError::Misfit) };
    Ok(Value::Bool(ImageReference::parse(text).is_some()))
}

fn receiver<'v>(args: &'v [Value<'_>]) -> Result<&'v ImageReference, EvalError> {
    match args {
        [Value::Image(image)] => Ok(image),
        _ => Err(EvalError::Misfit),
    }
}

fn part<'a>(args: &[Value<'a>], find: fn(&ImageReference) -> &String) -> Outcome<'a> {
    receiver(args).map(|image| Value::text(find(image).as_str()))
}
