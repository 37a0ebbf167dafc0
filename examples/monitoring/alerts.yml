# Alert rules for Prometheus. With several clusters in one Prometheus, add the label that separates them to each `by`.
groups:
  - name: mesos-actor
    rules:
      # The leader's own findings, in the words of `mesos-actor status` and the web page. The words are looked up in the
      # annotations: as labels they would start a new alert whenever a number in them changes.
      - alert: MesosActorProblem
        expr: max by (kind, severity, subject) (mesos_actor_problem_info{role=""})
        for: 30s
        annotations: &words
          summary: >-
            {{ with printf "mesos_actor_problem_info{kind=%q,subject=%q}" $labels.kind $labels.subject | query }}{{ . | first | label "title" }}{{ end }}
          description: >-
            {{ with printf "mesos_actor_problem_info{kind=%q,subject=%q}" $labels.kind $labels.subject | query }}{{ . | first | label "text" }}
            {{ . | first | label "remedy" }}{{ end }}
          command: >-
            {{ with printf "mesos_actor_problem_info{kind=%q,subject=%q}" $labels.kind $labels.subject | query }}{{ . | first | label "command" }}{{ end }}

      # The same for the faults of jobs. Route every alert that has a `role` to that role's team.
      - alert: MesosActorJobProblem
        expr: max by (kind, severity, role, subject) (mesos_actor_problem_info{role!=""})
        for: 30s
        annotations: *words

      # What a leader cannot report.
      - alert: MesosActorNoLeader
        expr: absent(mesos_actor_master_is_leader == 1)
        for: 30s
        labels: {severity: critical}
        annotations:
          summary: No leading master answers
          description: >-
            Tasks keep running. The command says whether a master leads and is slow. If none leads, no task is launched:
            start a majority of the masters, or repair their network.
          command: mesos-actor masters

      - alert: MesosActorTargetDown
        expr: up{job=~"mesos-actor-.*"} == 0
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: "{{ $labels.instance }} cannot be scraped"
          description: Check that the process runs with --http on, and that it accepts the scraper's secret.
          command: mesos-actor status

      # Trends, which need a series of values.
      - alert: MesosActorFrequentElections
        expr: changes(max(mesos_actor_registry_term)[15m:15s]) > 3
        labels: {severity: warning}
        annotations:
          summary: The leader changed {{ $value }} times in 15 minutes
          description: Look for a slow disk, an overloaded host or a lossy network among the masters.
          command: mesos-actor events --kind leader-elected

      - alert: MesosActorSlowRegistry
        expr: histogram_quantile(0.9, sum by (le) (rate(mesos_actor_registry_commit_duration_seconds_bucket[5m]))) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: A tenth of the registry's writes take longer than {{ $value | humanizeDuration }}
          description: New agents and frameworks wait for these writes. Check the masters' disks.
          command: mesos-actor masters

      # MesosActorProblem names a slow disk too. These have its figure, and also fire if all agents' disks are slow alike.
      - alert: MesosActorSlowMasterDisk
        expr: max by (master) (mesos_actor_registry_sync_seconds) > 0.25
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The syncs of master {{ $labels.master }} take at least {{ $value | humanizeDuration }}
          description: Check the disk of the master's work directory, and what else writes to that disk.
          command: mesos-actor masters

      - alert: MesosActorSlowHostDisk
        expr: max by (host) (mesos_actor_host_sync_seconds) > 1
        for: 5m
        labels: {severity: warning}
        annotations:
          summary: The writes of the agent on {{ $labels.host }} take at least {{ $value | humanizeDuration }}
          description: Each start and end of a task waits for such writes. Check the disk of the agent's work directory.
          command: mesos-actor status

      - alert: MesosActorTasksFail
        expr: >-
          sum by (role) (increase(mesos_actor_tasks_ended_total{state=~"failed|error"}[10m])) >= 10
          and sum by (role) (increase(mesos_actor_tasks_ended_total{state=~"failed|error"}[10m]))
          > 0.5 * sum by (role) (increase(mesos_actor_tasks_ended_total[10m]))
        for: 30s
        labels: {severity: warning}
        annotations:
          summary: Most tasks of the role {{ $labels.role }} fail
          description: About {{ $value | printf "%.0f" }} failed in 10 minutes.
          command: mesos-actor history --since 10min --state failed,error --by job,host,reason

      - alert: MesosActorMessagesQueue
        expr: min_over_time(mesos_actor_queued_messages[2m]) > 1000
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.process }} at {{ $labels.instance }} does not keep up with its messages
          description: Give its host more CPU time, or find the client that floods it in its log.
          command: mesos-actor top

      - alert: MesosActorFewDescriptors
        expr: mesos_actor_process_open_fds / mesos_actor_process_max_fds > 0.8
        for: 2m
        labels: {severity: warning}
        annotations:
          summary: The {{ $labels.process }} at {{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptors
          description: Raise LimitNOFILE in its unit, and restart it.
          command: mesos-actor status

      - alert: MesosActorHistoryBehind
        expr: mesos_actor_agent_history_unconfirmed_tasks > 25000 or increase(mesos_actor_agent_history_dropped_tasks_total[10m]) > 0
        labels: {severity: warning}
        annotations:
          summary: The masters do not store the ended tasks of {{ $labels.instance }}
          description: An agent keeps 50,000, and then only their usage. Look for history_failed in the masters' logs.
          command: mesos-actor masters
