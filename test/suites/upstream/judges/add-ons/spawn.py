"""Starts and stops a user's server with KubeSpawner, as JupyterHub does."""

import asyncio
from types import SimpleNamespace

from jupyterhub.objects import Hub
from kubespawner import KubeSpawner


async def main() -> None:
    user = SimpleNamespace(name="ann", escaped_name="ann", id=1, url="/user/ann/")
    spawner = KubeSpawner(
        user=user, hub=Hub(ip="127.0.0.1"), namespace="hub", image="programs.test/workload:1", start_timeout=240,
        storage_pvc_ensure=True, storage_capacity="1Mi", volume_mounts=[{"name": "home", "mountPath": "/home/ann"}],
        volumes=[{"name": "home", "persistentVolumeClaim": {"claimName": "{pvc_name}"}}],
    )
    for claim in ("a new", "the same"):
        starting = spawner.start()
        progress = [step["message"] async for step in spawner.progress()]
        assert await starting and await spawner.poll() is None
        assert any("Successfully assigned" in message for message in progress), progress
        await spawner.stop()
        assert await spawner.poll() is not None
        print(f"  it starts a server with {claim} claim, shows its Events, and stops it", flush=True)


asyncio.run(main())
