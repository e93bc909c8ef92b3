//! kubectl for the actions of a scenario, and waits that do without it: each start of kubectl costs a tenth of a second.

mod query;

use std::ops::Deref;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow, ensure};
use testkit::{HANG_LIMIT, Wait};

use self::query::Query;
pub use self::query::items;
use crate::conformance_client;

/// A check gives up its request after this time, because the server may have lost its power.
const REQUEST_LIMIT: Duration = Duration::from_secs(10);

/// kubectl with the credentials of one user.
#[derive(Clone, Debug)]
pub struct Kubectl {
    program: conformance::kubectl::Kubectl,
    kubeconfig: PathBuf,
}

impl Deref for Kubectl {
    type Target = conformance::kubectl::Kubectl;

    fn deref(&self) -> &Self::Target {
        &self.program
    }
}

impl Kubectl {
    pub fn new(kubeconfig: &Path) -> Self {
        Self { program: conformance::kubectl::Kubectl::new(kubeconfig), kubeconfig: kubeconfig.to_owned() }
    }

    /// Waits until the output of `kubectl <line>` satisfies `good`, and returns it. The state must last.
    pub fn until(&self, line: &str, good: impl Fn(&str) -> bool + Sync) -> anyhow::Result<String> {
        self.within(HANG_LIMIT, line, good)
    }

    /// The same where the time is the claim of the test.
    pub fn within(&self, limit: Duration, line: &str, good: impl Fn(&str) -> bool + Sync) -> anyhow::Result<String> {
        self.observe(limit, line, |output| {
            let output = output?;
            ensure!(good(&output), "kubectl {line} still answers {:?}", output.trim());
            Ok(output)
        })
    }

    /// Waits until `kubectl <line>` succeeds, and returns its output.
    pub fn until_ok(&self, line: &str) -> anyhow::Result<String> {
        self.until(line, |_| true)
    }

    /// Gives `check` the output or the error of `kubectl <line>` until it succeeds. For the lines that [`Query`]
    /// understands, a watch says when to look again, and this process makes the output.
    pub fn observe<T: Send>(
        &self,
        limit: Duration,
        line: &str,
        mut check: impl FnMut(anyhow::Result<String>) -> anyhow::Result<T> + Send,
    ) -> anyhow::Result<T> {
        let query = Query::parse(line);
        let wait = || {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
            let look = async || check(self.look(query.as_ref(), line).await);
            runtime.block_on(self.wait_for(query.as_ref()).within(limit).until(look))
        };
        // The caller's thread may have a runtime of its own.
        std::thread::scope(|scope| scope.spawn(wait).join()).map_err(|_| anyhow!("the check panicked"))?
    }

    fn wait_for(&self, query: Option<&Query>) -> Wait<'static> {
        let Some(url) = query.and_then(Query::watch_url) else { return Wait::polling() };
        let kubeconfig = self.kubeconfig.clone();
        let connect = move || {
            let kubeconfig = kubeconfig.clone();
            async move { conformance_client(&kubeconfig).await }
        };
        Wait::on(conformance::wait::changes(connect, url))
    }

    async fn look(&self, query: Option<&Query>, line: &str) -> anyhow::Result<String> {
        let Some(query) = query.filter(|query| query.has_known_output()) else { return self.run(line) };
        // Like kubectl, each look reads the kubeconfig and connects anew: a restart may have changed both.
        let answer = async { query.answer(&conformance_client(&self.kubeconfig).await?).await };
        let answer = tokio::time::timeout(REQUEST_LIMIT, answer).await;
        answer.context("no answer in time").flatten().with_context(|| format!("kubectl {line}"))
    }

    /// Waits until the pod that `get` asks for has succeeded, and returns what its first container has written to
    /// `/dev/termination-log`. The log of a container that ends may be incomplete: see [`conformance::logs`].
    pub fn termination_message(&self, limit: Duration, get: &str) -> anyhow::Result<String> {
        self.within(limit, &format!("{get} -o jsonpath={{.status.phase}}"), |phase| phase == "Succeeded")?;
        self.run(&format!("{get} -o jsonpath={{.status.containerStatuses[0].state.terminated.message}}"))
    }

    /// Tries until the cluster accepts the write. An attempt that timed out may have taken effect.
    pub fn create_config_map(&self, limit: Duration, name: &str) -> anyhow::Result<()> {
        self.observe(limit, &format!("--request-timeout=5s create configmap {name}"), |outcome| match outcome {
            Err(error) if error.to_string().contains("already exists") => Ok(()),
            outcome => outcome.map(drop),
        })
    }

    /// Fails unless the server says that this object, such as `configmap one`, does not exist.
    pub fn lacks(&self, object: &str) -> anyhow::Result<()> {
        let refusal = self.refused(&format!("get {object}"))?;
        ensure!(refusal.contains("(NotFound)"), "kubectl get {object}: {refusal}");
        Ok(())
    }
}

/// [`Wait::polling`], for what no watch shows: files, processes, traffic and the commands of hosts.
pub fn eventually<T>(attempt: impl FnMut() -> anyhow::Result<T>) -> anyhow::Result<T> {
    Wait::polling().until_blocking(attempt)
}
