"""What all stories share: a laptop, three people's keys, the web page, and a kit of programs on a shared folder.

Alice is the user, and Carol her teammate. Bob belongs to another team.
"""

import compileall
import shutil
import subprocess
from pathlib import Path

import mesos_actor
from tests.cluster.separate_hosts import wait_until
from tests.features.workers.shell.wheels import write_wheel
from tests.isolation.confinement.needs import BUSYBOX
from tests.isolation.images.image_files import archive, docker_archive, link, member
from tests.rig.lab.accounts import PAGE_ADDRESS
from tests.rig.premises import Premises

PATIENCE_S = 120
AS_NOBODY = ("setpriv", "--reuid", "nobody", "--regid", "nogroup", "--clear-groups")


class Office:
    def __init__(self, premises: Premises) -> None:
        self.kit = premises.shared / "kit"
        self.laptop = premises.add_host("laptop")
        self.followed: set[str] = set()
        """The suggested commands that a story has run."""
        self._fill_kit()
        self.laptop.run("chown", "-R", "nobody", ".", str(self.kit))
        for folder in Path(mesos_actor.__file__).parent.iterdir():  # or each command would, and could not save it
            if folder.is_dir():
                compileall.compile_dir(folder.resolve(), quiet=1)

        premises.operator.run("mesos-actor access set @ads --members alice,carol --roles ads --users nobody")
        premises.operator.run("mesos-actor access set @web --members bob --roles web --users daemon")
        for name in ("alice", "carol", "bob"):
            join = premises.operator.run(f"mesos-actor invite user {name}")
            self.run(f"mkdir {name}; as {name} {join}")
        self.run("printf sesame | mesos-actor secret set word; mesos-actor slurm install $KIT/bin")

        self.laptop.spawn(*self._command("mesos-actor page"))
        wait_until(lambda: PAGE_ADDRESS.search(self.laptop.log.read_text()), "the page is served")
        ((self.page, self.page_token),) = PAGE_ADDRESS.findall(self.laptop.log.read_text())

    def _fill_kit(self) -> None:
        shutil.copytree(Path(__file__).with_name("kit"), self.kit)
        write_wheel(self.kit)
        (self.kit / "requirements.txt").write_text(f"--no-index\n--find-links {self.kit}\nsolver\n")

        programs = [link(f"bin/{name}", "busybox") for name in ("sh", "mkdir", "sleep", "tee", "grep", "cat", "env")]
        layer = archive(member("bin/busybox", BUSYBOX.read_bytes(), mode=0o755), *programs)
        (self.kit / "image.tar").write_bytes(docker_archive([layer], "app:latest"))

    def _command(self, script: str) -> tuple[str, ...]:
        variables = f"KIT={self.kit} PATH={self.kit}/bin:$PATH XDG_RUNTIME_DIR=$TMPDIR HOME=$HOME/alice WORD=sesame"
        return *AS_NOBODY, "sh", "-ec", f"export {variables}; . $KIT/helpers.sh\n{script}"

    def attempt(self, script: str) -> subprocess.CompletedProcess[str]:
        """Run a script as Alice."""
        return self.laptop.attempt(*self._command(script), limit_s=PATIENCE_S)

    def run(self, script: str) -> str:
        """Like `attempt`, but returns the output. Raises ChildProcessError if the script fails."""
        return self.laptop.run(*self._command(script), limit_s=PATIENCE_S)
