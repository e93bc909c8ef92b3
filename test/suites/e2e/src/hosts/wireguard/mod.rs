//! The encrypted pod network. The hosts run Debian's `wireguard-go`; `test/suites/machine` tests the kernel's WireGuard.

pub mod behind_nat;
pub mod change;
pub mod tools;
