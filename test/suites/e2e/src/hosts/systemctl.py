#!/usr/bin/python3
"""Stands in for systemctl on a host: it runs a unit's program, and waits until that reports readiness."""
import fcntl, os, re, select, shlex, shutil, signal, socket, subprocess, sys

LOG = "@LOG@"
verb, *names = [word for word in sys.argv[1:] if not word.startswith("-")]
unit = names[0].removesuffix(".service") if names else ""
state = f"/run/units/{unit}"


def pid() -> int:
    try:
        number = int(open(f"{state}.pid").read())
        os.readlink(f"/proc/{number}/exe")
        return number
    except (OSError, ValueError):
        return 0


def stop() -> None:
    if number := pid():
        handle = os.pidfd_open(number)
        os.kill(number, signal.SIGTERM)
        select.select([handle], [], [])
    if os.path.exists(f"{state}.ready"):
        os.remove(f"{state}.ready")


def environment(notify_socket: str) -> dict[str, str]:
    """A service inherits no variable, but it must find the other stand-ins, and leave this machine's watchdog alone."""
    variables = {"PATH": os.environ["PATH"], "NOTIFY_SOCKET": notify_socket, "CORACLE_WATCHDOG_DEVICE": "/run/no-watchdog"}
    if os.path.exists(file := f"/etc/coracle/{unit}.env"):
        variables.update(word.split("=", 1) for word in shlex.split(open(file).read(), comments=True))
    return variables


def supervise() -> None:
    """Starts the program, and waits for its message or its end. It outlives its caller, as systemd would."""
    notices = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    os.makedirs("/run/units", exist_ok=True)
    # With this directory and version 2, a node would ask systemd for control groups.
    if os.path.exists("/sys/fs/cgroup/cgroup.controllers"):
        shutil.rmtree("/run/systemd/system", ignore_errors=True)
    with open(f"{state}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        stop()
        notices.bind(path := f"{state}.{os.getpid()}")
        line = re.search("^ExecStart=(.*)", open(f"/etc/systemd/system/{unit}.service").read(), re.M)
        process = subprocess.Popen(shlex.split(line[1]), env=environment(path), cwd="/")
        with open(f"{state}.pid", "w") as file:
            file.write(str(process.pid))
    ended = os.pidfd_open(process.pid)
    while notices in select.select([notices, ended], [], [])[0]:
        if b"READY=1" in notices.recv(4096):
            open(f"{state}.ready", "w").close()
            # Later messages then go nowhere, without a warning in the log.
            os.remove(path)
            return
    sys.exit(1)


if verb == "supervise":
    supervise()
elif verb == "restart" or (verb == "start" and not pid()):
    with open(LOG, "a") as log:
        quiet = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "start_new_session": True}
        sys.exit(subprocess.run([sys.argv[0], "supervise", unit], **quiet).returncode)
elif verb == "stop":
    stop()
elif verb == "show":
    print(pid())
elif verb == "is-active":
    sys.exit(not (pid() and os.path.exists(f"{state}.ready")))
elif verb == "is-system-running":
    print("stopping" if os.path.exists("/run/stopping") else "running")
