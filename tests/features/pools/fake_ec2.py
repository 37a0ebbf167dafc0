"""EC2's API on loopback, with the habits that moto lacks. Its clock moves only when a test sets `now_s`.

- Five launches at once, and then two a second ("Request throttling for the Amazon EC2 API").
- A new instance is not listed for minutes, and its id is unknown at first ("Eventual consistency in the Amazon EC2
  API").
- A page may be short or empty, and still have a successor (API reference, "Pagination").
- A repeated client token starts no second instance ("Ensuring idempotency in Amazon EC2 API requests").
"""

from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, HTTPServer
from urllib.parse import parse_qsl
from xml.sax.saxutils import escape

BURST = 5
LAUNCHES_PER_S = 2
KNOWN_AFTER_S = 5
LISTED_AFTER_S = 240
PAGE_SIZE = 2

Form = dict[str, str]


class ApiError(Exception):
    """Has the HTTP status and EC2's code."""


@dataclass
class Instance:
    name: str
    tags: dict[str, str]
    launched_s: float
    is_running: bool = True

    def to_xml(self) -> str:
        tags = (f"<item><key>{key}</key><value>{escape(value)}</value></item>" for key, value in self.tags.items())
        return f"<item><instanceId>{self.name}</instanceId><tagSet>{''.join(tags)}</tagSet></item>"


class FakeEc2(HTTPServer):
    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.url = f"http://127.0.0.1:{self.server_port}"
        self.now_s = 0.0
        self.by_token: dict[str, Instance] = {}
        self.lost_answers = 0
        """How many of the next launches take effect, and are answered with an internal error."""
        self._tokens: float = BURST
        self._tokens_s = 0.0

    def count_running(self) -> int:
        return sum(instance.is_running for instance in self.by_token.values())

    def run_instances(self, form: Form) -> str:
        self._tokens = min(BURST, self._tokens + LAUNCHES_PER_S * (self.now_s - self._tokens_s))
        self._tokens_s = self.now_s
        if self._tokens < 1:
            raise ApiError(503, "RequestLimitExceeded")
        self._tokens -= 1

        tags = {form[key]: form[key.removesuffix("Key") + "Value"] for key in form if key.endswith(".Key")}
        new = Instance(f"i-{len(self.by_token):017x}", tags, self.now_s)
        instance = self.by_token.setdefault(form["ClientToken"], new)
        if self.lost_answers:
            self.lost_answers -= 1
            raise ApiError(500, "InternalError")
        return f"<instancesSet>{instance.to_xml()}</instancesSet>"

    def describe_instances(self, form: Form) -> str:
        """Of the filters, only that of the state is applied, as by some imitations of EC2."""
        start = int(form.get("NextToken", 0))
        page = list(self.by_token.values())[start : start + PAGE_SIZE]
        listed = (item for item in page if item.is_running and self.now_s >= item.launched_s + LISTED_AFTER_S)
        instances = f"<instancesSet>{''.join(instance.to_xml() for instance in listed)}</instancesSet>"
        token = f"<nextToken>{start + PAGE_SIZE}</nextToken>" if page else ""
        return f"<reservationSet><item>{instances}</item></reservationSet>{token}"

    def terminate_instances(self, form: Form) -> str:
        for instance in self.by_token.values():
            if instance.name == form["InstanceId.1"] and self.now_s >= instance.launched_s + KNOWN_AFTER_S:
                instance.is_running = False
                return ""
        raise ApiError(400, "InvalidInstanceID.NotFound")


class _Handler(BaseHTTPRequestHandler):
    server: FakeEc2

    def do_POST(self) -> None:
        form = dict(parse_qsl(self.rfile.read(int(self.headers["Content-Length"])).decode()))
        action = getattr(self.server, form["Action"].replace("Instances", "_instances").lower())
        try:
            status = 200
            body = action(form)
        except ApiError as error:
            status, code = error.args
            body = f"<Errors><Error><Code>{code}</Code><Message>{code}</Message></Error></Errors>"

        self.send_response_only(status)
        self.end_headers()
        self.wfile.write(f"<Response>{body}</Response>".encode())
