//! Removes Coracle from all machines of the file.

use futures::future::{LocalBoxFuture, join_all};

use crate::facts::MachineFacts;
use crate::file::Machine;
use crate::{Error, Fleet};

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum DataFate {
    Delete,
    Keep,
}

impl Fleet<'_> {
    /// Names the data of each machine, and lets the user `decide`. Returns false if the user gives no answer.
    pub fn reset<'a>(&'a self, decide: &'a dyn Fn() -> Option<DataFate>) -> LocalBoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let (found, mut problems) = self.inspect().await;
            // Its own programs would remove it, and those may delete data that is to be kept.
            for (machine, facts) in &found {
                problems.extend(facts.check_release().err().map(|refusal| format!("{}: {refusal}", machine.address())));
            }
            Error::unless_empty(problems)?;

            let work = async {
                for (machine, facts) in &found {
                    self.show_data(machine, facts).await?;
                }
                let Some(fate) = decide() else { return Ok(false) };
                // The lock may have been lost while the question was open.
                tokio::task::yield_now().await;

                let outcomes =
                    join_all(found.iter().map(|(machine, facts)| self.uninstall(machine, facts, fate))).await;
                outcomes.into_iter().collect::<Result<(), _>>().map(|()| true)
            };
            self.lock().await?.guard(work).await
        })
    }

    async fn show_data(&self, machine: &Machine, facts: &MachineFacts) -> Result<(), Error> {
        let listed = self.in_time(machine, machine.login.call("list_data", &[&facts.data_dir])).await?;
        for line in listed.lines() {
            self.tell(machine, format!("holds {}", line.trim().replace(char::is_control, "")));
        }
        if listed.is_empty() {
            self.tell(machine, format!("holds no volumes or snapshots in {}", facts.data_dir));
        }
        Ok(())
    }

    async fn uninstall(&self, machine: &Machine, facts: &MachineFacts, fate: DataFate) -> Result<(), Error> {
        let (flag, done) = match fate {
            DataFate::Delete => ("--purge", "uninstalled"),
            DataFate::Keep => ("--keep-data", "uninstalled; its data and settings stay"),
        };
        self.in_time(machine, machine.login.call("uninstall", &[&facts.data_dir, &facts.places.run_dir, flag])).await?;
        self.tell(machine, done);
        Ok(())
    }
}
