"""Moves an application out of the cluster of test/suites/upstream/stock-cluster, and back."""

import json
import os
import shutil
import subprocess
import time
from pathlib import Path

from cluster import NotSeen, check, field, gateway_get, kubectl, output, until
from images import LAB, postgresql_image, publish

HERE = Path(__file__).parent
OLD = f"--kubeconfig={LAB}/third/kubeconfig"
IMPORT = [os.environ["CORACLE_BINARY"], "import"]
NEW = f"--kubeconfig={os.environ['KUBECONFIG']}"
HELPER = "--helper-image=coracle.invalid/busybox:test"
FROM = [*IMPORT, NEW, f"--from={LAB}/third/kubeconfig", HELPER, "--node=third=agent"]
STORAGE = LAB / "third/data/k3s"
ODD_FILES = """mkdir -p 'a b/ü' empty; echo text >'a b/ü/-f'; ln 'a b/ü/-f' hard; ln -s /etc/passwd out; ln -s ../x 'a b/up'
    echo x >"$(printf 'two\\nlines')"; touch $(printf %0150d 0); mkfifo pipe; chown -R 70000:70001 'a b'; chmod 4750 hard; chmod 1700 empty
    head -c 150000000 /dev/urandom >large; chown 5:6 .; chmod 2750 ."""


def rows(*cluster: str) -> str:
    until("PostgreSQL is ready", lambda: "1/1" in kubectl(*cluster, "-n", "shop", "get", "pods", "--selector=app=db"))
    return sql(*cluster, "select count(*), sum(number) from kept")


def sql(*words: str) -> str:
    return kubectl(*words[:-1], "-n", "shop", "exec", "db-0", "--", "psql", "--host=127.0.0.1", "--dbname=postgres", "-Atc", words[-1])


def listing(directory: Path) -> str:
    """By the tools of this machine, which took no part in the copy."""
    line = r"find . -printf '%p %y %n %m %l' ! -type l -printf ' %U %G' , -printf '\n' | sort; find . -type f -exec sha256sum {} + | sort"
    return output("sh", "-c", f"cd {directory}; {line}")


def create_owned(kind: str, name: str, owner: dict[str, object] | None) -> dict[str, object]:
    version = "example.com/v1" if kind == "Database" else "v1"
    metadata = {"name": name, "namespace": "shop", "ownerReferences": [owner] if owner else []}
    created = kubectl(OLD, "create", "-o", "json", "-f", "-", stdin=json.dumps({"apiVersion": version, "kind": kind, "metadata": metadata}))
    return {"apiVersion": version, "kind": kind, "name": name, "uid": json.loads(created)["metadata"]["uid"], "controller": True}


def build_old_cluster() -> Path:
    """Returns the chart."""
    image = postgresql_image()
    publish(image)
    until("the old cluster has a node", lambda: " Ready" in kubectl(OLD, "get", "nodes"))
    output("ctr", "--address", f"{LAB}/third/data/agent/containerd.sock", "--namespace", "k8s.io", "images", "import", str(image))
    for name in ("pvc-1_shop_data-db-0", "pvc-2_shop_files"):
        (STORAGE / name).mkdir(parents=True)
    output("sh", "-ec", f"cd {STORAGE}/pvc-2_shop_files; {ODD_FILES}")
    kubectl(OLD, "apply", "-f", str(HERE / "old-cluster.yaml"))
    chart = shutil.copytree(HERE / "shop", LAB / "shop")
    # With this policy, a plain `kubectl scale --replicas=0` would delete the claim.
    policy = "  serviceName: db\n  persistentVolumeClaimRetentionPolicy: {whenScaled: Delete, whenDeleted: Delete}\n"
    (chart / "templates/db.yaml").write_text((HERE / "postgresql.yaml").read_text().replace("  serviceName: db\n", policy))
    output("helm", OLD, "install", "--namespace=shop", "shop", str(chart))
    create_owned("Secret", "password", create_owned("ConfigMap", "settings", create_owned("Database", "orders", None)))
    kubectl(OLD, "-n", "shop", "patch", "database", "orders", "--subresource=status", "--type=merge", "-p", '{"status": {"issued": 7}}')
    until("PostgreSQL is ready", lambda: "1/1" in kubectl(OLD, "-n", "shop", "get", "pods", "--selector=app=db"))
    sql(OLD, "create table kept as select generate_series(1, 50000) as number")
    return chart


def objects(*cluster: str) -> dict[str, dict[str, object]]:
    kinds = "databases,configmaps,secrets,services,deployments,statefulsets,ingresses,cronjobs,pvc,networkpolicies"
    found = json.loads(kubectl(*cluster, "-n", "shop", "get", kinds, "-o", "json"))["items"]
    return {f"{one['kind']}/{one['metadata']['name']}": one["metadata"] for one in found}


def kill_during_the_copy() -> None:
    with subprocess.Popen([*FROM, "--apply"], stdout=subprocess.DEVNULL) as running:
        while not any(file.stat().st_size for file in LAB.glob("agent/data/storage/*_shop_files/large")):
            if running.poll() is not None:
                raise NotSeen(f"the import has ended with {running.returncode} before its second volume")
            time.sleep(0.02)
        running.kill()
    refusal = subprocess.run([*IMPORT, "start", NEW], capture_output=True, text=True, check=False)
    check("after a kill, the workloads cannot start", "the import is incomplete" in refusal.stderr, refusal)


def check_owners(before: dict[str, dict[str, object]]) -> None:
    # The collector has seen everything once it removes an object whose owner is really missing.
    owner = {"apiVersion": "example.com/v1", "kind": "Database", "name": "gone", "uid": "0"}
    kubectl("-n", "shop", "create", "-f", "-", stdin=json.dumps({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": "probe", "ownerReferences": [owner]}}))
    until("the garbage collector works", lambda: "ConfigMap/probe" not in objects())
    after = objects()
    check("it has deleted nothing", before.keys() == after.keys(), before.keys() ^ after.keys())
    chain = [("Secret/password", "ConfigMap/settings"), ("ConfigMap/settings", "Database/orders"), ("PersistentVolumeClaim/data-db-0", "StatefulSet/db")]
    check("the owners have their new UIDs", all(after[own]["ownerReferences"][0]["uid"] == after[owner]["uid"] for own, owner in chain), after)
    check("a custom resource keeps its status", field("shop", "database/orders", ".status.issued") == "7")


def on_the_same_machine(files: str) -> None:
    """The old cluster's directories are on a new node, and only a file is left of its API."""
    saved = LAB / "saved.json"
    output(*IMPORT, f"--from={LAB}/third/kubeconfig", f"--save={saved}")
    saved.write_text(saved.read_text().replace('"shop"', '"again"'))
    output("cp", "-a", str(STORAGE), str(LAB / "server/data"))
    output(*IMPORT, NEW, f"--from-file={saved}", HELPER, "--node=third=server", "--data-only", "--keep-existing", "--apply")
    check("a saved cluster brings its volumes", listing(next(LAB.glob("server/data/storage/*_again_files"))) == files)
    found = kubectl("-n", "again", "get", "secrets,deployments", "-o", "name")
    check("--data-only brings only Secrets", found == "secret/password", found)


def run() -> None:
    chart = build_old_cluster()
    expected, before, files = rows(OLD), objects(OLD), listing(STORAGE / "pvc-2_shop_files")
    print(output(*FROM))
    check("the plan changes nothing", "shop" not in kubectl("get", "namespaces") and objects(OLD)["StatefulSet/db"] == before["StatefulSet/db"])
    refusal = subprocess.run([*(word for word in FROM if word != HELPER), "--helper-image=NO IMAGE", "--apply"], capture_output=True, text=True, check=False)
    check("a wrong image stops nothing", "has stopped nothing" in refusal.stderr and rows(OLD) == expected, refusal)
    kill_during_the_copy()
    print(output(*FROM, "--apply").rpartition("\n\n")[2])
    copy = listing(next(LAB.glob("agent/data/storage/*_shop_files")))
    check("the copy has the same files, owners, modes and links", copy == files, {*copy.split("\n")} ^ {*files.split("\n")})
    check("no pod runs in either cluster", not kubectl("-n", "shop", "get", "pods") and not kubectl(OLD, "-n", "shop", "get", "pods"))
    output(*IMPORT, "start", NEW)
    check("the rows are there", rows() == expected, expected)
    until("the Ingress of the class traefik answers, through its network policy", lambda: gateway_get("shop.test", "/version") == "v1")
    check_owners(before)
    output("helm", "upgrade", "--namespace=shop", "shop", str(chart), "--set=replicas=2,version=v2", "--wait")
    until("helm upgrade works", lambda: gateway_get("shop.test", "/version") == "v2")
    sql("insert into kept values (0)")
    check("another run leaves the new data alone", output(*FROM, "--apply").count("has not changed") == 2 and rows() != expected)
    on_the_same_machine(files)
    output(*IMPORT, "stop", NEW)
    output(*IMPORT, "start", OLD)
    check("the old cluster runs again, with its data", rows(OLD) == expected and listing(STORAGE / "pvc-2_shop_files") == files)
    output("helm", OLD, "upgrade", "--namespace=shop", "shop", str(chart), "--set=replicas=0")
    refusal = subprocess.run([*FROM, "--apply"], capture_output=True, text=True, check=False)
    check("data that has changed on both sides is not overwritten", "both volumes have changed" in refusal.stderr and rows(OLD) == expected, refusal)
    different = refusal.stdout.partition("which differ:")[2].partition("\n\n")[0]
    check("the plan names the objects that differ", "Deployment shop/web" in different and "StatefulSet" not in different, different)
    kubectl("delete", "namespace", "shop", "again", "--wait=false")
