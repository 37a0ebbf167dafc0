"""The web page's static files, and the process of `mesos-actor page`. The page's data comes from `features/page`.

The browser loads `static/` as it is, with no build step. Start at `static/app.js`. `static/vendor` holds lit-html and
uPlot, which scripts/generate/page-libraries copies from npm.
"""
