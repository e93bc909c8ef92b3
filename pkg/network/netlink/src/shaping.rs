//! Limits for the rate of an interface. The kernel can delay only outgoing packets, so incoming ones take a detour through
//! an `ifb` device.

use futures::StreamExt as _;
use rtnetlink::packet_core::{
    DefaultNla, NLM_F_ACK, NLM_F_CREATE, NLM_F_REPLACE, NLM_F_REQUEST, NetlinkMessage, NetlinkPayload,
};
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::packet_route::link::InfoKind;
use rtnetlink::packet_route::tc::{TcAttribute, TcHandle, TcMessage, TcOption};
use rtnetlink::{LinkMessageBuilder, LinkUnspec};

use crate::error::allow;
use crate::{Error, Netlink};

/// The kernel's numbers, from `pkt_sched.h` and `if_ether.h`.
const TCA_TBF_PARMS: u16 = 1;
const TCA_TBF_RATE64: u16 = 4;
const TCA_TBF_BURST: u16 = 6;
const TC_LINKLAYER_ETHERNET: u8 = 1;
const ETH_P_ALL: u16 = 3;
/// The bucket and the queue each hold a tenth of a second, within these sizes. The largest packet must fit.
const BURST_MIN: u64 = 68 << 10;
const BURST_MAX: u64 = 16 << 20;

impl Netlink {
    /// Limits what an interface sends, with a token bucket.
    pub async fn limit_sending(&self, index: u32, bits_per_second: u64) -> Result<(), Error> {
        let mut message = TcMessage::with_index(index.cast_signed());
        message.header.parent = TcHandle::ROOT;
        message.attributes = vec![TcAttribute::Kind("tbf".into()), TcAttribute::Options(bucket(bits_per_second))];
        let mut request = NetlinkMessage::from(RouteNetlinkMessage::NewQueueDiscipline(message));
        request.header.flags = NLM_F_REQUEST | NLM_F_ACK | NLM_F_CREATE | NLM_F_REPLACE;

        let failed = || Error::refused("adding the queue tbf");
        let mut answers = self.handle.clone().request(request).map_err(failed())?;
        match answers.next().await.map(|answer| answer.payload) {
            Some(NetlinkPayload::Error(error)) if error.code.is_some() => {
                Err(failed()(rtnetlink::Error::NetlinkError(error)))
            }
            _ => Ok(()),
        }
    }

    /// Limits what a new interface receives. This creates the device `detour`, which the caller must delete.
    pub async fn limit_receiving(&self, index: u32, detour: &str, bits_per_second: u64) -> Result<(), Error> {
        let device = LinkMessageBuilder::<LinkUnspec>::new_with_info_kind(InfoKind::Ifb).name(detour.to_owned()).up();
        let added = self.handle.link().add(device.build()).execute().await;
        allow(added, &[Error::EXISTS]).map_err(Error::refused("creating an ifb device"))?;
        let detour = self.require(detour).await?.index;
        self.limit_sending(detour, bits_per_second).await?;

        let failed = || Error::refused("redirecting packets to an ifb device");
        self.handle.qdisc().add(index.cast_signed()).ingress().execute().await.map_err(failed())?;
        let filter = self.handle.traffic_filter(index.cast_signed()).add().ingress().protocol(ETH_P_ALL.to_be());
        filter.redirect(detour).map_err(failed())?.execute().await.map_err(failed())
    }
}

fn bucket(bits_per_second: u64) -> Vec<TcOption> {
    let rate = bits_per_second.div_ceil(8);
    let narrow = |value: u64| u32::try_from(value).unwrap_or(u32::MAX).to_ne_bytes();
    let burst = narrow((rate / 10).clamp(BURST_MIN, BURST_MAX));

    // The fields rate.linklayer, rate.rate and limit of `struct tc_tbf_qopt`.
    let mut parameters = vec![0; 36];
    parameters[1] = TC_LINKLAYER_ETHERNET;
    parameters[8..12].copy_from_slice(&narrow(rate));
    parameters[24..28].copy_from_slice(&burst);

    let all = [(TCA_TBF_PARMS, parameters), (TCA_TBF_RATE64, rate.to_ne_bytes().into()), (TCA_TBF_BURST, burst.into())];
    all.map(|(kind, value)| TcOption::Other(DefaultNla::new(kind, value))).into()
}
