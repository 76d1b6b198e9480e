"""The schema registry, tested with confluent-kafka's client and serializers."""
