//! The Helm release `shop`: what its owner does to it, and what it answers.

use std::time::Duration;

use anyhow::{Context as _, ensure};
use k8s_openapi::jiff::Timestamp;

use super::history::{Database, History, ShopState};
use super::plan::{Fault, GoodUpgrade};
use crate::helm::Helm;
use crate::hosts::Host;
use crate::kubectl::Kubectl;

/// The tables are the large one.
pub const DATABASE_CLAIMS: [&str; 3] = ["data-db-0", "wal-db-0", "tables-db-0"];
pub const UPLOADS_CLAIM: &str = "uploads";
/// Enough that the backup of the database ends in a later second than that of the uploads.
const BALLAST_BYTES: u32 = 12 << 20;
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

    /// Waits until the application in this namespace works, and returns its first answer.
    pub fn state_in(&self, namespace: &str) -> anyhow::Result<ShopState> {
        self.k.observe(ANSWER_LIMIT, &request(namespace, ""), |answer| {
            ShopState::parse(&answer.context("the application does not work")?)
        })
    }

    /// Waits for this state of the original, after an action that `began` at that time.
    fn expect(&mut self, began: Timestamp, state: ShopState) -> anyhow::Result<()> {
        self.k.within(ANSWER_LIMIT, &request("shop", ""), |answer| {
            ShopState::parse(answer).is_ok_and(|it| it == state)
        })?;
        self.history.record(began, state);
        Ok(())
    }

    fn expect_database(&mut self, began: Timestamp, version: u32, orders: Vec<u32>) -> anyhow::Result<()> {
        self.expect(began, ShopState { database: Database { version, orders }, ..self.history.last() })
    }

    /// Adds an order to the application in this namespace, and returns its number.
    pub fn order_in(&mut self, namespace: &str) -> anyhow::Result<u32> {
        let number = self.next_number();
        self.k.within(ANSWER_LIMIT, &request(namespace, &format!("?{number}")), |_| true)?;
        Ok(number)
    }

    pub fn order(&mut self) -> anyhow::Result<()> {
        let (began, mut state) = (Timestamp::now(), self.history.last());
        let number = self.order_in("shop")?;
        state.database.orders.push(number);
        state.uploads.push(number);
        self.expect(began, state)
    }

    /// Gives the next backup of the database much to read.
    pub fn grow_tables(&self) -> anyhow::Result<()> {
        self.k
            .run(&format!("-n shop exec db-0 -- sh -c 'head -c {BALLAST_BYTES} /dev/urandom >/tables/ballast'"))
            .map(drop)
    }

    /// Afterwards the database needs another segment of its WAL than before.
    pub fn delete_orders(&mut self) -> anyhow::Result<()> {
        let began = Timestamp::now();
        let commands = r#"-c "select pg_switch_wal()" -c "delete from orders" -c checkpoint"#;
        self.k.run(&format!(
            "-n shop exec db-0 -- sh -c '/usr/lib/postgresql/*/bin/psql -h 127.0.0.1 -U admin -d postgres {commands}'"
        ))?;
        self.expect_database(began, self.history.last().database.version, Vec::new())
    }

    pub fn install(&mut self) -> anyhow::Result<()> {
        let began = Timestamp::now();
        self.helm.run("install shop ./shop --create-namespace --set version=1")?;
        self.expect(began, ShopState { database: Database { version: 1, orders: Vec::new() }, uploads: Vec::new() })
    }

    /// Helm deletes the PVC of the uploads, and leaves those of the database.
    pub fn uninstall(&self) -> anyhow::Result<()> {
        self.helm.run("uninstall shop")?;
        self.k.until("-n shop get pods -l app -o name", str::is_empty)?;
        self.k.until("get pv -o jsonpath={..claimRef.name}", |all| !all.contains(UPLOADS_CLAIM)).map(drop)
    }

    pub fn upgrade(&mut self, upgrade: GoodUpgrade) -> anyhow::Result<()> {
        let (began, version) = (Timestamp::now(), self.next_number());
        self.helm
            .run(&format!("upgrade shop ./shop --set version={version},newPassword={}", upgrade.changes_password))?;
        self.expect_database(began, version, self.history.last().database.orders)
    }

    /// Changes only a ConfigMap, and returns its new text.
    pub fn change_banner(&mut self) -> anyhow::Result<String> {
        let (version, banner) = (self.history.last().database.version, self.next_number());
        self.helm.run(&format!("upgrade shop ./shop --no-hooks --set version={version},banner={banner}"))?;
        Ok(banner.to_string())
    }

    pub fn banner(&self) -> anyhow::Result<String> {
        self.k.run("-n shop get configmap banner -o jsonpath={.data.text}")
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
            Fault::DeletesOrders | Fault::ReplacesStatefulSet => self.expect_database(began, version, Vec::new()),
            Fault::BreaksSchema | Fault::HookFails | Fault::ForgetsPassword => {
                self.k.until(READY, |ready| ready != "1").map(drop)
            }
        }
    }

    pub fn roll_back(&self) -> anyhow::Result<()> {
        self.helm.run("rollback shop --no-hooks").map(drop)
    }

    /// Helm must take the version that runs for the deployed one, or its next upgrade starts from wrong values.
    pub fn check_helm(&self) -> anyhow::Result<()> {
        let (release, version) = (self.helm.json("status shop")?, self.history.last().database.version);
        let (status, values) = (&release["info"]["status"], &release["config"]);
        ensure!(status == "deployed" && values["version"] == version, "{version} runs, but Helm has {status} {values}");
        Ok(())
    }
}
