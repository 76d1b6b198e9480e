"""The SQS listener, with boto3."""
