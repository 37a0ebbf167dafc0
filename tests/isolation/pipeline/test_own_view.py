"""The copy of /etc/passwd that names a provided home."""

from pathlib import Path

from mesos_actor.isolation.host_paths.accounts import Owner
from mesos_actor.isolation.pipeline.isolator import Contribution
from mesos_actor.isolation.pipeline.own_view import AccountFiles

ADS = Owner("ads", 900, 901, (), "/home/ads", "/bin/zsh")
ROOT = "root:x:0:0::/root:/bin/sh\n"


def test_the_copy_follows_the_hosts_file_and_has_accounts_from_elsewhere(tmp_path: Path) -> None:
    passwd = tmp_path / "passwd"
    files = AccountFiles(tmp_path / "accounts", str(passwd))

    def volume_of(member: str) -> dict[str, str]:
        return dict(files.with_account(Contribution(), ADS, f"/homes/{member}").confine["volumes"][0])

    passwd.write_text(ROOT)
    first = volume_of("ann")
    assert Path(first["source"]).read_text() == f"ads:x:900:901::/homes/ann:/bin/zsh\n{ROOT}"
    assert volume_of("ann") == first, "its container can be reused"

    passwd.write_text(f"{ROOT}ads:x:900:901:Ads:/home/ads:/bin/sh")
    volumes = {member: volume_of(member) for member in ("ann", "bob")}
    assert volumes["ann"] != first
    for member, volume in volumes.items():
        assert Path(volume["source"]).read_text() == f"{ROOT}ads:x:900:901:Ads:/homes/{member}:/bin/sh\n"
