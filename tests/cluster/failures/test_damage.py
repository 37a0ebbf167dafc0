"""An agent whose records are damaged does not start with half of them, and begins anew when it is told to."""

from pathlib import Path

from tests.cluster.real_cluster import Cluster, gate, is_alive, until


def test_an_agent_with_damaged_records_refuses_and_begins_anew_on_request(cluster: Cluster, tmp_path: Path) -> None:
    cluster.batch("stays", shell=f"echo $$; {gate(tmp_path / 'never')}", group="stays")
    cluster.until_task("stays.0", "RUNNING")
    pid = int(until(lambda: cluster.ok("logs", "stays.0"), "the task tells its process id"))
    (before,) = [row["agent_id"] for row in cluster.rows("agents")]
    cluster.agent.kill()
    log = cluster.directory / "h1" / "agent" / "state.sqlite3-wal"
    log.write_bytes(log.read_bytes()[: log.stat().st_size // 2])

    options = ("--as", "agent", "--work-dir", str(cluster.directory / "h1"), "--hostname", "h1")
    refused = cluster.start("refused", *options, wait=False).ended()
    assert refused.status == 1
    assert f"{log}, byte " in refused.err + refused.out, refused
    assert "transactions are missing" in refused.err + refused.out
    assert "its launcher still runs stays.0" in refused.err + refused.out
    assert is_alive(pid)

    cluster.start_agent("h1", "--replace")
    until(lambda: not is_alive(pid), "what nobody has a record of is ended")
    assert [row["agent_id"] for row in cluster.rows("agents", state="active")] != [before]
