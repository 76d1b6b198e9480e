package main

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	replicationFactor = 3
	pollInterval      = 50 * time.Millisecond
	// The timeout of every wait. It allows for a cluster that has just started or lost a broker.
	waitTimeout = 120 * time.Second
)

// Topic administers the topic that the options name.
type Topic struct {
	admin      *kadm.Client
	name       string
	partitions int
}

func openTopic(o Options) (*Topic, error) {
	// The client answers metadata requests from a cache, which must not hide a change for long.
	client, err := connect(o, kgo.MetadataMinAge(pollInterval))
	if err != nil {
		return nil, err
	}
	admin := kadm.NewClient(client)
	admin.SetTimeoutMillis(int32(waitTimeout.Milliseconds()))
	return &Topic{admin, o.topic, o.partitions}, nil
}

// createTopic creates the topic, and waits until all its replicas are in sync.
func createTopic(o Options) (*Topic, error) {
	topic, err := openTopic(o)
	if err != nil {
		return nil, err
	}
	err = retry("create "+o.topic, func(ctx context.Context) error {
		_, err := topic.admin.CreateTopic(ctx, int32(o.partitions), replicationFactor, nil, o.topic)
		if errors.Is(err, kerr.TopicAlreadyExists) {
			return nil
		}
		return err
	})
	if err != nil {
		return nil, err
	}
	_, err = topic.awaitInSync()
	return topic, err
}

// awaitInSync waits until each partition has a leader and all its replicas, and describes them.
func (t *Topic) awaitInSync() (partitions kadm.PartitionDetails, err error) {
	err = retry("describe "+t.name, func(ctx context.Context) error {
		topics, err := t.admin.ListTopics(ctx, t.name)
		if err != nil {
			return err
		}
		partitions = topics[t.name].Partitions
		if len(partitions) != t.partitions {
			return fmt.Errorf("it has %d of %d partitions", len(partitions), t.partitions)
		}
		for number, partition := range partitions {
			if partition.Leader < 0 || len(partition.ISR) < replicationFactor {
				return fmt.Errorf("partition %d has the in-sync replicas %v", number, partition.ISR)
			}
		}
		return nil
	})
	return partitions, err
}

// listEnds returns the end offsets of all partitions.
func (t *Topic) listEnds() (ends kadm.ListedOffsets, err error) {
	err = retry("list the end offsets", func(ctx context.Context) (err error) {
		if ends, err = t.admin.ListEndOffsets(ctx, t.name); err != nil {
			return err
		}
		return ends.Error()
	})
	return ends, err
}

// sumLeaderEpochs returns a number that each election increases.
func (t *Topic) sumLeaderEpochs() (sum int, err error) {
	partitions, err := t.awaitInSync()
	for _, partition := range partitions {
		sum += int(partition.LeaderEpoch)
	}
	return sum, err
}

// measureCreation measures the time until each partition of a new topic has acked a record.
func measureCreation(o Options) (Result, error) {
	began := time.Now()
	if _, err := createTopic(o); err != nil {
		return nil, err
	}
	producer, err := newProducer(o)
	if err != nil {
		return nil, err
	}
	err = producer.writeToAllPartitions(newTally(o.partitions))
	return Result{"partitions": o.partitions, "create_s": time.Since(began).Seconds()}, err
}

// deleteTopic deletes the topic if it exists.
func deleteTopic(o Options) (Result, error) {
	topic, err := openTopic(o)
	if err != nil {
		return nil, err
	}
	return Result{"deleted": o.topic}, retry("delete "+o.topic, func(ctx context.Context) error {
		_, err := topic.admin.DeleteTopic(ctx, o.topic)
		if errors.Is(err, kerr.UnknownTopicOrPartition) {
			return nil
		}
		return err
	})
}

// retry calls attempt until it succeeds. After the timeout, it returns the last error.
func retry(action string, attempt func(context.Context) error) error {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	for {
		err := attempt(ctx)
		if err == nil {
			return nil
		}
		select {
		case <-ctx.Done():
			return fmt.Errorf("cannot %s within %s: %w", action, waitTimeout, err)
		case <-time.After(pollInterval):
		}
	}
}
