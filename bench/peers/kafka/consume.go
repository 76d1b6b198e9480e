package main

import (
	"context"
	"hash/crc32"
	"maps"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

// consume reads a topic from its start: once with checksums, then for the warm-up, then measured.
func consume(o Options) (Result, error) {
	topic, err := openTopic(o)
	if err != nil {
		return nil, err
	}
	ends, err := topic.listEnds()
	if err != nil {
		return nil, err
	}
	readAll := func(visit func(kgo.FetchTopicPartition)) error {
		return inParallel(o.clients, func(client int) error {
			return readShare(o, client, ends[o.topic], visit)
		})
	}
	tally := newTally(o.partitions)
	err = readAll(func(fetched kgo.FetchTopicPartition) {
		var crcs uint64
		for _, record := range fetched.Records {
			crcs += uint64(crc32.ChecksumIEEE(record.Value))
		}
		tally.count(fetched.Partition, uint64(len(fetched.Records)), crcs)
	})
	discard := func(kgo.FetchTopicPartition) {}
	for began := time.Now(); err == nil && time.Since(began) < o.warm; {
		err = readAll(discard)
	}
	if err != nil {
		return nil, err
	}
	records := 0
	for _, count := range tally.counts {
		records += int(count)
	}
	began := time.Now()
	err = readAll(discard)
	result := throughput(records, o.size, time.Since(began))
	result["read"] = tally.sums()
	return result, err
}

// readShare reads one client's share of the partitions, up to their ends.
func readShare(
	o Options, client int, ends map[int32]kadm.ListedOffset, visit func(kgo.FetchTopicPartition),
) error {
	starts := map[int32]kgo.Offset{}
	for partition, end := range ends {
		if int(partition)%o.clients == client && end.Offset > 0 {
			starts[partition] = kgo.NewOffset().At(0)
		}
	}
	if len(starts) == 0 {
		return nil
	}
	unfinished := maps.Clone(starts)
	consumer, err := connect(o, kgo.ConsumePartitions(map[string]map[int32]kgo.Offset{o.topic: starts}))
	if err != nil {
		return err
	}
	defer consumer.Close()
	for len(unfinished) > 0 {
		fetches, err := poll(consumer)
		if err != nil {
			return err
		}
		fetches.EachPartition(func(fetched kgo.FetchTopicPartition) {
			visit(fetched)
			count := len(fetched.Records)
			if count > 0 && fetched.Records[count-1].Offset+1 >= ends[fetched.Partition].Offset {
				// A partition that has live traffic passes its end more than once.
				delete(unfinished, fetched.Partition)
			}
		})
	}
	return nil
}

// poll waits for the next records, and fails if none arrive within the timeout.
func poll(consumer *kgo.Client) (kgo.Fetches, error) {
	ctx, cancel := context.WithTimeout(context.Background(), waitTimeout)
	defer cancel()
	fetches := consumer.PollFetches(ctx)
	return fetches, fetches.Err()
}
