"""Managing a cluster with the command line and with files."""
