# `promtool test rules alerts_test.yml`: each rule fires for a faulty series, and not for a healthy one.
rule_files: [alerts.yml]
tests:
  - interval: 1m
    input_series:
      - {series: 'mesos_actor_master_is_leader{instance="m"}', values: 1x5 0x15}
      - {series: 'up{job="mesos-actor-agent",instance="a"}', values: 1x5 0x15}
      - {series: 'mesos_actor_registry_term{instance="m"}', values: 1x5 2+1x15}
      - {series: 'mesos_actor_registry_commit_duration_seconds_bucket{le="1.0"}', values: 0+9x5 45x15}
      - {series: 'mesos_actor_registry_commit_duration_seconds_bucket{le="2.5"}', values: 0+9x21}
      - {series: 'mesos_actor_registry_commit_duration_seconds_bucket{le="+Inf"}', values: 0+9x21}
      - {series: 'mesos_actor_tasks_ended_total{role="r",state="finished"}', values: 0+20x5 100x15}
      - {series: 'mesos_actor_tasks_ended_total{role="r",state="failed"}', values: 0+5x21}
      - {series: 'mesos_actor_queued_messages{process="master"}', values: 0x3 5000 0 5000x15}
      - {series: 'mesos_actor_process_open_fds{process="agent"}', values: 10x5 90x15}
      - {series: 'mesos_actor_process_max_fds{process="agent"}', values: 100x21}
      - {series: 'mesos_actor_agent_history_unconfirmed_tasks{instance="a"}', values: 3x5 30000x15}
      - {series: 'mesos_actor_problem_info{kind="k",severity="warning",subject="s"}', values: _x6 1x15}
      - {series: 'mesos_actor_problem_info{kind="j",severity="critical",role="ads",subject="t"}', values: _x6 1x15}
    promql_expr_test:
      - expr: count(ALERTS)
        eval_time: 5m
      - expr: count(count by (alertname) (ALERTS{alertstate="firing"}))
        eval_time: 20m
        exp_samples: [{labels: "{}", value: 10}]
      - expr: count by (alertname, role) (ALERTS{kind="j"})
        eval_time: 20m
        exp_samples: [{labels: '{alertname="MesosActorJobProblem",role="ads"}', value: 1}]
