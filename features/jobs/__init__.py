"""Jobs: batches, services and cron jobs. Each is an ordinary framework, built on `BuiltInFramework`.

`specs/` reads what users write. `batch/`, `service/` and `cron` are the schedulers; `placement` takes their
tasks' resources from offers. `hosting/` and `shell/` run them for the leading master.
"""
