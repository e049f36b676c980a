"""Takes a cluster from `init` to `leave` with docker-py.

The environment names the node and the image:
  DOCKER_HOST  the Docker API of a `swarmd --idle` that has an engine and no cluster
  ADDR         the IP address of that node
  IMAGE        a busybox image that the engine has
"""

import os
import time
from collections.abc import Callable
from typing import Any

import docker
from docker import APIClient, DockerClient, types
from docker.errors import APIError

DEADLINE_SECONDS = 120
SECOND = 10**9
MIB = 2**20
LABELS = {"suite": "sdk"}
IDLE = "trap exit TERM; sleep 100000 & wait"


def wait_until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.1)


def assert_equal(got: object, expected: object) -> None:
    assert got == expected, f"\n     got: {got!r}\nexpected: {expected!r}"


def error_status(call: Callable[[], object]) -> int | None:
    try:
        call()
    except APIError as error:
        return error.status_code
    return None


def without_nulls(value: object) -> object:
    """docker-py sends null for some options that are not set. Answers leave them out."""
    if isinstance(value, dict):
        return {key: without_nulls(member) for key, member in value.items() if member is not None}
    return [without_nulls(item) for item in value] if isinstance(value, list) else value


def update(api: APIClient, **changes: Any) -> None:
    """Retries after a version conflict, since the cluster writes to the service too."""

    def accepted() -> bool:
        try:
            api.update_service("web", api.inspect_service("web")["Version"]["Index"], **changes)
        except APIError as error:
            if not str(error.explanation).endswith("update out of sequence"):
                raise
            return False
        return True

    wait_until("the update is accepted", accepted)


def wait_for_tasks(api: APIClient, count: int, greeting: str) -> None:
    def converged() -> bool:
        tasks = api.tasks({"service": "web", "desired-state": "running"})
        seen = [(task["Status"]["State"], task["Spec"]["ContainerSpec"]["Env"]) for task in tasks]
        return seen == [("running", [f"GREETING={greeting}"])] * count

    wait_until(f"{count} tasks run with {greeting}", converged)


def init_cluster(api: APIClient, addr: str) -> None:
    assert_equal(error_status(api.nodes), 503)
    node = api.init_swarm(addr, swarm_spec=api.create_swarm_spec(task_history_retention_limit=3))
    assert_equal(api.info()["Swarm"]["NodeID"], node)
    assert_equal(api.inspect_swarm()["Spec"]["Orchestration"], {"TaskHistoryRetentionLimit": 3})
    wait_until("the node is ready", lambda: api.inspect_node(node)["Status"]["State"] == "ready")
    assert_equal(api.inspect_node(node)["ManagerStatus"]["Addr"], f"{addr}:2377")


def create_resources(api: APIClient) -> tuple[str, str, str]:
    secret = api.create_secret("key", b"hidden", LABELS)["ID"]
    assert_equal(api.inspect_secret("key")["Spec"], {"Name": "key", "Labels": LABELS})
    assert_equal(error_status(lambda: api.create_secret("key", b"other")), 409)
    config = api.create_config("page", b"public", LABELS)["ID"]
    assert_equal(api.inspect_config("page")["Spec"], {"Name": "page", "Labels": LABELS, "Data": "cHVibGlj"})
    network = api.create_network("back", driver="overlay", attachable=True, labels=LABELS)["Id"]
    listed = api.networks(filters={"label": "suite=sdk"})
    assert_equal([(each["Id"], each["Scope"], each["Attachable"]) for each in listed], [(network, "swarm", True)])
    return secret, config, network


def service_spec(image: str, secret: str, config: str, network: str) -> dict[str, Any]:
    container = types.ContainerSpec(
        image,
        command=["sh", "-c"],
        args=[f"httpd -p 8000 -h /srv; echo $GREETING $(id -u) $(cat /run/secrets/key); {IDLE}"],
        env=["GREETING=hello"],
        hostname="web",
        user="1000",
        labels=LABELS,
        mounts=[types.Mount("/scratch", None, type="tmpfs", read_only=True, tmpfs_size=MIB)],
        stop_grace_period=2 * SECOND,
        secrets=[types.SecretReference(secret, "key", uid="1000", mode=0o400)],
        configs=[types.ConfigReference(config, "page", "/srv/index.html")],
        hosts={"peer": "192.0.2.1"},
        dns_config=types.DNSConfig(options=["ndots:1"]),
        healthcheck=types.Healthcheck(test=["CMD", "true"], interval=SECOND, timeout=60 * SECOND, retries=3),
        isolation="default",
        cap_drop=["CAP_CHOWN"],
    )
    template = types.TaskTemplate(
        container,
        resources=types.Resources(mem_limit=128 * MIB, mem_reservation=8 * MIB),
        restart_policy=types.RestartPolicy("any", delay=SECOND, max_attempts=5, window=60 * SECOND),
        placement=types.Placement(["node.role==manager"], [("spread", "node.labels.zone")], maxreplicas=4),
        networks=[types.NetworkAttachmentConfig(network, aliases=["site"])],
        force_update=1,
    )
    return {
        "name": "web",
        "labels": LABELS,
        "task_template": template,
        "update_config": types.UpdateConfig(2, SECOND // 10, "continue", SECOND, 0.25, "start-first"),
        "rollback_config": types.RollbackConfig(1, SECOND, "pause", SECOND, 0.5, "stop-first"),
        "endpoint_spec": types.EndpointSpec("dnsrr"),
    }


def run_service(api: APIClient, spec: dict[str, Any]) -> None:
    service = api.create_service(**spec)["ID"]
    expected = {key.title().replace("_", ""): value for key, value in spec.items()}
    expected["TaskTemplate"] = spec["task_template"] | {"Runtime": "container"}
    expected["Mode"] = {"Replicated": {"Replicas": 1}}
    assert_equal(api.inspect_service(service)["Spec"], without_nulls(expected))
    wait_for_tasks(api, 1, "hello")
    wait_until("the task logs", lambda: b"hello 1000 hidden\n" in b"".join(api.service_logs("web", stdout=True)))

    spec["task_template"]["ContainerSpec"]["Env"] = ["GREETING=goodbye"]
    update(api, **spec)
    wait_for_tasks(api, 1, "goodbye")
    update(api, mode=types.ServiceMode("replicated", 2), fetch_current_spec=True)
    wait_for_tasks(api, 2, "goodbye")


def run_container(client: DockerClient, image: str) -> None:
    container = client.containers.run(image, ["sh", "-c", IDLE], network="back", detach=True)
    # docker-py loses output that arrives together with the response's header, so even this call is repeated.
    script = ["sh", "-c", "echo out; echo err >&2; exit 3"]
    expected: object = (3, (b"out\n", b"err\n"))
    wait_until("exec returns the status and output", lambda: container.exec_run(script, demux=True) == expected)
    fetch = ["wget", "-q", "-O", "-", "http://site:8000"]
    wait_until("the service answers", lambda: container.exec_run(fetch).output == b"public")
    container.remove(force=True)


def remove_all(api: APIClient) -> None:
    assert_equal(error_status(lambda: api.remove_secret("key")), 400)
    api.remove_service("web")
    assert_equal(error_status(lambda: api.inspect_service("web")), 404)
    wait_until("the tasks are gone", lambda: not api.tasks())
    api.remove_secret("key")
    api.remove_config("page")
    wait_until("the network is removed", lambda: error_status(lambda: api.remove_network("back")) is None)
    assert_equal([api.services(), api.secrets(), api.configs()], [[], [], []])


def main() -> None:
    client = docker.from_env(timeout=DEADLINE_SECONDS)
    api, image = client.api, os.environ["IMAGE"]
    init_cluster(api, os.environ["ADDR"])
    # `until` ends the stream if an event never comes.
    until = int(time.time()) + 5 * DEADLINE_SECONDS
    events = api.events(until=until, filters={"event": ["create", "update", "remove"]}, decode=True)
    run_service(api, service_spec(image, *create_resources(api)))
    run_container(client, image)
    remove_all(api)

    missing = {(kind, action) for kind in ("service", "secret", "config", "network") for action in ("create", "remove")}
    missing |= {("service", "update"), ("container", "create")}
    for event in events:
        missing.discard((event["Type"], event["Action"]))
        if not missing:
            break
    assert_equal(missing, set())

    api.leave_swarm(force=True)
    assert_equal(api.info()["Swarm"]["LocalNodeState"], "inactive")


if __name__ == "__main__":
    main()
