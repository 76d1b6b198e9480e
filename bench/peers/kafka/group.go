package main

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// The length of the scheduled send time at the start of a value.
const dueBytes = 8

// endToEnd measures the time from a record's scheduled send until a consumer group receives it.
func endToEnd(o Options) (Result, error) {
	if _, err := createTopic(o); err != nil {
		return nil, err
	}
	tally := newTally(o.partitions)
	producers, err := connectProducers(o, tally)
	if err != nil {
		return nil, err
	}
	member, err := join(o)
	if err != nil {
		return nil, err
	}
	defer member.Close()
	// Times count from here, because only a difference of times uses the monotonic clock.
	origin := time.Now()
	stopped := make(chan error, 1)
	go func() { stopped <- receive(o, member, origin, tally) }()

	load := func(duration time.Duration) error {
		var sent atomic.Int64
		sent.Store(int64(tally.completed()))
		err := inParallel(o.clients, func(client int) error {
			pace(o, duration, func(due time.Time) {
				producers[client].sendStamped(due.Sub(origin), tally)
				sent.Add(1)
			})
			return producers[client].flush()
		})
		return errors.Join(err, awaitReceipt(tally, int(sent.Load()), stopped))
	}
	if err := load(o.warm); err != nil {
		return nil, err
	}
	tally.start()
	if err := load(o.duration); err != nil {
		return nil, err
	}
	return tally.summarize(o.size)
}

// join returns the only member of a new group, once it has read the producers' first records.
func join(o Options) (*kgo.Client, error) {
	settings := []kgo.Opt{
		kgo.SeedBrokers(o.servers...), kgo.ConsumerGroup(o.topic), kgo.ConsumeTopics(o.topic),
	}
	if o.commitEach {
		settings = append(settings, kgo.DisableAutoCommit())
	}
	member, err := kgo.NewClient(settings...)
	for unread := o.clients * o.partitions; unread > 0 && err == nil; {
		var fetches kgo.Fetches
		fetches, err = poll(member)
		unread -= fetches.NumRecords()
	}
	return member, err
}

// sendStamped sends the next record with its scheduled send time. Only a failure is recorded.
func (p *Producer) sendStamped(due time.Duration, tally *Tally) {
	record, _ := p.next()
	record.Value = slices.Clone(record.Value)
	binary.BigEndian.PutUint64(record.Value, uint64(due))
	p.Produce(context.Background(), record, func(_ *kgo.Record, err error) {
		if err != nil {
			tally.complete(time.Time{}, err)
		}
	})
}

// receive records the latency of each record, until a fetch or a commit fails.
func receive(o Options, member *kgo.Client, origin time.Time, tally *Tally) error {
	for {
		fetches, err := poll(member)
		if err != nil {
			return err
		}
		for record := range fetches.RecordsAll() {
			tally.complete(origin.Add(time.Duration(binary.BigEndian.Uint64(record.Value))), nil)
			if !o.commitEach {
				continue
			}
			if err := member.CommitRecords(context.Background(), record); err != nil {
				return err
			}
		}
	}
}

// awaitReceipt waits until the member has received the given number of records. The member stops
// if a record is missing, because its poll times out.
func awaitReceipt(tally *Tally, records int, stopped <-chan error) error {
	for tally.completed() < records {
		select {
		case err := <-stopped:
			return err
		case <-time.After(pollInterval):
		}
	}
	return nil
}
