"""Plays seeded stories of a user against two clusters, and compares the settled results and the states on the way after each step.

test/suites/upstream/controller-twin starts the clusters and describes the options.
"""

import argparse
import difflib
import sys
import threading
import time
from collections import defaultdict
from concurrent.futures import ThreadPoolExecutor

from seeds import chosen_seeds
from server import Server
from stories import listed
from stories.apps import DaemonSet, Deployment, ReplicaSet, ReplicationController, StatefulSet
from stories.batch import CronJob, Job
from stories.garbage import Garbage
from stories.passing import State, replay, surprises
from stories.results import COMPARED, results
from stories.scheduling import PRIORITY_CLASSES, Scheduling
from stories.stage import Refused, WatchedCluster
from stories.user import User

SUBJECTS: list[type[User]] = [Deployment, StatefulSet, DaemonSet, Job, Scheduling, ReplicaSet, CronJob, Garbage,
                              Deployment, StatefulSet, DaemonSet, Job, Scheduling, ReplicationController, StatefulSet]
# Seconds without a change after which equal results count as settled. The peer's Job controller collects changes for one second.
QUIET = 1.5
# A difference counts when it has stayed the same for this many quiet periods.
PATIENCE = 16
# Seconds after which clusters that keep changing fail the story.
STEP_LIMIT = 180
# The peer's controllers miss some changes until their next periodic pass, which the twin brings forward. Coracle gets no such help.
RESYNCED = ["Deployment", "StatefulSet", "DaemonSet", "CronJob", "Job", "PodDisruptionBudget"]
# For each surprise on the way and each step that had it: whether Coracle did, and whether Kubernetes did.
SURPRISES: dict[str, list[tuple[bool, bool]]] = defaultdict(list)


def subject_of(seed: int) -> type[User]:
    return SUBJECTS[seed % len(SUBJECTS)]


def differences(ours: User, theirs: User) -> list[str]:
    expected = results([listed.as_of_today(item) for item in theirs.stage.all(*COMPARED)], theirs.stage)
    found = results(ours.stage.all(*COMPARED), ours.stage)
    if expected == found:
        return []

    # If objects are missing, their fields would only bury that.
    titles = [[line for line in side if " = " not in line] for side in (expected, found)]
    changes = list(difflib.unified_diff(*(titles if titles[0] != titles[1] else (expected, found)), n=0))[2:]
    return [("Kubernetes: " if line[0] == "-" else "Coracle:    ") + line[1:] for line in changes if line[0] != "@"]


def settle(ours: User, theirs: User, changed: threading.Event, known: set[str]) -> list[str]:
    """Plays the nodes until both clusters rest with equal results, or else returns the differences. Those `known` were reported before."""
    deadline = time.monotonic() + STEP_LIMIT
    rests = 0
    before = None
    while time.monotonic() < deadline:
        changed.clear()
        ours.nodes.work()
        theirs.nodes.work()
        if changed.wait(QUIET) or not all(user.stage.all("ServiceAccount") for user in (ours, theirs)):
            continue

        if listed.catch_up(theirs.stage):
            continue
        found = differences(ours, theirs)
        rests = rests + 1 if (found, ours.stage.events) == before else 1
        before = (found, ours.stage.events)
        if not changed.is_set() and (known.issuperset(found) or rests >= PATIENCE):
            return found
        if rests % 4 == 2:
            for item in theirs.stage.all(*RESYNCED):
                theirs.stage.touch(item)
    return ["the clusters do not come to rest", *differences(ours, theirs)]


def on_the_way(users: tuple[User, User], states: list[State]) -> list[str]:
    """Replays the step from the `states` before it, which it advances. Returns the surprises that only Coracle had."""
    seen = []
    for side, user in enumerate(users):
        passed = replay(states[side], user.stage.take_history())
        states[side] = passed[-1]
        seen.append(surprises(passed))

    for line in seen[0] | seen[1]:
        SURPRISES[line].append((line in seen[0], line in seen[1]))
    return [f"Coracle, on the way: {line}" for line in sorted(seen[0] - seen[1])]


def play(seed: int, clusters: list[WatchedCluster]) -> tuple[int, bool]:
    """Returns the number of steps, and whether the clusters agreed after each."""
    changed = threading.Event()
    namespace = f"story{seed}"
    ours, theirs = (subject_of(seed)(cluster.open(namespace, changed), seed) for cluster in clusters)
    told: list[str] = []
    known: set[str] = set()
    states = [State(), State()]
    try:
        for step, _ in zip(ours.story(), theirs.story()):
            found = settle(ours, theirs, changed, known)
            passed = on_the_way((ours, theirs), states)
            told += [f"{ours.stage.step}. {step}", *[f"    {line}" for line in passed + found if line not in known][:20]]
            known.update(passed + found)
            # Different fields must not hide what follows, so the story goes on while both clusters have the same objects.
            if any(" = " not in line for line in found):
                break
            ours.stage.step = theirs.stage.step = ours.stage.step + 1
    except Refused as error:
        told.append(str(error))
        known.add(str(error))

    for cluster in clusters:
        cluster.stages.pop(namespace).clear()
    title = f"story with seed {seed} ({subject_of(seed).__name__})"
    print("\n    ".join([f"FAIL {title}: {min(known)}", *told]) if known else f"PASS {title}", flush=True)
    return ours.stage.step, not known


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("kubeconfigs", nargs=2)
    parser.add_argument("--lanes", type=int, default=20)
    parser.add_argument("--subject", choices=sorted({subject.__name__ for subject in SUBJECTS}))
    options = parser.parse_args()
    seeds = [seed for seed in chosen_seeds("1-300") if options.subject in (None, subject_of(seed).__name__)]
    if not seeds:
        parser.error("no story matches")

    for kubeconfig in options.kubeconfigs:
        for name, fields in PRIORITY_CLASSES.items():
            priority = {"apiVersion": "scheduling.k8s.io/v1", "kind": "PriorityClass", "metadata": {"name": name}, **fields}
            Server(kubeconfig).send("POST", "/apis/scheduling.k8s.io/v1/priorityclasses", priority)
    clusters = [WatchedCluster(kubeconfig) for kubeconfig in options.kubeconfigs]
    with ThreadPoolExecutor(options.lanes) as pool:
        outcomes = list(pool.map(lambda seed: play(seed, clusters), seeds))

    for difference, stories in sorted(listed.needed.items()):
        print(f"Listed, in {len(stories)} stories: {difference}")
    for line, steps in sorted(SURPRISES.items()):
        print(f"On the way, in {sum(ours for ours, _ in steps)} steps of Coracle and {sum(theirs for _, theirs in steps)} of Kubernetes: {line}")
    failed = [seed for seed, (_, agreed) in zip(seeds, outcomes) if not agreed]
    print(f"{len(seeds)} stories with {sum(steps for steps, _ in outcomes)} steps; {len(failed)} differ", *failed)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
