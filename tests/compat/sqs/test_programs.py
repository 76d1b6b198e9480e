"""Debian's AWS CLI, which speaks the query protocol, and OpenTofu with the AWS provider."""

import json
import os
from pathlib import Path

import pytest
from harness.clusters import Tidelog
from harness.processes import run
from harness.rdkafka import unique

pytestmark = [pytest.mark.slow, pytest.mark.tidelog_only]

AWS_CLI = Path("/usr/bin/aws")
AWS = {
    "AWS_ACCESS_KEY_ID": "unused",
    "AWS_SECRET_ACCESS_KEY": "unused",
    "AWS_DEFAULT_REGION": "eu-west-1",
    "NO_PROXY": "127.0.0.1",
}

# The resources that the module terraform-aws-modules/sqs creates by default with a dead-letter queue.
QUEUES = """
terraform {
  required_providers { aws = { source = "hashicorp/aws" } }
}
variable "endpoint" {}
provider "aws" {
  skip_credentials_validation = true
  skip_metadata_api_check     = true
  skip_requesting_account_id  = true
  endpoints { sqs = var.endpoint }
}
resource "aws_sqs_queue" "jobs" {
  name                       = "jobs.fifo"
  fifo_queue                 = true
  sqs_managed_sse_enabled    = true
  visibility_timeout_seconds = 60
  tags                       = { team = "<a&b>" }
}
resource "aws_sqs_queue" "dead" {
  name                    = "dead.fifo"
  fifo_queue              = true
  sqs_managed_sse_enabled = true
}
resource "aws_sqs_queue_redrive_policy" "jobs" {
  queue_url      = aws_sqs_queue.jobs.url
  redrive_policy = jsonencode({ deadLetterTargetArn = aws_sqs_queue.dead.arn, maxReceiveCount = 5 })
}
resource "aws_sqs_queue_redrive_allow_policy" "dead" {
  queue_url = aws_sqs_queue.dead.url
  redrive_allow_policy = jsonencode({
    redrivePermission = "byQueue", sourceQueueArns = [aws_sqs_queue.jobs.arn]
  })
}
"""


class EncryptedDisks(Tidelog):
    def _settings(self, broker):
        return f"{super()._settings(broker)}storage.encrypted_disks = true\n"


@pytest.mark.skipif(not AWS_CLI.exists(), reason="needs Debian's package awscli")
def test_the_aws_cli_sends_and_receives(cluster):
    def aws(*words, check=True):
        endpoint = f"--endpoint-url=http://{cluster.listeners['sqs'][1]}"
        return run([AWS_CLI, endpoint, *words], check=check, env=AWS)

    url = json.loads(aws("sqs", "create-queue", "--queue-name", unique("queue")).stdout)["QueueUrl"]
    aws("sqs", "send-message", "--queue-url", url, "--message-body", "<a>&\r\n")
    received = aws("sqs", "receive-message", "--queue-url", url, "--wait-time-seconds", 20)
    (message,) = json.loads(received.stdout)["Messages"]
    assert message["Body"] == "<a>&\r\n"
    aws("sqs", "delete-queue", "--queue-url", url)
    assert "NonExistentQueue" in aws("sqs", "purge-queue", "--queue-url", url, check=False).stderr
    assert "does not support Amazon SNS" in aws("sns", "list-topics", check=False).stderr


def test_a_second_plan_of_opentofu_shows_no_change(pytestconfig, installed, tmp_path):
    environment, project = installed.tofu(), tmp_path / "project"
    project.mkdir()
    (project / "main.tf").write_text(QUEUES)
    (provider,) = (
        it
        for it in environment.rglob("terraform-provider-aws*")
        if os.access(it, os.X_OK) and it.is_file() and not it.is_symlink()
    )
    plugins = tmp_path / "plugins"
    plugins.mkdir()
    (plugins / "terraform-provider-aws").symlink_to(provider)
    overrides = (
        f'provider_installation {{\n dev_overrides {{ "hashicorp/aws" = "{plugins}" }}\n}}\n'
    )
    (tmp_path / "tofurc").write_text(overrides)
    with EncryptedDisks(tmp_path, pytestconfig.getoption("binary"), ["sqs"], size=1) as cluster:
        env = {
            **AWS,
            "TF_CLI_CONFIG_FILE": str(tmp_path / "tofurc"),
            "TF_VAR_endpoint": f"http://{cluster.listeners['sqs'][1]}",
        }
        tofu = [environment / "bin/tofu", f"-chdir={project}"]
        run([*tofu, "apply", "-auto-approve", "-no-color"], env=env, timeout=300)
        plan = run([*tofu, "plan", "-detailed-exitcode", "-no-color"], env=env)
        assert "No changes" in plan.stdout
