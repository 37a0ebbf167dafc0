"""Transport: messages between processes, over ZeroMQ, encrypted, typed and bounded.

    send ─▶ codec ─▶ zmq_sending ─▶ DEALER ══ CURVE ══ ROUTER ─▶ zmq_receiving ─▶ intake ─▶ the process's mailboxes

`transport` defines the guarantees, which the simulated network also gives: in order, at most once, and both ends are
notified when a link breaks (`link`). `security` and `zap` authenticate connections. `routing` finds the route to
a peer, directly or through a master. `releases` refuses a peer of another release. Imports `protocol` only.

Read `transport`, `link`, then `zmq`.
"""
