"""A plain client of S3: `archive.py create`, `archive.py put FILE`, or `archive.py read` for all objects as JSON."""

import json
import sys
from pathlib import Path

import boto3

bucket = boto3.resource("s3").Bucket("orders")
match sys.argv[1:]:
    case ["create"]:
        bucket.create()
    case ["put", path]:
        bucket.upload_file(path, Path(path).name)
    case ["read"]:
        print(json.dumps({item.key: item.get()["Body"].read().decode() for item in bucket.objects.all()}))
    case _:
        sys.exit(__doc__)
