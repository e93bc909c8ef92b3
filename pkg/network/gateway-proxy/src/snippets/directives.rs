//! A snippet in the form that requests read.

use http::{HeaderName, HeaderValue, StatusCode};
use ipnet::IpNet;
use regex::bytes::Regex;

use crate::rewrites::RewriteTarget;
use crate::variables::VariableTemplate;

#[derive(Debug, Default)]
pub struct Snippet {
    pub(super) text: String,
    pub(super) top: DirectiveBlock,
    pub(super) locations: Vec<(LocationMatch, DirectiveBlock)>,
}

impl Snippet {
    pub fn text(&self) -> &str {
        &self.text
    }

    /// Whether it refuses some requests.
    pub fn denies(&self) -> bool {
        let refuses =
            |action: &RewriteAction| matches!(action, RewriteAction::Return(status, _) if status.as_u16() >= 400);
        self.blocks().any(|block| block.access.iter().any(|rule| !rule.allows) || block.actions.iter().any(refuses))
    }

    fn blocks(&self) -> impl Iterator<Item = &DirectiveBlock> {
        self.locations.iter().map(|(_, block)| block).chain([&self.top])
    }
}

#[derive(Debug)]
pub enum LocationMatch {
    Exact(String),
    Prefix { start: String, stops_patterns: bool },
    Pattern(Regex),
}

/// The directives of a server or a location.
#[derive(Debug, Default)]
pub struct DirectiveBlock {
    pub actions: Vec<RewriteAction>,
    /// The first rule that has the client's address counts.
    pub access: Vec<AccessRule>,
    /// `proxy_set_header`. An empty value removes the header, here and in `replaced`.
    pub request_headers: Vec<HeaderTemplate>,
    /// `add_header`, each with whether errors get it too.
    pub added: Vec<(HeaderTemplate, bool)>,
    /// `more_set_headers` and `more_clear_headers`.
    pub replaced: Vec<HeaderTemplate>,
    /// `proxy_hide_header`.
    pub hidden: Vec<HeaderName>,
    /// `default_type`, for the text of a `return`.
    pub content_type: Option<HeaderValue>,
}

pub type HeaderTemplate = (HeaderName, VariableTemplate);

#[derive(Debug)]
pub struct AccessRule {
    pub allows: bool,
    /// `None` for all.
    pub range: Option<IpNet>,
}

#[derive(Debug)]
pub enum RewriteAction {
    /// The text is the location of a redirect, or else the body.
    Return(StatusCode, VariableTemplate),
    Rewrite(Regex, RewriteTarget, RewriteFlag),
}

#[derive(Clone, Copy, Debug, Eq, PartialEq)]
pub enum RewriteFlag {
    None,
    Last,
    Break,
    Redirect(StatusCode),
}
