"""Uses a bucket with boto3, which takes its keys and its endpoint from the environment."""

import io
import os
import sys

import boto3
from boto3.s3.transfer import TransferConfig

bucket, s3 = sys.argv[1], boto3.client("s3")
small, large = b"small", os.urandom(6 << 20)
s3.put_object(Bucket=bucket, Key="a b/ü+.txt", Body=small)
s3.upload_fileobj(io.BytesIO(large), bucket, "large", Config=TransferConfig(5 << 20, multipart_chunksize=5 << 20))
assert [item["Key"] for item in s3.list_objects_v2(Bucket=bucket)["Contents"]] == ["a b/ü+.txt", "large"]
assert s3.get_object(Bucket=bucket, Key="a b/ü+.txt")["Body"].read() == small
assert s3.head_object(Bucket=bucket, Key="large")["ContentLength"] == len(large)
assert s3.get_object(Bucket=bucket, Key="large")["Body"].read() == large
assert s3.get_object(Bucket=bucket, Key="large", Range="bytes=5-9")["Body"].read() == large[5:10]
s3.delete_objects(Bucket=bucket, Delete={"Objects": [{"Key": "a b/ü+.txt"}, {"Key": "large"}]})
assert s3.list_objects_v2(Bucket=bucket)["KeyCount"] == 0
print("done")
