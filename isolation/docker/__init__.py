"""Docker: the containerizer that runs containers through Docker Engine, not our launcher.

Only `engine` imports the `docker` package. `container_thread` manages one container from image pull to exit. A `relay`
carries the container's output, and `exits` decides what its end means.
"""
