"""Agent capabilities: the features of tasks that an agent supports, and that an older release would ignore."""

CHECKS_CAPABILITY = "checks"
GROUPS_CAPABILITY = "task_groups"
OPERATIONS_CAPABILITY = "resource_operations"
SECRETS_CAPABILITY = "secrets"
QUEUES_CAPABILITY = "task_queues"
AGENT_CAPABILITIES = (
    CHECKS_CAPABILITY,
    GROUPS_CAPABILITY,
    OPERATIONS_CAPABILITY,
    SECRETS_CAPABILITY,
    QUEUES_CAPABILITY,
)
