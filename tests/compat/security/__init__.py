"""Authentication, ACLs and quotas, on one cluster that enforces them."""
