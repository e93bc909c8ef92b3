"""Stories about Jobs and CronJobs."""

import time

from server import Json
from stories.hollow import START
from stories.stage import has_condition, timestamp
from stories.user import APP, CASCADES, Steps, Verb, WorkloadUser, reference_to

# Schedules name the minutes of this past hour, so a run is due at once and no other becomes due.
HOUR = (START // 3600 - 6) * 3600


class Job(WorkloadUser):
    def spec(self) -> Json:
        spec = {"template": self.template(restartPolicy="Never"), "parallelism": self.one_of(1, 2, 3), "completions": self.one_of(None, 2, 4, 4),
                "backoffLimit": self.one_of(0, 2, 6), "suspend": self.one_of(False, False, True), "podReplacementPolicy": self.one_of(None, "Failed")}
        actions = ["Ignore", "FailJob", "Count"]
        if spec["completions"] and self.one_of(True, False):
            spec |= {"completionMode": "Indexed", "parallelism": self.one_of(2, spec["completions"])}
            if self.one_of(True, False):
                spec |= {"backoffLimitPerIndex": self.one_of(0, 1), "maxFailedIndexes": self.one_of(None, 1), "backoffLimit": None}
                actions.append("FailIndex")
            spec["successPolicy"] = self.one_of(None, None, {"rules": [{"succeededIndexes": "0"}]}, {"rules": [{"succeededCount": 2}]})
        if self.one_of(True, False):
            spec["podFailurePolicy"] = {"rules": [{"action": self.one_of(*actions), "onExitCodes": {"operator": "In", "values": [42]}},
                                                  {"action": self.one_of(*actions), "onPodConditions": [{"type": "DisruptionTarget"}]}]}
        return spec

    def begin(self) -> Steps:
        self.name = self.one_of("web", "web", "w" * 60)
        return super().begin()

    def next_spec(self) -> Json:
        return self.spec()

    def verbs(self) -> list[Verb]:
        if has_condition(self.workload, "Complete") or has_condition(self.workload, "Failed"):
            return [self.recreate, self.expire]
        if self.workload["spec"]["suspend"]:
            return [self.suspend, self.suspend, self.scale]
        return [*[self.end_pod] * 5, self.remove_pod, self.remove_pod, self.suspend, self.scale, self.scale, self.recreate, self.release_pod,
                lambda: self.with_stalled_nodes(self.suspend, self.remove_pod, self.end_pod), lambda: self.change(activeDeadlineSeconds=1)]

    def remove(self, pod: Json) -> Steps:
        # The back-off counts from this report, which lies in the past.
        self.nodes.report(pod, False)
        return super().remove(pod)

    def suspend(self) -> Steps:
        return self.change(suspend=not self.workload["spec"]["suspend"])

    def scale(self) -> Steps:
        spec = self.workload["spec"]
        if spec["completionMode"] != "Indexed":
            yield from self.change(parallelism=self.random.randrange(4))
        elif spec["parallelism"] == spec["completions"]:
            size = self.random.randrange(2, 6)
            yield from self.change(parallelism=size, completions=size)
        else:
            # Among equal pods of different indexes, the peer retires any.
            yield from self.change(parallelism=self.one_of(0, spec["completions"]))

    def release_pod(self) -> Steps:
        if pod := self.running_pod():
            self.stage.patch(pod, {"metadata": {"labels": {"batch.kubernetes.io/controller-uid": None}}})
            yield f"relabel {self.title(pod)}"

    def expire(self) -> Steps:
        yield from self.change(ttlSecondsAfterFinished=0)
        yield from self.begin()


class CronJob(WorkloadUser):
    def schedule(self) -> str:
        return f"{self.stage.step} {time.gmtime(HOUR).tm_hour} * * *"

    def spec(self) -> Json:
        job = {"metadata": {"labels": APP}, "spec": {"backoffLimit": 0, "template": self.template(restartPolicy="Never")}}
        return {"schedule": self.schedule(), "timeZone": "Etc/UTC", "concurrencyPolicy": self.one_of("Allow", "Forbid", "Replace"),
                "successfulJobsHistoryLimit": self.one_of(0, 1, 3), "failedJobsHistoryLimit": self.one_of(0, 1), "jobTemplate": job}

    def verbs(self) -> list[Verb]:
        return [*[self.become_due, self.end_pod] * 4, self.run_by_hand, self.delete_job, self.recreate,
                lambda: self.change(suspend=not self.workload["spec"]["suspend"]), lambda: self.change(startingDeadlineSeconds=self.one_of(60, 80000, None))]

    def become_due(self) -> Steps:
        # After a new schedule, the peer would sleep until its next time. The end of a suspension wakes it.
        before = self.workload
        self.stage.patch(before, {"spec": {"schedule": self.schedule(), "suspend": True}})
        if "lastScheduleTime" not in before["status"]:
            self.stage.patch(before, {"status": {"lastScheduleTime": timestamp(HOUR)}}, "/status")
        self.stage.patch(before, {"spec": {"suspend": before["spec"]["suspend"]}})
        yield "let a run become due"

    def run_by_hand(self) -> Steps:
        """Creates a Job as `kubectl create job --from` does."""
        metadata = {"name": f"manual-{self.stage.step}", "annotations": {"cronjob.kubernetes.io/instantiate": "manual"},
                    "ownerReferences": [reference_to(self.workload, controller=True)]}
        self.stage.create("Job", metadata, spec=self.workload["spec"]["jobTemplate"]["spec"])
        yield "run it by hand"

    def delete_job(self) -> Steps:
        if job := self.pick(self.stage.all("Job")):
            cascade = self.one_of(*CASCADES)
            self.stage.delete(job, propagationPolicy=cascade)
            yield f"delete {self.title(job)}: {cascade}"
