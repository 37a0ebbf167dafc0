#!/usr/bin/env bash
# OpenSSH 9.2: whether ssh tells the server that its output is closed depends on the name that the server gives itself.
#
# The request eow@openssh.com is not negotiated. ssh sends it only if the server's version begins with "OpenSSH", and
# otherwise discards the output in silence. So other servers never learn that nobody reads.
#
# Seen: the same asyncssh server gets the request as "OpenSSH_compatible", and not as "AsyncSSH".
set -euo pipefail
command -v ssh >/dev/null || { apt-get update -qq && apt-get install -qq -y openssh-client; }
dir=$(mktemp -d); trap 'rm -rf "$dir"' EXIT
python3 -m venv "$dir/venv"
"$dir/venv/bin/pip" install --quiet --disable-pip-version-check --no-compile asyncssh==2.25.0
timeout 100 "$dir/venv/bin/python" - <<'P'
import asyncio, asyncssh


class Open(asyncssh.SSHServer):
    def begin_auth(self, user):
        return False


async def is_told(version):
    told = []

    async def serve(process):
        process.channel._process_eow_at_openssh_dot_com_request = lambda packet: told.append(packet) or True
        for _ in range(20):
            process.stdout.write("line\n")
            await asyncio.sleep(0.1)
        process.exit(0)

    keys = [asyncssh.generate_private_key("ssh-ed25519")]
    async with asyncssh.listen(
        "127.0.0.1", 0, server_factory=Open, server_host_keys=keys, process_factory=serve, server_version=version,
        line_editor=False,
    ) as server:
        options = "-qn -F none -oStrictHostKeyChecking=no -oUserKnownHostsFile=/dev/null"
        ssh = await asyncio.create_subprocess_shell(f"ssh {options} -p {server.get_port()} 127.0.0.1 lines | head -1")
        await ssh.wait()
    return bool(told)


seen = asyncio.run(is_told("AsyncSSH")), asyncio.run(is_told("OpenSSH_compatible"))
print("told as AsyncSSH: %s; as OpenSSH_compatible: %s" % seen)
assert seen == (False, True), "this behaves in another way now"
P
