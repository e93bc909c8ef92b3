//! The Helm release `shop`: what its owner does to it, and what it answers.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;

use super::history::{History, ShopState};
use super::plan::{Fault, GoodUpgrade};
use crate::helm::Helm;
use crate::hosts::Host;
use crate::kubectl::Kubectl;

/// The time for the application to give the right answer. A wrong recovery takes this long to fail.
const ANSWER_LIMIT: Duration = Duration::from_secs(120);
const READY: &str = "-n shop get deployment web -o jsonpath={.status.readyReplicas}";

pub struct Shop {
    pub k: Kubectl,
    helm: Helm,
    pub history: History,
    /// The last number that a version or an order has got.
    counter: u32,
}

fn helm_with_chart(server: &Host) -> anyhow::Result<Helm> {
    let helm = Helm::new(server.kubeconfig_at(&server.address)?, "shop")?;
    helm.write_chart("shop", include_str!("chart.yaml"))?;
    Ok(helm)
}

/// The request goes through the Service, so only a Ready pod answers.
fn request(namespace: &str, query: &str) -> String {
    format!("get --raw /api/v1/namespaces/{namespace}/services/web:8080/proxy/cgi-bin/orders{query}")
}

impl Shop {
    pub fn new(server: &Host) -> anyhow::Result<Self> {
        Ok(Self { k: server.kubectl()?, helm: helm_with_chart(server)?, history: History::default(), counter: 1 })
    }

    pub fn connect_to(&mut self, server: &Host) -> anyhow::Result<()> {
        (self.k, self.helm) = (server.kubectl()?, helm_with_chart(server)?);
        Ok(())
    }

    fn next_number(&mut self) -> u32 {
        self.counter += 1;
        self.counter
    }

    /// Waits until the application in this namespace is Ready, and in one of these states.
    pub fn expect_in(&self, namespace: &str, states: &[ShopState]) -> anyhow::Result<ShopState> {
        self.k.observe(ANSWER_LIMIT, &request(namespace, ""), |answer| {
            let state = ShopState::parse(&answer.context("the application does not work")?)?;
            ensure!(states.contains(&state), "the application has {state:?}, which is none of {states:?}");
            Ok(state)
        })
    }

    /// The same for the original, after an action that `began` at that time.
    pub fn expect(&mut self, began: Timestamp, states: &[ShopState]) -> anyhow::Result<()> {
        let state = self.expect_in("shop", states)?;
        self.history.record(began, state);
        Ok(())
    }

    fn expect_breakage(&mut self) -> anyhow::Result<()> {
        self.k.until(READY, |ready| ready != "1")?;
        self.history.record_breakage();
        Ok(())
    }

    /// Adds an order to the application in this namespace, and returns its number.
    pub fn order_in(&mut self, namespace: &str) -> anyhow::Result<u32> {
        let number = self.next_number();
        self.k.within(ANSWER_LIMIT, &request(namespace, &format!("?{number}")), |_| true)?;
        Ok(number)
    }

    pub fn order(&mut self) -> anyhow::Result<()> {
        let (began, mut state) = (Timestamp::now(), self.history.last()?);
        state.orders.push(self.order_in("shop")?);
        self.expect(began, &[state])
    }

    /// On the PVC of an earlier installation, the new password does not fit.
    pub fn install(&mut self, has_old_claim: bool) -> anyhow::Result<()> {
        let began = Timestamp::now();
        self.helm.run("install shop ./shop --create-namespace --set version=1")?;
        if has_old_claim {
            return self.k.until("-n shop get pod db-0 -o jsonpath={.status.phase}", |it| it == "Running").map(drop);
        }
        self.expect(began, &[ShopState { version: 1, orders: Vec::new() }])
    }

    /// The last state does not end here, because later backups still have its data.
    pub fn uninstall(&mut self, deletes_claim: bool) -> anyhow::Result<()> {
        self.helm.run("uninstall shop")?;
        self.k.until("-n shop get pods -l app -o name", str::is_empty)?;
        if deletes_claim {
            self.k.run("-n shop delete pvc data-db-0")?;
        }
        Ok(())
    }

    pub fn upgrade(&mut self, upgrade: GoodUpgrade) -> anyhow::Result<()> {
        let (began, version) = (Timestamp::now(), self.next_number());
        self.helm
            .run(&format!("upgrade shop ./shop --set version={version},newPassword={}", upgrade.changes_password))?;
        self.expect(began, &[ShopState { version, ..self.history.last()? }])
    }

    pub fn upgrade_badly(&mut self, fault: Fault) -> anyhow::Result<()> {
        let (began, version) = (Timestamp::now(), self.next_number());
        let values = match fault {
            Fault::DeletesOrders => "migration=deletes-orders",
            Fault::BreaksSchema => "migration=breaks-schema",
            Fault::HookFails => "migration=fails",
            Fault::ReplacesStatefulSet => "migration=deletes-orders,size=200Mi",
            Fault::ForgetsPassword => "migration=forgets-password,newPassword=true",
        };
        if fault == Fault::ReplacesStatefulSet {
            self.k.run("-n shop delete statefulset db --cascade=orphan")?;
        }

        let upgraded = self.helm.run(&format!("upgrade shop ./shop --set version={version},{values}"));
        ensure!(upgraded.is_err() == (fault == Fault::HookFails), "the upgrade has ended with {upgraded:?}");
        match fault {
            Fault::DeletesOrders | Fault::ReplacesStatefulSet => {
                self.expect(began, &[ShopState { version, orders: Vec::new() }])
            }
            Fault::BreaksSchema | Fault::HookFails | Fault::ForgetsPassword => self.expect_breakage(),
        }
    }

    /// Every migration has changed the schema, so the old version does not work after this.
    pub fn roll_back(&mut self) -> anyhow::Result<()> {
        self.helm.run("rollback shop")?;
        self.expect_breakage()
    }

    /// Helm must take the version that runs for the deployed one, or its next upgrade starts from wrong values.
    pub fn check_helm(&self) -> anyhow::Result<()> {
        let (release, version) = (self.helm.json("status shop")?, self.history.last()?.version);
        let (status, values) = (&release["info"]["status"], &release["config"]);
        ensure!(status == "deployed" && values["version"] == version, "{version} runs, but Helm has {status} {values}");
        Ok(())
    }
}
