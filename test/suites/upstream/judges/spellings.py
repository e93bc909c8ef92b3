"""Unusual but valid spellings of the fields that a node reads. Each is a small pod, so that a difference names its cause."""

from collections.abc import Iterator

from pods import HOST_FOLDER, SERVER, SOURCE
from server import Json

FILE_PATHS = ["./a", "b//c", "d/./e", "f/", "g/.", "././h", ".i", "j..k", "l/..m", "n o", "ü", "p\\q", "-r", "s" * 255]
SUB_PATHS = [".", "./", "./one", "one/", "new//folder/", "new/./x", "a..b", "a b"]
MOUNT_PATHS = ["relative", "./dot", "//double//slash/", "/a/./b", "/c/../d", "/colon:x", "/ü", "/comma,x"]
AMOUNTS = [("0", "0"), ("0.1", "129e6"), ("1e-1", "128974848000m"), (".25", "0.1Gi"), ("100500u", "+64Mi"), ("1", "67108864.5")]
PROBE_PATHS = ["hostname", "", "?a=b", "/hostname?a=b&c", "/hostname#part", "http://localhost:1/hostname", "//host/hostname"]
PROBE_HEADERS = [("Host", ""), ("host", "a.test"), ("Accept", ""), ("User-Agent", ""), ("x-own", " ü "), ("Connection", "keep-alive")]
SCRATCH = {"emptyDir": {}}
CONFIG = {"configMap": {"name": SOURCE}}
NAME = {"fieldPath": "metadata.name"}

# Field, spec.
Cases = Iterator[tuple[str, Json]]


def pod(**container: Json) -> Json:
    return {"containers": [{"name": "main", **container}]}


def mounting(volume: Json, *mounts: Json) -> Json:
    places = [{"name": "v", "mountPath": f"/v{at}", **mount} for at, mount in enumerate(mounts or [{}])]
    variables = [{"name": "SET", "value": "./set/"}, {"name": "EMPTY"}]
    return {**pod(volumeMounts=places, env=variables), "volumes": [{"name": "v", **volume}]}


def volumes() -> Cases:
    items = [{"key": "one", "path": path} for path in FILE_PATHS]
    yield "configMap.items", mounting({"configMap": {"name": SOURCE, "items": items}})
    yield "secret.items", mounting({"secret": {"secretName": SOURCE, "items": items}})
    yield "downwardAPI.items", mounting({"downwardAPI": {"items": [{"path": path, "fieldRef": NAME} for path in FILE_PATHS]}})
    token = {"serviceAccountToken": {"path": "./t//token", "audience": "https://a.test/b c", "expirationSeconds": 600}}
    for sources in [[], [{}], [CONFIG, {"secret": {"name": SOURCE}}], [token], [{"configMap": {"name": SOURCE, "items": items}}]]:
        yield "projected.sources", mounting({"projected": {"sources": sources}})
    for name in ["a" * 253, "Not_A Name", "a,b=c"]:
        yield "configMap.name", mounting({"configMap": {"name": name, "optional": True}})
    for volume in [{}, {"downwardAPI": {}}, *({"emptyDir": {"medium": "Memory", "sizeLimit": size}} for size in ["0", "1e6", "1500m"])]:
        yield "volumes", mounting(volume)
    yield "volumes", {**pod(), "volumes": [{"name": "unused", "secret": {"secretName": "absent"}}]}
    for end, kind in [("/", "Directory"), ("//./file", "File"), ("/new/er/", "DirectoryOrCreate"), ("/a b", "FileOrCreate"), ("/new", "")]:
        yield "hostPath", mounting({"hostPath": {"path": f"{HOST_FOLDER}{end}", "type": kind}})


def mounts() -> Cases:
    for volume in (SCRATCH, CONFIG):
        yield "subPath", mounting(volume, *({"subPath": path} for path in SUB_PATHS))
        yield "mountPath", mounting(volume, *({"mountPath": path} for path in MOUNT_PATHS))
    for inner in ["/v0//inner/", "/v0/./inner", "/v0/../beside", "/v0/"]:
        yield "mountPath", mounting(CONFIG, {}, {"mountPath": inner})
    yield "mountPath", mounting(CONFIG, {"mountPath": "/etc/hosts", "subPath": "one"}, {"mountPath": "/etc/resolv.conf", "subPath": "one"})
    yield "subPath", mounting({"hostPath": {"path": str(HOST_FOLDER / "file")}}, {"subPath": "."})
    for expression in ["$(SET)", "$$(SET)", "$(UNSET)", "$(EMPTY)", "$(SET"]:
        yield "subPathExpr", mounting(SCRATCH, {"subPathExpr": expression})


def containers() -> Cases:
    yield "env.name", pod(env=[{"name": name, "value": "a\tb $(1st) $() $$"} for name in ["1st", "a.b-c", "a b", "~!", "HOSTNAME", "HOME"]])
    yield "envFrom.prefix", pod(envFrom=[{"prefix": prefix, "configMapRef": {"name": SOURCE}} for prefix in ["", "1 ."]])
    for path in ["spec.host", "metadata.annotations['A.test/B']", "status.podIPs", "spec.serviceAccountName"]:
        yield "fieldRef", pod(env=[{"name": "FIELD", "value": "", "valueFrom": {"fieldRef": {"fieldPath": path}}}])
    asked = [("limits.cpu", "0.001"), ("requests.cpu", "0"), ("limits.memory", "1k"), ("limits.ephemeral-storage", "1Ei"), ("limits.hugepages-2Mi", "1")]
    variables = [{"name": name, "valueFrom": {"resourceFieldRef": {"resource": name, "divisor": divisor}}} for name, divisor in asked]
    for cpu, memory in AMOUNTS:
        yield "resources", pod(resources={"limits": {"cpu": cpu, "memory": memory}}, env=variables)
    yield "resources", pod(resources={"requests": {"cpu": "1n", "memory": "1m"}, "limits": {"a.test/none": "0", "hugepages-2Mi": "0"}})
    yield "resources", pod(resources={"requests": {"cpu": "0", "memory": "0"}, "limits": {"cpu": "1000", "memory": "1Pi"}}, env=variables)
    for path in ["//tmp/./a/", "/a b", "relative"]:
        yield "workingDir", pod(workingDir=path)
        yield "terminationMessagePath", pod(terminationMessagePath=path)
    for capabilities in [{"drop": ["all"], "add": ["net_admin"]}, {"add": ["CAP_NET_ADMIN", ""]}, {"add": ["CHOWN"], "drop": ["CHOWN"]}]:
        yield "capabilities", pod(securityContext={"capabilities": capabilities})
    yield "securityContext", pod(securityContext={"runAsUser": 2**31 - 1, "runAsGroup": 2**31 - 1, "seLinuxOptions": {}, "windowsOptions": {}})
    yield "ports", pod(ports=[{"containerPort": 1, "hostPort": 0, "hostIP": "no address"}, {"containerPort": 1, "protocol": "SCTP"}])
    for at, address in enumerate(["0.0.0.0", "127.0.0.1", "::", "::ffff:127.0.0.1"]):
        yield "ports.hostIP", pod(ports=[{"containerPort": 80, "hostPort": 18000 + at, "hostIP": address}])
    yield "name", pod(name="0" * 63, stdin=True, stdinOnce=True)


def pods() -> Cases:
    ports = {"name": "net/ipv4/ip_local_port_range", "value": "2000\t3000"}
    for fields in [
        {"hostname": "h" * 63, "subdomain": "s" * 63},
        {"hostname": "0", "subdomain": "sub", "setHostnameAsFQDN": True},
        {"hostname": "own", "hostNetwork": True, "setHostnameAsFQDN": True},
        {"hostAliases": [{"ip": "0.0.0.0"}, {"ip": "FD00:0::1", "hostnames": ["a", "a"]}]},
        {"dnsConfig": {"options": [{"name": "edns0", "value": ""}, {"name": "ndots", "value": "1"}, {"name": "ndots", "value": "3"}]}},
        {"dnsConfig": {"searches": [".", "_a.test", "cluster.local"], "nameservers": ["192.0.2.1", "192.0.2.2", "192.0.2.3"]}},
        {"dnsPolicy": "None", "dnsConfig": {"nameservers": ["FD00:0::1", "FD00:0::1"]}},
        {"securityContext": {"sysctls": [ports], "supplementalGroups": [0, 7, 7], "fsGroup": 7}},
        {"imagePullSecrets": [{}, {"name": "absent"}, {"name": SOURCE}]},
        {"activeDeadlineSeconds": 2**31 - 1, "os": {"name": "linux"}, "hostUsers": True},
    ]:
        yield next(iter(fields)), {**pod(), **fields}


def handlers() -> Cases:
    """The main container starts only after the probe or the hook of a sidecar has succeeded."""

    def after(**fields: Json) -> Json:
        ports = [{"name": "1-a", "containerPort": 8080}]
        return {**pod(), "initContainers": [{"name": SERVER, "restartPolicy": "Always", "ports": ports, **fields}]}

    requests = [*({"path": path} for path in PROBE_PATHS), *({"httpHeaders": [{"name": n, "value": v}]} for n, v in PROBE_HEADERS)]
    others = [{"tcpSocket": {"port": "1-a", "host": ""}}, {"grpc": {"port": 8080, "service": ""}}, {"exec": {"command": ["echo", ""]}}]
    for action in [*({"httpGet": {"port": "1-a", **request}} for request in requests), *others]:
        yield "startupProbe", after(startupProbe={**action, "periodSeconds": 1, "timeoutSeconds": 2**31 - 1, "failureThreshold": 2**31 - 1})
    for action in [{"httpGet": {"port": "1-a", "path": "/absent"}}, {"sleep": {"seconds": 0}}]:
        yield "postStart", after(lifecycle={"postStart": action})


def spellings() -> Cases:
    for number, (field, spec) in enumerate([*volumes(), *mounts(), *containers(), *pods(), *handlers()]):
        yield f"spelling {number} of {field}", spec
