"""Actors: the cluster's decision logic. Master, agent, framework driver and executor driver.

An actor is a class with message handlers. It gets time and randomness from its `Context` (actor.py), and responds with
effects: send a message, persist a record, set a timer. So it behaves the same in a real process and in a simulation,
and a unit test needs neither. Pure: this folder imports `protocol` only.

What happens to one task:

    master                      framework                 agent
    master_parts/offers ──────▶ Framework.on_offers
    master_parts/launches ◀──── Accept
                  ── RunTasks ──────────────────────────▶ agent_parts/tasks ─▶ containerizer
    master_parts/tasks ◀── Update ─────────────────────── agent_parts/status_updates
                  ── Update ──▶ Framework.on_update
                  ◀─ Acknowledge ─ ─ AcknowledgeUpdate ─▶ agent_parts/status_updates

Read `actor`, then `master`, `agent` and `framework`, each with the folder of its parts.
"""
