"""Users' own actors: `mesos_actor.Actor`, its calls, its durable state and its supervision (docs/python/actors.md).

    program (`client`) ── spawn, locate ──▶ `supervisor`, a job; its `directory` is stored in the registry
         │ calls, over the lane                   ▲ commits, tenures
         ▼                                        │
    `caller` ─────────▶ an incarnation in a `worker`: one start of the user's class, with its `turns` and `state`

`api` and `cluster` have the public classes, `codec` the types of messages, `frames` all that travels, and `stored_code`
the form of an actor's code. The same modules run in one process and across hosts (features/user_actors/shell), and in
the simulator.
"""
