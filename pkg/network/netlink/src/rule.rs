//! Rules of policy routing, which `ip rule` shows. Unlike those of nftables, they outlast the reload of a firewall.

use std::net::IpAddr;

use families::{Family, HasFamily as _};
use futures::TryStreamExt as _;
use ipnet::IpNet;
use rtnetlink::IpVersion;
use rtnetlink::packet_route::AddressFamily;
use rtnetlink::packet_route::route::{RouteAttribute, RouteFlags, RouteHeader, RouteProtocol};
use rtnetlink::packet_route::rule::{RuleAction, RuleAttribute, RuleMessage};

use crate::error::allow;
use crate::route::through;
use crate::{Error, Netlink};

/// A way for forwarded packets that lack a mark, which takes the place of their usual route.
#[derive(Clone, Copy, Debug)]
pub struct Diversion {
    pub range: IpNet,
    /// The bit of the packets that keep their usual route.
    pub mark: u32,
    /// The others go to this address on this link.
    pub gateway: IpAddr,
    pub link: u32,
}

/// The two rules come just before that of the main table, so the rules of other programs keep their effect.
const OWN_PACKETS: u32 = 32_742;
const UNMARKED_PACKETS: u32 = 32_743;
const TABLE: u32 = 32_743;

impl Netlink {
    /// Sets the only diversion of its family.
    pub async fn divert(&self, diversion: Diversion) -> Result<(), Error> {
        let Diversion { range, mark, gateway, link } = diversion;
        let mut route = through(gateway, range, link);
        route.header.table = RouteHeader::RT_TABLE_UNSPEC;
        route.header.flags |= RouteFlags::Onlink;
        route.attributes.push(RouteAttribute::Table(TABLE));
        let added = self.handle.route().add(route).replace().execute().await;
        added.map_err(Error::refused(format!("adding a route to {range} in table {TABLE}")))?;

        let own = [RuleAttribute::Iifname("lo".to_owned()), RuleAttribute::Table(RouteHeader::RT_TABLE_MAIN.into())];
        let unmarked = [RuleAttribute::FwMark(0), RuleAttribute::FwMask(mark), RuleAttribute::Table(TABLE)];
        self.add_rule(range, OWN_PACKETS, &own).await?;
        self.add_rule(range, UNMARKED_PACKETS, &unmarked).await?;
        self.delete_rules(range.family(), Some(range)).await
    }

    pub async fn end_diversion(&self, family: Family) -> Result<(), Error> {
        match self.delete_rules(family, None).await {
            Err(error) if error.is_unsupported() => Ok(()),
            outcome => outcome,
        }
    }

    async fn add_rule(&self, range: IpNet, priority: u32, attributes: &[RuleAttribute]) -> Result<(), Error> {
        let mut request = self.handle.rule().add().action(RuleAction::ToTable).priority(priority);
        let rule = request.message_mut();
        rule.header.family = if range.family() == Family::V4 { AddressFamily::Inet } else { AddressFamily::Inet6 };
        rule.header.dst_len = range.prefix_len();
        // systemd-networkd deletes the rules of other programs, but not those of the kernel.
        rule.attributes
            .extend([RuleAttribute::Destination(range.network()), RuleAttribute::Protocol(RouteProtocol::Kernel)]);
        rule.attributes.extend_from_slice(attributes);
        allow(request.execute().await, &[Error::EXISTS]).map_err(Error::refused(format!("adding a rule for {range}")))
    }

    /// Deletes our rules, except those for `kept`. The one that diverts goes first.
    async fn delete_rules(&self, family: Family, kept: Option<IpNet>) -> Result<(), Error> {
        let version = if family == Family::V4 { IpVersion::V4 } else { IpVersion::V6 };
        let rules = self.handle.rule().get(version).execute().try_collect::<Vec<_>>().await;
        for rule in rules.map_err(Error::refused("listing rules"))?.into_iter().rev() {
            if own_range(&rule).is_some_and(|range| Some(range) != kept) {
                let deleted = self.handle.rule().del(rule).execute().await;
                allow(deleted, &[Error::NO_ENTRY]).map_err(Error::refused("deleting a rule"))?;
            }
        }
        Ok(())
    }
}

/// The range of a rule, if it is ours.
fn own_range(rule: &RuleMessage) -> Option<IpNet> {
    let has = |attribute| rule.attributes.contains(&attribute);
    let is_own = has(RuleAttribute::Protocol(RouteProtocol::Kernel))
        && (has(RuleAttribute::Priority(OWN_PACKETS)) || has(RuleAttribute::Priority(UNMARKED_PACKETS)));
    rule.attributes.iter().find_map(|attribute| match attribute {
        RuleAttribute::Destination(address) if is_own => IpNet::new(*address, rule.header.dst_len).ok(),
        _ => None,
    })
}
