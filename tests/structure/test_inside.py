"""Paths that come from outside are resolved by isolation/inside.py, and by nobody's own joining.

Who writes a new place that joins a path by hand gets a failure here, and should ask whose name it joins. A name of our
own making is listed below; one of an image, an archive, a task or a client goes through `open_inside` or `Tree`.
"""

import ast
from collections.abc import Iterator
from functools import cache
from pathlib import Path

from tests.structure.sources import nodes

ISOLATION = Path(__file__).resolve().parents[2] / "isolation"
SYSTEM = ISOLATION.parent / "runtime/system"
MODULES = sorted([*ISOLATION.rglob("*.py"), *SYSTEM.glob("*.py")])

RESOLVERS = {"open_inside", "make_inside", "open_through", "Tree", "open_at"}
CALLERS = {
    "images/volume_seed.py": {"open_inside"},
    "reuse/task_mounts.py": {"open_inside"},
    "launcher/shortcut.py": {"open_inside"},
    "transfer/writing.py": {"open_inside"},
    "launcher/output_files.py": {"open_inside"},
    "launcher/output_note.py": {"open_inside"},
    "confinement/entry.py": {"open_inside"},  # the working directory
    "privacy/hiding.py": {"make_inside", "open_inside"},  # the temporary directories in a sandbox
    "privacy/secret_files.py": {"open_inside"},  # the secrets of an exec session's variables
    "pipeline/volumes.py": {"open_inside"},
    "disk/isolator.py": {"Tree", "open_inside"},  # what was fetched into a sandbox counts for its project
    "disk/sync.py": {"open_inside"},  # writing a sandbox or a volume to disk
    "disk/usage.py": {"open_inside"},  # looking at a sandbox's size
    "pipeline/fetch_target.py": {"Tree"},  # files and archives of URIs
    "host_paths/rights.py": {"open_through"},  # files of the host that a private launch names
    "images/rootfs.py": {"Tree"},  # files and directories of an image, and copies of layers
    "images/directory.py": {"open_inside"},  # each step of a Tree
    "images/unpack.py": {"Tree"},  # layers
    "images/source.py": {"open_inside"},  # images that a task's URIs brought
    "inside.py": {"open_at", "open_inside"},  # also trees that tasks have made
    "confinement/mounts.py": {
        "make_inside",
        "open_inside",
    },  # volumes, mount points, working directories, what is masked
    "output/files.py": {"open_inside"},  # what a task wrote, and what was moved out of that
    "sandbox.py": {"open_inside"},  # what clients read and list of sandboxes
}
"""Everybody who resolves a path from outside, and by what."""

OWN_NAMES_ONLY = {
    "cgroups/cgroup",
    "cgroups/cpu_sets",
    "cgroups/events",
    "cgroups/files",
    "cgroups/host",
    "cgroups/isolator",
    "cgroups/session_scores",
    "cgroups/tree",
    "confinement/namespaces",
    "devices/discovery",
    "disk/block_device",
    "launcher/adoption",
    "launcher/cgroup_members",
    "launcher/client",
    "launcher/exit_log",
    "launcher/launcher",
    "launcher/process_tree",
    "launcher/stopping",
    "network/commands",
    "network/isolator",
    "network/plan",
    "output/watch",
    "pipeline/records",
}
"""Modules that see no path from outside: the kernel's files and our records, under names that we made."""

JOINS = {
    "pipeline/stubs.provide": "a digest, in the agent's own directory",
    "pipeline/stubs._write": "checked names of single files, in a new directory that only the agent can enter",
    "pipeline/time_zones._find_packaged": "a checked name without dots, in the installed package tzdata",
    "checkpoint_links._note_of": "the name of a sandbox, in a directory that only the agent can write",
    "checkpoint_links.write_link": "likewise; the note's text is a checked name and the agent's own directory",
    "checkpoint_links.find_link": "the text of such a note",
    "disk/deletions.write_list": "a fixed name in an open directory; `remove_all` follows no link",
    "disk/merging.link_folders": "a checked GROUP/INDEX, in a new directory that only the agent can enter",
    "disk/merging._merge_entry": "a name that an open directory lists; `remove_all` follows no link",
    "output/changes.watch": "the number of a descriptor that inside.py has opened",
    "curve_files._path_of": "the names of a sandbox, which the agent has made, in a directory that no task can write",
    "curve_files.remove_old": "likewise",
    "disk/inputs._note_of": "likewise",
    "disk/inputs.remove_notes_of_job": "likewise",
    "retention/collector.remove_job": "a checked name, in a directory that no task can write",
    "output/sizes.stream_bytes": "fixed names at the top of a sandbox, whose links are not followed",
    "output/sizes._redirected_bytes": "process ids below /proc",
    "confinement/id_ranges.first_id_of": "a number, in the agent's own directory",
    "devices/cdi.read_gpus": "the host's directories of CDI files",
    "transfer/reading._walk": "the path is only sent and shown; each entry is opened by its name in its directory",
    "allotment._cgroups": "the kernel names the agent's own cgroups",
    "allotment._of_cgroup": "the names of the files are constants",
    "sandbox._list_page": "the fixed name of a stream at the top of a sandbox, whose link is not followed",
    "pipeline/working_directory._follow_move": "the launcher resolves a volume's source by `open_inside`",
    "pipeline/working_directory.with_working_directory": "one checked name, which only the task's own process enters",
    "launcher/output_note.files_of": "one name without a slash, which its callers open without following a link",
    "privacy/secret_files._path": "a container's id, as `directory_name` allows it, in the agent's own directory",
    "launcher/leftovers.names_of": "the numbers of processes",
    "launcher/output_files._create": "the path is only text for the note; the file is opened by `open_inside`",
    "launcher/output_note.find_private_directory": "only `stat`, as the task's user, in its own view of the files",
    "launcher/output_note.has_note": "fixed names at the top of a sandbox, whose links are not followed",
    "launcher/shortcut._open_existing": "the number of a descriptor that `open_inside` has returned",
    "memory_use.read_process_memory": "a process id, in /proc",
    "memory_use.read_share_bytes": "a process id, in /proc",
    "memory_use.read_file_io_bytes": "a process id, in /proc",
    "pipeline/own_view.with_account": "the `directory_name` of a home, in a directory that only the agent can write",
    "disk/homes.provide": "a `directory_name`, in a directory that only the agent can write",
    "output/files.is_empty": "our own names, directly in the sandbox; no link is followed, and nothing is opened",
    "launcher/lease.open": "the number of a descriptor that the launcher has just made",
    "privacy/secret_files.write_for_all_users": "a `directory_name`, in a directory that only the agent can write",
    "privacy/secret_files.read": "a `directory_name` in the agent's own directory",
    "privacy/plan.secret_mounts": "a validated name of a secret, and a target within the container's root",
    "privacy/secret_files.remove": "a `directory_name` in the agent's own directory; `remove_all` follows no link",
    "exec_sessions/target.open_network": "a number in /proc",
    "exec_sessions/task_network.listeners": "a number in /proc",
    "pipeline/volumes.source_of": "one checked name, which the agent and the launcher open by open_inside",
    "exec_sessions/target.plan": "a cgroup that the kernel named; a sandbox that is entered with the task's rights",
    "exec_sessions/target._namespaces": "a number in /proc",
    "exec_sessions/target._read_ids": "a number in /proc",
    "exec_sessions/supervisor._join": "a number in /proc",
    "exec_sessions/port._open_of_relay": "numbers in /proc",
    "confinement/user_namespace._create": "a number in /proc",
    "confinement/terminal.start_relay": "a number in /proc",
    "confinement/isolator._read": "a constant path on the host",
    "confinement/isolator.name_volumes": "a constant name in a directory of the agent, outside the root",
    "pipeline/command.directory_of": "entered or checked as the task's user, or entered in its own root",
    "disk/fullness.next_look_s": "a division of numbers",
    "images/registry._tag_digest": "a URL, no path",
    "images/registry._find_mirror": "an image's reference, no path",
    "urls.find_proxy": "a URL",
    "images/rootfs.subtree": "a directory of a stored layer, which `_found` has reached without a link",
    "images/volume_seed._copy": "such a directory, and a fixed name below a descriptor",
    "disk/isolator._record_layer": "a name for a message, which is never opened",
    "pipeline/paths.writable_layer_of": "fixed names below the result of directory_name",
    "docker/spec.engine_name": "an engine's name, no path",
    "docker/spec._port_bindings": "a port and its protocol, no path",
    "docker/container_thread._fetch_image": "an image's reference, no path",
    "docker/processes.is_in_container": "a process's number",
    "docker/engine.attach": "a URL with the engine's own id, no path",
    "docker/relay.report_path": "the name that spec.engine_name made",
    "inside._opened_up": "a number in /proc",
    "host_paths/rights._real_path": "a number in /proc",
    "host_paths/rights.read_if_regular": "a number in /proc",
    "pipeline/fetch.reopened": "a number in /proc",
    "images/store.of": "a digest of the team's name",
    "docker/private_images.__init__": "digests that we made",
    "images/logins.login_of": "an image's reference, no path",
    "images/registry.__init__": "a URL",
    "images/registry._choose_scheme": "a URL",
    "images/registry._manifest": "a URL",
    "images/registry._config": "a URL",
    "images/registry.get_blob": "a URL",
    "images/rootfs.copy_rootfs": "a layer's number",
    "images/rootfs._found": "a layer's number",
    "images/rootfs.root_attributes": "a layer's number",
    "images/source._blob_name": "a digest that was checked",
    "images/source._index": "a name in an archive's own index, never on disk",
    "images/source.open": "a layout's file; links lead to caches, and what is read is verified by its digest",
    "images/store._locked": "our own names",
    "images/store.open": "our own names",
    "images/store._layer_path": "a digest that was checked",
    "images/store._image_path": "a digest that was checked",
    "images/store._name_path": "a digest that we made",
    "images/store._unpack": "a digest that was checked",
    "images/store._commit_layer": "digests that were checked, and numbers",
    "images/store._write": "our own names",
    "images/store.hold": "through directory_name, and a layer's number",
    "images/store.release": "through directory_name",
    "images/store._collect": "our own names",
    "inside._within": "only to look where it leads; what is there is opened without links",
    "inside.real_path": "only to look where it leads",
    "inside.make_inside": "for open_inside",
    "pipeline/paths.sandbox_of": "through directory_name",
    "retention/ages._stamp": "a name that was listed in a directory which only the agent writes",
    "retention/ages.scan": "a name that was listed in a directory which only the agent writes",
    "retention/tombstones._locate": "the names are only hashed, and the file is named by a number",
    "confinement/isolator._own": "through directory_name",
    "reuse/task_mounts.__init__": "a number in /proc",
    "reuse/cache._create": "a random name",
    "privacy/plan._real_path_of_own": "the last name of a path that the agent has made",
    "reuse/keeper._open_message_queues": "a number in /proc",
    "reuse/terms.forbid_reuse": "a number in /proc",
    "host_paths/account_waits._look_at_home": "a number, in the agent's own directory",
    "host_paths/slow_starts.paths_of_program": "only to learn whether it answers, with the ids of the task's user",
    "launcher/spawn.resolve": "looking for a program in PATH, as the task's user, in its own root",
}
"""Function -> what it joins, where that is harmless."""


def _name(path: Path) -> str:
    """`images/copy` of isolation/images/rootfs.py."""
    return str(path.relative_to(SYSTEM if path.parent == SYSTEM else ISOLATION)).removesuffix(".py")


@cache
def _calls(path: Path) -> set[str]:
    return {ast.unparse(node.func).rpartition(".")[2] for node in nodes(path) if isinstance(node, ast.Call)}


def test_only_the_listed_functions_resolve_outside_paths() -> None:
    found = {_name(path) + ".py": _calls(path) & RESOLVERS for path in MODULES}

    assert {name: calls for name, calls in found.items() if calls} == CALLERS


def _is_join(node: ast.AST) -> bool:
    """`f"{a}/{b}"`, `a / b` and `os.path.join(a, b)`, unless the last part is written out there."""
    if isinstance(node, ast.JoinedStr):
        pairs = zip(node.values, node.values[1:], strict=False)
        return any(
            isinstance(before, ast.Constant)
            and str(before.value).endswith("/")
            and isinstance(after, ast.FormattedValue)
            and not ast.unparse(after.value).isupper()
            for before, after in pairs
        )
    if isinstance(node, ast.BinOp) and isinstance(node.op, ast.Div):
        sides = node.left, node.right
        is_number = any(isinstance(side, ast.Constant) or ast.unparse(side).startswith("len(") for side in sides)
        return not is_number and not ast.unparse(node).replace("_", "").split()[-1].isupper()
    return isinstance(node, ast.Call) and ast.unparse(node.func).endswith(("path.join", "joinpath"))


def _joins(path: Path) -> Iterator[str]:
    for function in nodes(path):
        if isinstance(function, ast.FunctionDef) and any(map(_is_join, ast.walk(function))):
            yield f"{_name(path)}.{function.name}"


def test_no_path_from_outside_is_joined_by_hand() -> None:
    modules = [path for path in MODULES if _name(path) not in OWN_NAMES_ONLY]
    found = {name for path in modules for name in _joins(path)}

    assert found - JOINS.keys() == set(), "resolve these by isolation/inside.py, or say in JOINS why they are harmless"
    assert JOINS.keys() - found == set(), "these are gone: take them out of JOINS"


def test_a_join_is_seen() -> None:
    """The guard itself: what it must not miss."""
    for text in ("open(f'{root}/{cwd}')", "(root / cwd.lstrip('/')).mkdir()", "os.path.join(root, name)"):
        assert any(map(_is_join, ast.walk(ast.parse(text)))), text


def test_trees_are_removed_only_by_remove_all() -> None:
    """`shutil.rmtree` fails on a tree that a task has made deep."""
    assert [_name(path) for path in MODULES if "rmtree" in _calls(path)] == []
