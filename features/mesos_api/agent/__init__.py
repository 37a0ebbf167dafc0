"""The parts of `AgentApis` (http_agent.py): Apache Mesos' HTTP APIs of an agent.

`executor_api`, `native_executors` and `executor_events` serve custom executors. `operator_api` and
`endpoints` serve operators from `view`, `measurements` and `files`. `nested_containers` maps the calls of
`mesos task exec` to exec sessions. An agent without `--http on` imports none of these modules.
"""
