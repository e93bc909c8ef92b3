//! Adds the cluster's `routed-networks` to an agent's own.

use ipnet::IpNet;
use tokio::sync::watch;

/// Sets `all` at once, so that the node starts with the right rules. The future keeps it up to date.
pub fn follow(
    own: Vec<IpNet>,
    mut of_cluster: watch::Receiver<Vec<IpNet>>,
    all: watch::Sender<Vec<IpNet>>,
) -> impl Future<Output = ()> {
    publish(&own, &of_cluster.borrow_and_update(), &all);
    async move {
        while of_cluster.changed().await.is_ok() {
            publish(&own, &of_cluster.borrow_and_update(), &all);
        }
    }
}

/// An equal list wakes nobody, because the receivers would recreate their tables.
fn publish(own: &[IpNet], of_cluster: &[IpNet], all: &watch::Sender<Vec<IpNet>>) {
    let networks = IpNet::aggregate(&[own, of_cluster].concat());
    if *all.borrow() != networks {
        tracing::info!(?networks, "these further networks may reach pods and cluster IPs");
        all.send_replace(networks);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn the_clusters_networks_come_and_go_and_the_own_ones_stay() {
        let [own, vpn] = ["10.8.0.0/24", "100.64.0.0/10"].map(|text| text.parse::<IpNet>().unwrap());
        let (cluster, of_cluster) = watch::channel(vec![vpn]);
        let (sender, mut all) = watch::channel(Vec::new());
        let mut following = Box::pin(follow(vec![own], of_cluster, sender));
        assert_eq!(*all.borrow_and_update(), [own, vpn]);

        for (networks, expected) in [(vec![vpn], None), (vec![], Some(vec![own])), (vec![vpn], Some(vec![own, vpn]))] {
            cluster.send_replace(networks);
            assert!(following.as_mut().now_or_never().is_none());
            assert_eq!(all.has_changed().unwrap().then(|| all.borrow_and_update().clone()), expected);
        }
    }
}
