"""Images: turns an image from a registry, a layout or an archive into a container's root directory.

    source ─▶ blob (bounded, verified) ─▶ tar ─▶ unpack ─▶ directory ─▶ store ─▶ rootfs

layer_fetches.py runs that chain for several layers at a time. Launches wait for a pull in pipeline/pulls.py.

All input is untrusted: sizes are bounded, digests are verified, and symlinks are never followed.
"""
