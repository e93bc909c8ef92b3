//! IP addresses and networks.

use std::fmt;
use std::net::IpAddr;

use super::{Function, of};
use crate::failure::{EvalError, Outcome};
use crate::run::{CostMeter, one, prices};
use crate::value::Value;

pub const TABLE: &[Function] = &[
    of("ip", ip, |args| if matches!(args, [Value::Cidr(_)]) { 1 } else { prices::scan_first(args) }),
    of("isIP", |_, args| is(args, |text| parse_ip(text).is_ok()), prices::scan_first),
    of("ip.isCanonical", is_canonical, prices::scan_twice),
    of("family", |_, args| of_ip(args, |ip| Value::Int(if ip.is_ipv4() { 4 } else { 6 })), one),
    of("isUnspecified", |_, args| of_ip(args, |ip| Value::Bool(ip.is_unspecified())), one),
    of("isLoopback", |_, args| of_ip(args, |ip| Value::Bool(ip.is_loopback())), one),
    of("isLinkLocalMulticast", |_, args| of_ip(args, |ip| Value::Bool(is_local_multicast(ip))), one),
    of("isLinkLocalUnicast", |_, args| of_ip(args, |ip| Value::Bool(is_local_unicast(ip))), one),
    of("isGlobalUnicast", |_, args| of_ip(args, |ip| Value::Bool(is_global_unicast(ip))), one),
    of("cidr", cidr, prices::scan_first),
    of("isCIDR", |_, args| is(args, |text| CidrValue::parse(text).is_ok()), prices::scan_first),
    of("containsIP", contains_ip, prices::contains_address),
    of("containsCIDR", contains_cidr, prices::contains_network),
    of("prefixLength", |_, args| of_network(args, |network| Value::Int(network.length.into())), one),
    of("masked", |_, args| of_network(args, |network| Value::Cidr(network.masked())), one),
];

/// An address with the length of its network prefix.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CidrValue {
    pub address: IpAddr,
    pub length: u8,
}

impl fmt::Display for CidrValue {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address, self.length)
    }
}

fn parse_ip(text: &str) -> Result<IpAddr, EvalError> {
    if text.contains('%') && text.split('%').next().is_some_and(|ip| ip.parse::<IpAddr>().is_ok()) {
        return Err(EvalError::error(format!("IP address {text:?} with zone value is not allowed")));
    }
    let ip: IpAddr = text.parse().map_err(|_| {
        let why = format!("ParseAddr({text:?}): unable to parse IP");
        EvalError::error(format!("IP Address {text:?} parse error during conversion from string: {why}"))
    })?;
    if is_mapped(ip) {
        return Err(EvalError::error(format!("IPv4-mapped IPv6 address {text:?} is not allowed")));
    }
    Ok(ip)
}

/// Whether it is an IPv4 address in IPv6 notation.
fn is_mapped(ip: IpAddr) -> bool {
    matches!(ip, IpAddr::V6(ip) if ip.to_ipv4_mapped().is_some())
}

impl CidrValue {
    fn parse(text: &str) -> Result<Self, EvalError> {
        Self::read(text).map_err(|why| {
            let before = "network address parse error during conversion from string";
            EvalError::error(format!("{before}: {before}: netip.ParsePrefix({text:?}): {why}"))
        })
    }

    fn read(text: &str) -> Result<Self, String> {
        let (address, length) = text.rsplit_once('/').ok_or("no '/'")?;
        let parsed: IpAddr = address.parse().map_err(|_| format!("ParseAddr({address:?}): unable to parse IP"))?;
        let is_number = !length.is_empty() && length.bytes().all(|c| c.is_ascii_digit());
        if !is_number || (length.len() > 1 && length.starts_with('0')) {
            return Err(format!("bad bits after slash: {length:?}"));
        }
        let most = if parsed.is_ipv4() { 32 } else { 128 };
        let length = length.parse().ok().filter(|length| *length <= most).ok_or("prefix length out of range")?;
        if is_mapped(parsed) {
            return Err("IPv4-mapped IPv6 address is not allowed".to_owned());
        }
        Ok(Self { address: parsed, length })
    }

    /// The network without the host part.
    fn masked(self) -> Self {
        let address = match self.address {
            IpAddr::V4(ip) => {
                let mask = u32::MAX.checked_shl(32 - u32::from(self.length)).unwrap_or(0);
                IpAddr::V4((ip.to_bits() & mask).into())
            }
            IpAddr::V6(ip) => {
                let mask = u128::MAX.checked_shl(128 - u32::from(self.length)).unwrap_or(0);
                IpAddr::V6((ip.to_bits() & mask).into())
            }
        };
        Self { address, ..self }
    }

    fn contains(self, address: IpAddr) -> bool {
        self.address.is_ipv4() == address.is_ipv4() && Self { address, length: self.length }.masked() == self.masked()
    }
}

fn is_local_multicast(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.octets()[..3] == [224, 0, 0],
        IpAddr::V6(ip) => ip.segments()[0] & 0xff0f == 0xff02,
    }
}

fn is_local_unicast(ip: IpAddr) -> bool {
    match ip {
        IpAddr::V4(ip) => ip.is_link_local(),
        IpAddr::V6(ip) => ip.segments()[0] & 0xffc0 == 0xfe80,
    }
}

fn is_global_unicast(ip: IpAddr) -> bool {
    let is_broadcast = matches!(ip, IpAddr::V4(ip) if ip.is_broadcast());
    !is_broadcast && !ip.is_unspecified() && !ip.is_loopback() && !ip.is_multicast() && !is_local_unicast(ip)
}

fn ip<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::String(text)] => parse_ip(text).map(Value::Ip),
        [Value::Cidr(network)] => Ok(Value::Ip(network.address)),
        _ => Err(EvalError::Misfit),
    }
}

fn is<'a>(args: &[Value<'a>], holds: fn(&str) -> bool) -> Outcome<'a> {
    match args {
        [Value::String(text)] => Ok(Value::Bool(holds(text))),
        _ => Err(EvalError::Misfit),
    }
}

fn is_canonical<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let [Value::String(text)] = args else { return Err(EvalError::Misfit) };
    Ok(Value::Bool(parse_ip(text)?.to_string() == **text))
}

fn of_ip<'a>(args: &[Value<'a>], find: fn(IpAddr) -> Value<'static>) -> Outcome<'a> {
    match args {
        [Value::Ip(ip)] => Ok(find(*ip)),
        _ => Err(EvalError::Misfit),
    }
}

fn of_network<'a>(args: &[Value<'a>], find: fn(CidrValue) -> Value<'static>) -> Outcome<'a> {
    match args {
        [Value::Cidr(network)] => Ok(find(*network)),
        _ => Err(EvalError::Misfit),
    }
}

fn cidr<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    match args {
        [Value::String(text)] => CidrValue::parse(text).map(Value::Cidr),
        _ => Err(EvalError::Misfit),
    }
}

fn contains_ip<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let (network, ip) = match args {
        [Value::Cidr(network), Value::Ip(ip)] => (network, *ip),
        // Upstream has no specific error for a text that is not an address.
        [Value::Cidr(network), Value::String(text)] => {
            (network, parse_ip(text).map_err(|_| EvalError::error("no such overload"))?)
        }
        _ => return Err(EvalError::Misfit),
    };
    Ok(Value::Bool(network.contains(ip)))
}

fn contains_cidr<'a>(_: &mut CostMeter, args: &[Value<'a>]) -> Outcome<'a> {
    let (network, inner) = match args {
        [Value::Cidr(network), Value::Cidr(inner)] => (network, *inner),
        [Value::Cidr(network), Value::String(text)] => (network, CidrValue::parse(text)?),
        _ => return Err(EvalError::Misfit),
    };
    Ok(Value::Bool(network.length <= inner.length && network.contains(inner.address)))
}
