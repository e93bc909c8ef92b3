//! The network's crates, mostly in real network namespaces.
//!
//! They share a program, because they link the same libraries. Namespaces are named after the process, so each test
//! needs its own, as nextest provides.

#![allow(clippy::unwrap_used, reason = "a failed expectation is what a test is for")]
#![allow(clippy::disallowed_methods, reason = "only tests run this code")]

mod cni;
mod dns {
    mod names;
    mod stand_ins;
}
mod overlay {
    mod follow;
    mod kernel;
    mod tables;
    mod wireguard;
}
mod proxy {
    mod kernel;
    mod packets;
    mod rules;
}
mod virtual_ip;
