# The machines of a Coracle cluster. `coracle cluster plan` shows what `coracle cluster apply` would do.

# The release archive, relative to this file. For x86-64 and ARM64 machines in one cluster, give a list with both archives.
archive: coracle-VERSION-linux-amd64.tar.gz

# Optional; by default, your own SSH configuration decides. A user other than root needs sudo without a password.
# ssh: {user: admin, port: 22, config: ssh_config}

# Keys of config.yaml, for all machines.
settings: {}

# Files for all machines: the path there, and the file here.
# files: {/etc/coracle/registries.yaml: registries.yaml}

machines:
  - {address: 192.0.2.11, role: server}
  - {address: 192.0.2.12, role: server}
  - {address: 192.0.2.13, role: server}
  - address: 192.0.2.21
    role: agent
    # ssh: {user: ubuntu}
    # labels: {disk: ssd}
    # taints: ["gpu=true:NoSchedule"]
    # settings: {node-name: worker-1}
