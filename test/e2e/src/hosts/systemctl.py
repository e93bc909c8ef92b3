#!/usr/bin/python3
"""Stands in for systemctl on a host: it runs a unit's program, and waits until that reports readiness."""
import fcntl, os, re, select, shlex, signal, socket, subprocess, sys

LOG = "@LOG@"
verb, *names = [word for word in sys.argv[1:] if not word.startswith("-")]
unit = names[0].removesuffix(".service") if names else ""
state = f"/run/systemd/{unit}"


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


def supervise() -> None:
    """Starts the program, and waits for its message or its end. It outlives its caller, as systemd would."""
    notices = socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM)
    with open(f"{state}.lock", "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        stop()
        notices.bind(path := f"{state}.{os.getpid()}")
        variables = {"PATH": os.environ["PATH"], "NOTIFY_SOCKET": path}
        if os.path.exists(f"/etc/coracle/{unit}.env"):
            variables.update(line.rstrip("\n").split("=", 1) for line in open(f"/etc/coracle/{unit}.env"))
        line = re.search("^ExecStart=(.*)", open(f"/etc/systemd/system/{unit}.service").read(), re.M)
        process = subprocess.Popen(shlex.split(line[1]), env=variables, cwd="/")
        with open(f"{state}.pid", "w") as file:
            file.write(str(process.pid))
    ended = os.pidfd_open(process.pid)
    while notices in select.select([notices, ended], [], [])[0]:
        if b"READY=1" in notices.recv(4096):
            open(f"{state}.ready", "w").close()
            return
    sys.exit(1)


if verb == "supervise":
    supervise()
elif verb == "restart":
    with open(LOG, "a") as log:
        quiet = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "start_new_session": True}
        sys.exit(subprocess.run([sys.argv[0], "supervise", unit], **quiet).returncode)
elif verb == "stop":
    stop()
elif verb == "show":
    print(pid())
elif verb == "is-active":
    sys.exit(not (pid() and os.path.exists(f"{state}.ready")))
