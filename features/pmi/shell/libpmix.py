"""Drives the PMIx server of the host's libpmix through ctypes. Open MPI speaks only PMIx.

The structures and numbers are those of pmix_common.h and pmix_server.h, which the PMIx standard's ABI fixes.
"""

import ctypes
import itertools
import os
import shutil
import tempfile
from collections.abc import Callable, Mapping, Sequence
from ctypes import CFUNCTYPE, POINTER, byref, c_char_p, c_int, c_size_t, c_uint16, c_uint32, c_void_p
from pathlib import Path
from typing import Any, NamedTuple

from mesos_actor.features.pmi.coordinator import Abort, Fence, Finalized, Initialized, Message
from mesos_actor.features.pmi.world import World
from mesos_actor.protocol import environment
from mesos_actor.protocol.errors import MesosActorError

PROTOCOL = "PMIx"
"""The name that marks a fence of PMIx."""
LIBRARY = "libpmix.so.2"
"""The file name of the PMIx library."""

# Statuses.
_SUCCESS = 0
_NOT_SUPPORTED = -47
_DONE_AT_ONCE = -157

# Types of values.
_STRING = 3
_UINT16 = 13
_UINT32 = 14
_DATA_ARRAY = 39
_RANK = 40
_REGEX = 49

_ALL_RANKS = 2**32 - 2
_MODULE_SLOTS = 64
"""More than any release's table of callbacks has. The library treats an empty slot as not supported."""


class PmixError(MesosActorError):
    """The error for a PMIx library that is missing, or refuses a call."""


class _Process(ctypes.Structure):
    _fields_ = [("namespace", ctypes.c_char * 256), ("rank", c_uint32)]


class _DataArray(ctypes.Structure):
    _fields_ = [("type", c_uint16), ("size", c_size_t), ("items", c_void_p)]


class _Info(NamedTuple):
    key: str
    type: int
    pointer: object


_Release = CFUNCTYPE(None, c_void_p)
_FenceDone = CFUNCTYPE(None, c_int, c_char_p, c_size_t, c_void_p, _Release, c_void_p)
_OnFence = CFUNCTYPE(c_int, POINTER(_Process), c_size_t, c_void_p, c_size_t, c_void_p, c_size_t, _FenceDone, c_void_p)
_OnClient = CFUNCTYPE(c_int, POINTER(_Process))
_Done = CFUNCTYPE(None, c_int, c_void_p)
_OnAbort = CFUNCTYPE(c_int, POINTER(_Process), c_void_p, c_int, c_char_p, c_void_p, c_size_t, _Done, c_void_p)

_SERVERS: list[PmixServer] = []
"""All servers that this process has created. The library's thread may call back until the process ends, so a server
must never be freed.
"""


def _text(key: str, value: str) -> _Info:
    return _Info(key, _STRING, os.fsencode(value))


def _number(key: str, value: int, kind: int = _UINT32) -> _Info:
    c_type = c_uint16 if kind == _UINT16 else c_uint32
    return _Info(key, kind, byref(c_type(value)))


def find_libraries(env: Mapping[str, str]) -> list[str]:
    """Return the libraries to try for ranks with these variables. That of their own Open MPI goes first."""
    if env.get(environment.LIBPMIX):
        return [env[environment.LIBPMIX]]

    directories = [Path(directory) for directory in env.get("LD_LIBRARY_PATH", "").split(":") if directory]
    program = shutil.which("ompi_info", path=env.get("PATH"))
    if program is not None:
        prefix = Path(program).resolve().parents[1]
        directories += [prefix / "lib", prefix / "lib64", prefix / "lib/openmpi"]

    paths = [str(directory / LIBRARY) for directory in directories]
    return [*(path for path in paths if os.access(path, os.R_OK)), LIBRARY]


def _load_library(env: Mapping[str, str], host: str) -> ctypes.CDLL:
    problems = []
    for path in find_libraries(env):
        try:
            is_recent = hasattr(ctypes.CDLL(path), "PMIx_Info_list_start")
        except OSError as error:
            problems.append(str(error))
            continue
        if is_recent:
            return ctypes.CDLL(path, ctypes.RTLD_GLOBAL)  # its plugins need its symbols
        problems.append(f"{path} is too old")

    raise PmixError(
        f"the program needs PMIx, and {host} has no libpmix 4.2 or later ({'; '.join(problems)}); install it "
        f"(Debian: libpmix2), name its file in {environment.LIBPMIX}, or start the program with mpirun"
    )


class PmixServer:
    """A wrapper of libpmix's PMIx server, listening on `port` of the loopback interface. A process can have only one.

    `send` is called in the library's thread. Raises PmixError.
    """

    def __init__(self, world: World, node: int, env: Mapping[str, str], send: Callable[[Message], None]) -> None:
        self._world = world
        self._node = node
        self._send = send
        self._library = _load_library(env, world.hosts[node])
        self._library.PMIx_Info_list_start.restype = c_void_p
        self._library.PMIx_Error_string.restype = c_char_p
        self._directory = tempfile.mkdtemp(prefix=".pmix-", dir=env[environment.SANDBOX])

        #: The library's callback for the current fence, and its argument.
        self._fence: tuple[Any, int] | None = None
        #: The results of fences by their numbers, until the library has read them.
        self._results: dict[int, bytes] = {}
        self._result_numbers = itertools.count(1)
        self._release = _Release(self._results.__delitem__)

        self._callbacks = [
            _OnClient(self._on_connected),
            _OnClient(self._on_finalized),
            _OnAbort(self._on_abort),
            _OnFence(self._on_fence),
        ]
        self._module = (c_void_p * _MODULE_SLOTS)(*(ctypes.cast(callback, c_void_p) for callback in self._callbacks))
        _SERVERS.append(self)

        self._initialize()
        self._register_world()
        self.port = self._find_port()

    def complete_fence(self, contributions: bytes) -> None:
        """Give the waiting ranks the data of all nodes."""
        assert self._fence is not None
        callback, argument = self._fence
        self._fence = None

        number = next(self._result_numbers)
        self._results[number] = contributions
        callback(_SUCCESS, contributions, len(contributions), argument, self._release, number)

    # -- setting up ---------------------------------------------------------------------------------------------------

    def _call(self, function: str, *arguments: object) -> None:
        status = self._library[function](*arguments)
        if status not in (_SUCCESS, _DONE_AT_ONCE):
            cause = self._library.PMIx_Error_string(status).decode()
            host = self._world.hosts[self._node]
            raise PmixError(f"{function} on {host}: {cause}; name another libpmix in {environment.LIBPMIX}")

    def _build_array(self, infos: Sequence[_Info]) -> _DataArray:
        collected = c_void_p(self._library.PMIx_Info_list_start())
        for info in infos:
            self._call("PMIx_Info_list_add", collected, info.key.encode(), info.pointer, info.type)

        array = _DataArray()
        self._call("PMIx_Info_list_convert", collected, byref(array))
        self._library.PMIx_Info_list_release(collected)
        return array

    def _initialize(self) -> None:
        os.putenv("PMIX_MCA_gds", "hash")  # as the ranks are told
        settings = self._build_array(
            [
                _text("pmix.srv.nspace", "pmix-server"),
                _number("pmix.srv.rank", 0, _RANK),
                _text("pmix.srvr.tmpdir", self._directory),
                _text("pmix.sys.tmpdir", self._directory),
                _text("pmix.hname", self._world.hosts[self._node]),
            ]
        )
        self._call("PMIx_server_init", self._module, c_void_p(settings.items), c_size_t(settings.size))

    def _register_world(self) -> None:
        name = self._world.name.encode()
        ranks = self._world.ranks_of(self._node)
        facts = self._build_array([*self._describe_job(), *self._describe_ranks()])
        items = c_void_p(facts.items)
        self._call("PMIx_server_register_nspace", name, len(ranks), items, c_size_t(facts.size), None, None)

        for rank in ranks:
            process = byref(_Process(name, rank))
            self._call("PMIx_server_register_client", process, os.geteuid(), os.getegid(), None, None, None)

    def _describe_job(self) -> list[_Info]:
        world = self._world
        ranks = world.ranks_of(self._node)
        rank_lists = [",".join(map(str, world.ranks_of(node))) for node in range(len(world.hosts))]

        node_map = c_void_p()
        rank_map = c_void_p()
        self._call("PMIx_generate_regex", ",".join(world.hosts).encode(), byref(node_map))
        self._call("PMIx_generate_ppn", ";".join(rank_lists).encode(), byref(rank_map))

        return [
            _number("pmix.univ.size", world.size),
            _number("pmix.job.size", world.size),
            _number("pmix.max.size", world.size),
            _number("pmix.job.napps", 1),
            _text("pmix.jobid", world.name),
            _text("pmix.tmpdir", self._directory),
            _text("pmix.nsdir", self._directory),
            _Info("pmix.nmap", _REGEX, node_map),
            _Info("pmix.pmap", _REGEX, rank_map),
            _number("pmix.local.size", len(ranks)),
            _text("pmix.lpeers", rank_lists[self._node]),
            _number("pmix.lldr", ranks[0], _RANK),
        ]

    def _describe_ranks(self) -> list[_Info]:
        descriptions = []
        for node, host in enumerate(self._world.hosts):
            for local_rank, rank in enumerate(self._world.ranks_of(node)):
                facts = [
                    _number("pmix.rank", rank, _RANK),
                    _number("pmix.appnum", 0),
                    _number("pmix.lrank", local_rank, _UINT16),
                    _number("pmix.nrank", local_rank, _UINT16),
                    _number("pmix.nodeid", node),
                    _text("pmix.hname", host),
                ]
                descriptions.append(_Info("pmix.pdata", _DATA_ARRAY, byref(self._build_array(facts))))
        return descriptions

    def _find_port(self) -> int:
        """The library tells its address only among the variables for a client."""
        process = _Process(self._world.name.encode(), self._world.ranks_of(self._node)[0])
        variables = POINTER(c_char_p)()
        self._call("PMIx_server_setup_fork", byref(process), byref(variables))

        position = 0
        while variable := variables[position]:
            if variable.startswith(b"PMIX_SERVER_URI") and b"tcp4://" in variable:
                return int(variable.rpartition(b":")[2])
            position += 1
        raise PmixError("libpmix does not listen on IPv4; remove its settings PMIX_MCA_ptl*")

    # -- callbacks, in the library's thread ---------------------------------------------------------------------------

    def _on_connected(self, process: Any) -> int:
        self._send(Initialized(process.contents.rank))
        return _DONE_AT_ONCE

    def _on_finalized(self, process: Any) -> int:
        self._send(Finalized(process.contents.rank))
        return _DONE_AT_ONCE

    def _on_abort(
        self, process: Any, _object: int, code: int, _text: bytes, _targets: int, _count: int, done: Any, argument: int
    ) -> int:
        self._send(Abort.by_rank(process.contents.rank, code))
        done(_SUCCESS, argument)
        return _SUCCESS

    def _on_fence(
        self, members: Any, count: int, _infos: int, _info_count: int, data: int, size: int, done: Any, argument: int
    ) -> int:
        is_of_all_ranks = count == self._world.size or members[0].rank == _ALL_RANKS
        if not is_of_all_ranks or self._fence is not None:
            return _NOT_SUPPORTED

        self._fence = (done, argument)
        self._send(Fence(PROTOCOL, ctypes.string_at(data, size)))
        return _SUCCESS
