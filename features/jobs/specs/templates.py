"""The table `[[template]]` of a job file, which describes a file that is rendered into a task's sandbox."""

import msgspec

from mesos_actor.features.jobs.specs.fields import check_text
from mesos_actor.protocol.errors import InvalidInput
from mesos_actor.protocol.messages.bounds import MAX_NAME_CHARS, MAX_TEXT_CHARS
from mesos_actor.protocol.messages.values import Template
from mesos_actor.protocol.messages.values.commands import SIGNALS
from mesos_actor.protocol.resources.text import shown
lazy from mesos_actor.protocol.validation.templates import templates_error

RESTART = "restart"
"""The value of `on_change` that restarts the task."""
NOTHING = "nothing"
"""The value of `on_change` that leaves the task alone."""
READ_BY_COMMANDS = "only mesos-actor's commands read files; give the file's content"
"""The beginning of the error for a key that still names a local file, which only the commands read."""


class TemplateTable(msgspec.Struct, frozen=True, kw_only=True, forbid_unknown_fields=True):
    """The spec of a file in a task's sandbox that is made from a template."""

    path: str
    """Where the file is, relative to the sandbox."""
    text: str = ""
    """The template, in Jinja's syntax. Give this or `source`."""
    source: str = ""
    """A file of the submitting host with the template."""
    on_change: str = ""
    """What happens to the task when the file's text changes: a signal such as `HUP`, `nothing`, or a service's default,
    `restart`."""

    def to_template(self) -> Template:
        number = SIGNALS.get(self.on_change.upper().removeprefix("SIG"), 0)
        return Template(self.path, self.text, number, restarts=self.on_change in ("", RESTART))

    def check(self, where: str) -> None:
        """Raise InvalidInput for the first invalid field."""
        if self.source and not self.text:
            raise InvalidInput(f"{where}.source: {READ_BY_COMMANDS} as `text`")
        if self.source or not self.text:
            raise InvalidInput(f"{where}: give exactly one of `text` and `source`")

        for field, most in (("path", MAX_NAME_CHARS), ("text", MAX_TEXT_CHARS)):
            text = getattr(self, field)
            check_text(text, f"{where}.{field}")
            if len(text.encode()) > most:
                raise InvalidInput(f"{where}.{field}: has more than {most} bytes; shorten it")

        template = self.to_template()
        problem = templates_error([template])
        if problem:
            raise InvalidInput(f"{where}.path: {problem}")
        if not (template.signal or template.restarts or self.on_change == NOTHING):
            choices = ", ".join((*SIGNALS, RESTART, NOTHING))
            raise InvalidInput(f"{where}.on_change: {shown(self.on_change)} is not one of {choices}")
