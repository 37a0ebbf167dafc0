"""What must hold between two tasks of one Unix user, with and without cgroups."""

from mesos_actor.isolation.launcher.process_tree import descendants_of
from mesos_actor.protocol.messages.access import SecretValue
from mesos_actor.protocol.messages.containers import ContainerExited, KillContainer
from mesos_actor.protocol.messages.values import Command
from tests.isolation.exec_sessions.port_bench import RunningTask
from tests.isolation.privacy.privacy_bench import Bench


def check_colleagues_are_apart(bench: Bench, *, has_cgroups: bool = False, sees_processes: bool = True) -> None:
    """Neither a task nor its session finds anything of a colleague's task, even if that has opened its sandbox to all.
    `sees_processes`: a session sees and signals the processes of its own task, as a health check may need to."""
    script = "echo marker-in-file >notes; chmod 777 . notes; exec 7<notes; echo ready; exec sleep 1000"
    command = Command((script,), shell=True, user="nobody", env={"PLAN": "marker-in-variable"})
    secrets = (SecretValue("db", b"marker-in-secret\n"),)
    victim = RunningTask(bench, command, "ready", has_cgroups, private=True, secrets=secrets)
    pid = [victim.pid, *descendants_of(victim.pid)][-1]
    secret = (bench.work_dir / "secrets" / victim.name / "db").resolve()
    ways = (
        *(f"/proc/{pid}/{name}" for name in ("environ", "cwd/notes", "fd/7", f"root{secret}")),
        *(f"/proc/[0-9]*/{name}" for name in ("environ", "cwd/notes")),
        f"{bench.sandbox(victim.name)}/notes {secret}",
    )
    look = f"cat {' '.join(ways)} 2>&1 | grep -ao 'marker-in-[a-z]*' | sort -u; echo looked"

    colleague = Command((f"{look}; exec sleep 1000",), shell=True, user="nobody")
    intruder = RunningTask(bench, colleague, "looked", has_cgroups, "intruder", private=True)
    try:
        assert intruder.output == "looked\n"
        assert intruder.run(look) == ("looked\n", 0)
        assert victim.run(look)[0].split() == ["marker-in-file", "marker-in-secret", "marker-in-variable", "looked"]

        if sees_processes:
            assert victim.run("pgrep -cx sleep; pkill -CONT -cx sleep") == ("1\n1\n", 0)
    finally:
        for task in (victim, intruder):
            bench.send(KillContainer(task.name, 0))
            bench.expect(ContainerExited, task.name)
